//! State transitions and their descriptions in counterexamples.

use std::fmt;

use crate::{node::Loss, world::BROKERS};

/// A state transition. Brokers are identified by their index in the replica assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Move {
    Learn(usize),
    Produce(usize),
    Flush(usize),
    FlushLate(usize),
    LongTime(usize),
    Stop(usize, Loss),
    Start(usize),
    Fence(usize),
    Unfence(usize),
    Decide(usize),
    GiveUp(usize),
    DecideLate,
    Subscribe { follower: usize, leader: usize },
    Replicate { follower: usize, leader: usize },
    ReplicateLate { follower: usize, leader: usize },
    Report { follower: usize, leader: usize },
    ReportLate { follower: usize, leader: usize },
    ArriveLate(usize),
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |at: &usize| BROKERS[*at];
        match self {
            Move::Learn(at) => write!(f, "broker {} learns the next version", name(at)),
            Move::Produce(at) => write!(f, "broker {} appends a record", name(at)),
            Move::Flush(at) => write!(f, "broker {} flushes its log", name(at)),
            Move::FlushLate(at) => write!(f, "broker {} begins a flush that takes long", name(at)),
            Move::LongTime(at) => {
                write!(
                    f,
                    "broker {} has heard nothing new for a long time",
                    name(at)
                )
            }
            Move::Stop(at, Loss::Nothing) => write!(f, "broker {} is killed", name(at)),
            Move::Stop(at, Loss::Unflushed { kept }) => {
                let id = name(at);
                write!(
                    f,
                    "broker {id} loses power, and all but {kept} of its unflushed records"
                )
            }
            Move::Stop(at, Loss::Disk) => write!(f, "broker {} loses its disk", name(at)),
            Move::Start(at) => write!(f, "broker {} starts and is registered", name(at)),
            Move::Fence(at) => write!(f, "the controller fences broker {}", name(at)),
            Move::Unfence(at) => write!(f, "the controller unfences broker {}", name(at)),
            Move::Decide(at) => write!(
                f,
                "the controller decides what broker {} proposed",
                name(at)
            ),
            Move::GiveUp(at) => {
                write!(
                    f,
                    "broker {} hears nothing of its proposal, which is late",
                    name(at)
                )
            }
            Move::DecideLate => write!(f, "the controller decides a proposal that was late"),
            Move::Subscribe { follower, leader } => {
                write!(
                    f,
                    "broker {} subscribes to broker {}",
                    name(follower),
                    name(leader)
                )
            }
            Move::Replicate { follower, leader } => {
                write!(
                    f,
                    "broker {} sends its log on to broker {}",
                    name(leader),
                    name(follower)
                )
            }
            Move::ReplicateLate { follower, leader } => {
                let (from, to) = (name(leader), name(follower));
                write!(
                    f,
                    "broker {from} sends a frame to broker {to} that will be late"
                )
            }
            Move::Report { follower, leader } => {
                write!(
                    f,
                    "broker {} reports to broker {}",
                    name(follower),
                    name(leader)
                )
            }
            Move::ReportLate { follower, leader } => {
                let (from, to) = (name(follower), name(leader));
                write!(
                    f,
                    "broker {from} sends a report to broker {to} that will be late"
                )
            }
            Move::ArriveLate(at) => write!(f, "what was late arrives at broker {}", name(at)),
        }
    }
}

//! State transitions and their descriptions in counterexamples.

use std::fmt;

use crate::cluster::{BROKERS, Found, Loss};

/// A state transition. Brokers are identified by their index in the replica assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Move {
    Learn(usize),
    Produce(usize),
    Flush(usize),
    FlushLate(usize),
    LagTimeout(usize),
    Stop(usize, Loss),
    Start(usize, Found),
    Open(usize),
    ReportOpened(usize),
    FailDisk(usize),
    Disconnect(usize),
    Fence(usize),
    Unfence(usize),
    Demote(usize),
    Reinstate(usize),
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
            Move::Learn(at) => write!(f, "broker {} receives the next metadata update", name(at)),
            Move::Produce(at) => write!(f, "broker {} appends a record", name(at)),
            Move::Flush(at) => write!(f, "broker {} flushes its log", name(at)),
            Move::FlushLate(at) => write!(f, "broker {} starts a slow flush", name(at)),
            Move::LagTimeout(at) => {
                write!(f, "broker {} reaches the replica lag timeout", name(at))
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
            Move::Start(at, found) => {
                let log = match found {
                    Found::Opened => "its log",
                    Found::Unwritten => "a log that it has never written",
                    Found::Unopened => "a log that it cannot open",
                };
                write!(f, "broker {} starts and registers with {log}", name(at))
            }
            Move::Open(at) => write!(f, "broker {} opens its log", name(at)),
            Move::ReportOpened(at) => write!(f, "broker {} reports its log as found", name(at)),
            Move::FailDisk(at) => write!(f, "broker {} reports that its disk has failed", name(at)),
            Move::Disconnect(at) => write!(f, "broker {} loses its heartbeat stream", name(at)),
            Move::Fence(at) => write!(f, "the controller fences broker {}", name(at)),
            Move::Unfence(at) => write!(f, "the controller unfences broker {}", name(at)),
            Move::Demote(at) => write!(f, "the controller demotes broker {}", name(at)),
            Move::Reinstate(at) => write!(f, "the controller reinstates broker {}", name(at)),
            Move::Decide(at) => write!(
                f,
                "the controller processes the ISR proposal of broker {}",
                name(at)
            ),
            Move::GiveUp(at) => {
                write!(f, "broker {} times out its delayed ISR proposal", name(at))
            }
            Move::DecideLate => write!(f, "the controller processes a delayed ISR proposal"),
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
                    "broker {} replicates to broker {}",
                    name(leader),
                    name(follower)
                )
            }
            Move::ReplicateLate { follower, leader } => {
                let from = name(leader);
                let to = name(follower);
                write!(f, "broker {from} sends a delayed frame to broker {to}")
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
                let from = name(follower);
                let to = name(leader);
                write!(f, "broker {from} sends a delayed report to broker {to}")
            }
            Move::ArriveLate(at) => write!(f, "a delayed message arrives at broker {}", name(at)),
        }
    }
}

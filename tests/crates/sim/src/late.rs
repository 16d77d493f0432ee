//! Messages of a stream that broke, which turn up on the one that took its place.
//!
//! Both ends are still the same processes: a stream names them, so that what one of them said in an
//! earlier life never gets into it.

use std::collections::{BTreeMap, VecDeque};

use ottla_rpc::replication::{FollowerMessage, LeaderMessage};

/// Messages that are kept of each stream.
const KEPT: usize = 6;

/// Two processes and a lane: node and life of the follower, then of the leader.
pub(crate) type Ends = ((usize, u32), (usize, u32), u32);

/// What went over one lane, each message with its stream.
#[derive(Default)]
struct Passed<T>(BTreeMap<Ends, VecDeque<(u64, T)>>);

impl<T: Clone> Passed<T> {
    /// Keeps a message, and gives one of an earlier stream, the oldest first.
    fn swap(&mut self, ends: Ends, conn: u64, message: &T, wanted: bool) -> Option<T> {
        let kept = self.0.entry(ends).or_default();
        let late = kept.front().is_some_and(|(of, _)| *of != conn) && wanted;
        let late = if late { kept.pop_front() } else { None };
        if kept.len() >= KEPT {
            kept.pop_front();
        }
        kept.push_back((conn, message.clone()));
        late.map(|(_, message)| message)
    }
}

/// What may turn up late.
#[derive(Default)]
pub(crate) struct Late {
    to_leader: Passed<FollowerMessage>,
    to_follower: Passed<LeaderMessage>,
}

impl Late {
    /// A message reaches the leader; perhaps an older one does, too.
    pub(crate) fn at_leader(
        &mut self,
        ends: Ends,
        conn: u64,
        message: &FollowerMessage,
        wanted: bool,
    ) -> Option<FollowerMessage> {
        let late = self.to_leader.swap(ends, conn, message, wanted);
        late.map(|late| FollowerMessage {
            // Credit is counted by the transport itself, which doubles nothing.
            credit_bytes: 0,
            ..late
        })
    }

    /// The same at the follower.
    pub(crate) fn at_follower(
        &mut self,
        ends: Ends,
        conn: u64,
        message: &LeaderMessage,
        wanted: bool,
    ) -> Option<LeaderMessage> {
        self.to_follower.swap(ends, conn, message, wanted)
    }
}

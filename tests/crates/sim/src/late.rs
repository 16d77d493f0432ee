//! Replays messages from a broken replica stream on its replacement (guarantee `epoch-fencing`).
//!
//! Messages are replayed only between the same two broker incarnations, because the stream
//! handshake rules out any other case.

use std::collections::{BTreeMap, VecDeque};

use ottla_rpc::replication::{FollowerMessage, LeaderMessage};

/// Number of recent messages kept per replica stream for replay.
const KEPT: usize = 6;

/// Identifies a replica stream: the follower's node and incarnation, the leader's node and
/// incarnation, and the stream number.
pub(crate) type Ends = ((usize, u32), (usize, u32), u32);

/// Recent messages of each replica stream, with the id of the connection that carried them.
#[derive(Default)]
struct Passed<T>(BTreeMap<Ends, VecDeque<(u64, T)>>);

impl<T: Clone> Passed<T> {
    /// Stores a message. If `wanted`, returns the oldest stored message from an earlier connection.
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

/// Replication messages that may be delivered again on a later connection.
#[derive(Default)]
pub(crate) struct Late {
    to_leader: Passed<FollowerMessage>,
    to_follower: Passed<LeaderMessage>,
}

impl Late {
    /// Records a message arriving at the leader, and may return an older one to replay.
    pub(crate) fn at_leader(
        &mut self,
        ends: Ends,
        conn: u64,
        message: &FollowerMessage,
        wanted: bool,
    ) -> Option<FollowerMessage> {
        let late = self.to_leader.swap(ends, conn, message, wanted);
        late.map(|late| FollowerMessage {
            // Flow-control credit is never duplicated by a real transport.
            credit_bytes: 0,
            ..late
        })
    }

    /// Records a message arriving at the follower, and may return an older one to replay.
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

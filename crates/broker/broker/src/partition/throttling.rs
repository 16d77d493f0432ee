//! Applies replication throttles to the catch-up reads of a partition's followers.

use ottla_types::{BrokerId, PartitionId};

use crate::{env::Env, throttle::Grant};

use super::{
    Partition,
    session::{CHUNK_BYTES, Session, State},
};

impl Partition {
    /// Returns the size of a follower's next catch-up read, or `None` if the follower must wait.
    pub(super) fn catch_up_bytes(&mut self, env: &Env, follower: BrokerId) -> Option<usize> {
        let session = self.sessions.get_mut(&follower)?;
        // A proposed ISR member already holds back the high watermark, so it is exempt too.
        let leader = self.replica.leader();
        session.grant = if leader.is_some_and(|leader| leader.maximal_isr().contains(&follower)) {
            Grant::Unlimited
        } else {
            let log_bytes = usize::try_from(self.log.as_ref()?.size_bytes()).unwrap_or(usize::MAX);
            env.peers
                .throttle
                .reserve((self.id, follower), env.clock.now(), log_bytes, CHUNK_BYTES)
        };
        match session.grant {
            Grant::Unlimited => Some(CHUNK_BYTES),
            Grant::Reserved(bytes) => Some(bytes),
            Grant::Wait => {
                session.state = State::Waiting;
                // A throttled follower is not stuck, so compaction must keep its tombstones.
                session.progressed_at = env.clock.now();
                None
            }
        }
    }

    /// Iterates over the followers whose next read waits for the throttle.
    pub(super) fn throttled_followers(&self) -> impl Iterator<Item = BrokerId> {
        let waiting = self
            .sessions
            .iter()
            .filter(|(_, session)| session.grant == Grant::Wait);
        waiting.map(|(follower, _)| *follower)
    }
}

impl Session {
    /// Charges a completed catch-up read to the throttle that granted it.
    pub(super) fn settle_throttle(&self, env: &Env, id: PartitionId, bytes: usize) {
        if let Grant::Reserved(reserved) = self.grant {
            let (replica, now) = ((id, self.lane.follower), env.clock.now());
            env.peers.throttle.settle(replica, now, reserved, bytes);
            env.metrics.throttled_replication_bytes.add_len(bytes);
        }
    }
}

//! The leader lease: after contact with a raft leader, this controller starts no election for a
//! while, and supports none. The lease ends early if the leader's process has exited.
//!
//! openraft neither sends nor acknowledges heartbeats while it waits for a sync. The leader then
//! pings the voters instead, which keeps both sides waiting for at most [`STALL_MAX`].
//!
//! The lease keeps a poorly connected controller from deposing a healthy leader (guarantee
//! `epoch-fencing`). Safety never depends on the lease, because every decision is committed through
//! Raft (guarantee `durable-metadata`).

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use crate::replica_key::ReplicaKey;

/// For how long pings can replace Raft's heartbeats. The time is limited, because a leader whose
/// disk hangs must be replaced.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
struct LastContact {
    leader: Option<ReplicaKey>,
    at: Instant,
    /// The time of the leader's last message or ping.
    alive_at: Instant,
    /// The time at which the leader's process was found to have exited.
    gone_at: Option<Instant>,
    /// The time until which this controller starts and supports no new election, so that the
    /// current candidate can finish. `None` once a leader is known.
    held_until: Option<Instant>,
}

pub(crate) struct Contact {
    last: Mutex<LastContact>,
    /// On the leader, when it sent the last pings that a majority has acknowledged.
    majority_pinged_at: Mutex<Option<Instant>>,
    lease: Duration,
    changed: Notify,
}

impl Contact {
    /// Starts with a full lease, so that an existing leader has time to reach this controller.
    pub(crate) fn new(lease: Duration) -> Contact {
        let last = LastContact {
            leader: None,
            at: Instant::now(),
            alive_at: Instant::now(),
            gone_at: None,
            held_until: None,
        };
        Contact {
            last: Mutex::new(last),
            majority_pinged_at: Mutex::default(),
            lease,
            changed: Notify::new(),
        }
    }

    /// Renews the lease after accepting a message from `leader`.
    pub(crate) fn renew(&self, leader: ReplicaKey) {
        let last = LastContact {
            leader: Some(leader),
            at: Instant::now(),
            alive_at: Instant::now(),
            gone_at: None,
            held_until: None,
        };
        *self.last.lock() = last;
    }

    /// Prolongs the lease if `sender` is the leader, and returns whether it is.
    pub(crate) fn on_ping(&self, sender: ReplicaKey) -> bool {
        let mut last = self.last.lock();
        if last.leader == Some(sender) {
            last.alive_at = Instant::now().min(last.at + STALL_MAX);
        }
        last.leader == Some(sender)
    }

    pub(crate) fn on_majority_pinged(&self, sent_at: Instant) {
        let mut pinged_at = self.majority_pinged_at.lock();
        *pinged_at = pinged_at.max(Some(sent_at));
    }

    /// Returns whether a majority has acknowledged this controller's pings within `limit`.
    pub(crate) fn has_pinged_majority(&self, limit: Duration) -> bool {
        let pinged_at = *self.majority_pinged_at.lock();
        pinged_at.is_some_and(|at| at.elapsed() <= limit)
    }

    /// Records that the leader's address refuses connections, so its process has exited.
    pub(crate) fn gone(&self, leader: ReplicaKey) {
        {
            let mut last = self.last.lock();
            if last.leader != Some(leader) {
                return;
            }
            last.gone_at.get_or_insert_with(Instant::now);
        }
        self.changed.notify_one();
    }

    /// Keeps this controller from starting or supporting another election for one lease, after it
    /// has voted, become a candidate or lost the leadership.
    pub(crate) fn hold(&self) {
        self.last.lock().held_until = Some(Instant::now() + self.lease);
    }

    /// Returns whether the pause after [`Contact::hold`], prolonged by `extension`, is still in
    /// effect.
    pub(crate) fn is_held(&self, extension: Duration) -> bool {
        let held_until = self.last.lock().held_until;
        held_until.is_some_and(|until| until + extension > Instant::now())
    }

    /// Returns the earliest time to start an election, and whether the leader is known to be dead.
    pub(crate) fn ends(&self) -> (Instant, bool) {
        let last = *self.last.lock();
        let end = last.gone_at.unwrap_or(last.alive_at + self.lease);
        let end = last.held_until.map_or(end, |held| held.max(end));
        (end, last.gone_at.is_some())
    }

    /// Returns whether a leader holds the lease, prolonged by `extension`.
    pub(crate) fn has_leader(&self, extension: Duration) -> bool {
        self.renewed_at().is_some() && !self.has_ended(extension)
    }

    /// Returns whether the last leader's lease has ended. Before any leader is known, this is the
    /// initial lease from [`Contact::new`].
    pub(crate) fn has_ended(&self, extension: Duration) -> bool {
        let last = *self.last.lock();
        last.gone_at.is_some() || last.alive_at.elapsed() >= self.lease + extension
    }

    /// Returns whether a leader that is not known to be dead has sent nothing for `limit`.
    pub(crate) fn is_silent_for(&self, limit: Duration) -> bool {
        let last = *self.last.lock();
        last.gone_at.is_none() && last.alive_at.elapsed() > limit
    }

    /// Returns whether a leader's message was accepted within `limit`.
    pub(crate) fn is_within(&self, limit: Duration) -> bool {
        self.renewed_at().is_some_and(|at| at.elapsed() <= limit)
    }

    /// Returns when a leader's message was last accepted.
    pub(crate) fn renewed_at(&self) -> Option<Instant> {
        let last = *self.last.lock();
        last.leader.map(|_| last.at)
    }

    /// Waits until the leader's process is found to be dead.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_types::BrokerId;
    use uuid::Uuid;

    #[tokio::test]
    async fn a_lease_ends_when_its_leader_dies_and_leader_contact_ends_the_election_pause() {
        let leader = ReplicaKey {
            node_id: BrokerId(1),
            directory_id: Uuid::nil(),
        };
        let contact = Contact::new(Duration::from_secs(600));
        contact.renew(leader);
        let (end, _) = contact.ends();
        assert!(end > Instant::now() && contact.has_leader(Duration::ZERO));
        contact.gone(leader);
        assert!(contact.ends().0 <= Instant::now() && !contact.has_leader(Duration::ZERO));
        contact.renew(leader);
        assert!(contact.ends().0 >= end && !contact.ends().1);
        let other = ReplicaKey {
            node_id: BrokerId(2),
            ..leader
        };
        assert!(contact.on_ping(leader) && !contact.on_ping(other));
        assert!(!contact.is_held(Duration::ZERO));
        contact.hold();
        assert!(contact.is_held(Duration::ZERO));
        contact.renew(leader);
        assert!(!contact.is_held(Duration::from_secs(600)));
    }
}

//! Decides when a broker has caught up after its start or a demotion, so that a rolling restart may
//! go on to the next broker (guarantee `safe-rolling-restart`).

use std::collections::BTreeSet;

use ottla_types::{BrokerId, PartitionId};

use crate::Image;

/// The progress of one broker process towards the ISRs of its partitions.
#[derive(Debug, Default)]
pub struct CatchUp {
    /// The replicas that this process has been seen to have in sync.
    joined: BTreeSet<PartitionId>,
    is_complete: bool,
    /// See [`CatchUp::on_demotion`].
    demoted_at: u64,
}

/// The replicas that a broker has yet to catch up on.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Replicas that are outside the ISR of a partition with a leader.
    pub fetching: Vec<PartitionId>,
    /// Replicas that lost their log and have no leader to fetch from.
    pub leaderless: Vec<PartitionId>,
    /// Replicas with corrupt or missing records that another replica may still have.
    pub damaged: Vec<PartitionId>,
}

impl CatchUp {
    /// Restarts the tracking after a new demotion, because a demotion can end while the broker
    /// still lags. `demoted_at` is the metadata index of the last image in which the broker was
    /// demoted, or zero.
    pub fn on_demotion(&mut self, demoted_at: u64) {
        if demoted_at != self.demoted_at {
            *self = CatchUp {
                demoted_at,
                ..CatchUp::default()
            };
        }
    }

    /// Returns whether the broker has caught up, so that [`CatchUp::backlog`] will find nothing.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Returns the replicas that the broker has yet to catch up on. Once there are none, it returns
    /// `None` until the next demotion. `image` must include the broker's current registration.
    ///
    /// A leaderless replica that kept its log is not counted, because brokers may be started one at
    /// a time. Neither is a partition's only replica, which has nothing to fetch.
    pub fn backlog(
        &mut self,
        image: &Image,
        broker_id: BrokerId,
        is_damaged: impl Fn(PartitionId) -> bool,
    ) -> Option<Backlog> {
        if self.is_complete {
            return None;
        }
        let mut backlog = Backlog::default();
        for (id, record) in image.partitions_of(broker_id) {
            if record.replicas().len() > 1 && is_damaged(id) {
                backlog.damaged.push(id);
            } else if record.isr().contains(&broker_id) {
                self.joined.insert(id);
            } else if self.joined.contains(&id) || record.adding_replicas().contains(&broker_id) {
                // No partition relies on a replica that a reassignment is still adding.
            } else if record.leader().is_some() {
                backlog.fetching.push(id);
            } else if (record.rereplicating().contains(&broker_id)
                || record.is_offline_on(broker_id))
                && record.replicas().len() > 1
            {
                backlog.leaderless.push(id);
            }
        }
        if backlog == Backlog::default() {
            self.is_complete = true;
            self.joined = BTreeSet::new();
            return None;
        }
        Some(backlog)
    }
}

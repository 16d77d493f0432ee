//! Tells the controller of replicas that were found damaged while this broker runs (P-28), and
//! of leaders that lack committed records.
//!
//! Nothing is sent twice here: a partition says so again as long as it is not healed.

use std::{collections::BTreeSet, time::Duration};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::debug;

use ottla_metadata::Command;
use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionId};

use crate::metadata_link::LinkHandle;

/// How long one attempt may take.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Where shards leave word of damage.
#[derive(Default)]
pub(crate) struct DamageReporter {
    damaged: Mutex<BTreeSet<PartitionId>>,
    stale_leaders: Mutex<BTreeSet<(PartitionId, LeaderEpoch)>>,
    notify: Notify,
}

impl DamageReporter {
    pub(crate) fn report(&self, id: PartitionId) {
        self.damaged.lock().insert(id);
        self.notify.notify_one();
    }

    pub(crate) fn report_stale_leader(&self, id: PartitionId, leader_epoch: LeaderEpoch) {
        self.stale_leaders.lock().insert((id, leader_epoch));
        self.notify.notify_one();
    }

    /// The next command for the controller; `None` if there is nothing to tell.
    pub(crate) fn take(&self, broker_id: BrokerId, broker_epoch: BrokerEpoch) -> Option<Command> {
        let stale = std::mem::take(&mut *self.stale_leaders.lock());
        if !stale.is_empty() {
            return Some(Command::ReportStaleLeaders {
                broker_id,
                broker_epoch,
                partitions: stale.into_iter().collect(),
                live: BTreeSet::new(),
            });
        }
        let damaged = std::mem::take(&mut *self.damaged.lock());
        (!damaged.is_empty()).then(|| Command::ReportDamage {
            broker_id,
            broker_epoch,
            partitions: damaged.into_iter().collect(),
            live: BTreeSet::new(),
        })
    }

    /// The task.
    pub(crate) async fn run(&self, link: &LinkHandle) {
        loop {
            self.notify.notified().await;
            while let Some(epoch) = link.broker_epoch()
                && let Some(command) = self.take(link.broker_id(), epoch)
            {
                let outcome = link.execute_once(command, ATTEMPT_TIMEOUT).await;
                debug!(?outcome, "told the controller of damage");
            }
        }
    }
}

//! Reports the producer ids and leader epochs found in the logs to a controller restored from a
//! backup.
//!
//! Such a controller would issue both again. A new producer's batches would then be acknowledged
//! but dropped as duplicates, and a leader could not append with an epoch below its log's last one.

use std::time::Duration;

use tracing::warn;

use ottla_metadata::Command;
use ottla_storage::Log;
use ottla_types::{LeaderEpoch, PartitionId, ProducerId};

use crate::handle::Shared;

/// Largest producer id reported to the controller. A client can write any id, and must not be able
/// to exhaust the id space.
const PRODUCER_ID_MAX: i64 = i64::MAX / 2;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(200);

/// The highest producer id and the latest leader epochs in the recovered logs.
#[derive(Debug, Default)]
pub(crate) struct UsedCounters {
    producer_id: Option<ProducerId>,
    leader_epochs: Vec<(PartitionId, LeaderEpoch)>,
}

impl UsedCounters {
    pub(crate) fn add(&mut self, log: &Log) {
        let ids = log.producers().into_iter().map(|known| known.producer_id);
        let highest = ids.filter(|id| id.get() <= PRODUCER_ID_MAX).max();
        self.producer_id = self.producer_id.max(highest);
        self.leader_epochs
            .extend(log.latest_epoch().map(|epoch| (log.id(), epoch)));
    }

    /// Advances the controller's producer id and leader epochs if the logs are ahead, retrying
    /// until it succeeds. The metadata image must include this broker's registration.
    pub(crate) async fn report(self, shared: &Shared) {
        let image = shared.image.load_full();
        let producer_id = self.producer_id.filter(|id| *id >= image.next_producer_id);
        let mut leader_epochs = self.leader_epochs;
        leader_epochs.retain(|(id, used)| {
            image
                .partition(*id)
                .is_some_and(|record| record.leader_epoch() < *used)
        });
        if producer_id.is_none() && leader_epochs.is_empty() {
            return;
        }
        warn!(
            ?producer_id,
            partitions = leader_epochs.len(),
            "logs are ahead of the controllers, advancing producer ids and leader epochs"
        );
        let command = Command::AdvanceCounters {
            producer_id,
            leader_epochs,
        };
        let attempt = || {
            shared
                .controller_client
                .execute(command.clone(), shared.clock.instant() + ATTEMPT_TIMEOUT)
        };
        while let Err(error) = attempt().await {
            warn!(%error, "advance counters, retrying");
            shared.clock.sleep(RETRY).await;
        }
    }
}

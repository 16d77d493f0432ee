//! Per-partition readings for metrics and consumer lag. They come from the published views and do
//! not confirm leadership.

use std::{collections::BTreeMap, sync::Arc};

use futures::FutureExt as _;

use ottla_partition::{PartitionHandle, ReplicaRole};
use ottla_types::{Offset, PartitionId};

use crate::{handle::BrokerHandle, published::metrics::TopicCounters};

/// The per-partition metrics of one local replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaGauges {
    pub id: PartitionId,
    pub topic: Arc<str>,
    /// Whether this replica is the leader and its log has not failed.
    pub is_leader: bool,
    /// The first readable offset.
    pub log_start_offset: Offset,
    /// The first offset of the oldest open transaction, or else the high watermark.
    pub last_stable_offset: Offset,
    /// The offset after the last committed record.
    pub high_watermark: Offset,
    pub log_end_offset: Offset,
    /// The size of the log's segments.
    pub size_bytes: u64,
    /// The effective `min.insync.replicas`. Set only on the leader.
    pub min_isr: usize,
}

impl BrokerHandle {
    /// Returns the counters of the topics with a local replica, by name.
    pub fn topic_counters(&self) -> BTreeMap<Arc<str>, TopicCounters> {
        self.shared.registry.topic_counters()
    }

    /// Returns the gauges of all local replicas, in no particular order.
    pub fn all_replica_gauges(&self) -> Vec<ReplicaGauges> {
        self.shared
            .registry
            .all()
            .values()
            .map(|handle| gauges(handle))
            .collect()
    }

    pub fn replica_gauges(&self, id: PartitionId) -> Option<ReplicaGauges> {
        self.shared.registry.get(id).map(|handle| gauges(&handle))
    }

    /// Looks up [`ottla_storage::LogReader::timestamp_at`] below the high watermark for each
    /// position, in one job of the I/O pool. Positions that cannot be read are omitted.
    pub async fn timestamps_at(
        &self,
        positions: Vec<(PartitionId, Offset)>,
    ) -> Vec<((PartitionId, Offset), Option<i64>)> {
        let mut local = Vec::new();
        let mut in_bucket = Vec::new();
        for (id, offset) in positions {
            let view = self
                .shared
                .registry
                .get(id)
                .map(|handle| handle.view.load());
            match view.filter(|view| (view.first_offset()..view.log_start_offset).contains(&offset))
            {
                // Do not wait for the bucket. If the chunk is not cached, this starts its download,
                // and the next lag sample finds it.
                Some(view) => {
                    let found = self.remote_source(id, &view).and_then(|(reader, source)| {
                        reader.timestamp_at(source, offset).now_or_never()
                    });
                    in_bucket.extend(
                        found
                            .flatten()
                            .map(|timestamp| ((id, offset), Some(timestamp))),
                    );
                }
                None => local.push((id, offset)),
            }
        }
        let registry = Arc::clone(&self.shared.registry);
        let look_up = move |(id, offset)| {
            let view = registry.get(id)?.view.load();
            let timestamp = view
                .reader
                .as_ref()?
                .timestamp_at(offset, view.high_watermark);
            Some(((id, offset), timestamp.ok()?))
        };
        let permit = self.shared.lookups.acquire_own().await;
        let job = move || {
            let _permit = permit;
            Vec::from_iter(local.into_iter().filter_map(look_up).chain(in_bucket))
        };
        self.shared.io_pool.run(job).await.unwrap_or_default()
    }
}

fn gauges(handle: &PartitionHandle) -> ReplicaGauges {
    let view = handle.view.load();
    ReplicaGauges {
        id: handle.id,
        topic: Arc::clone(&handle.topic),
        is_leader: view.role == ReplicaRole::Leader && !view.failed,
        log_start_offset: view.first_offset(),
        last_stable_offset: view.last_stable_offset(),
        high_watermark: view.high_watermark,
        log_end_offset: view.log_end_offset,
        size_bytes: view.size_bytes(),
        min_isr: view.min_isr,
    }
}

//! Moves consumers between a leader and its followers (KIP-392,
//! docs/internals/replication.md#fetching-from-followers).
//!
//! The leader redirects a consumer to a follower in the consumer's rack. The follower sends it back
//! with NOT_LEADER_OR_FOLLOWER. The gateway may add the leader to that response.
//!
//! # Invariant
//! Only the leader tells a consumer that its position is out of range or has diverged (guarantee
//! `only-committed-reads`).

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_partition::{NotServed, PartitionHandle, ReplicaRole, View};
use ottla_types::BrokerId;

use super::{ReadPlan, plan_range};
use crate::{
    api::{
        ClientRack, FetchError, FetchPartition, FetchRequest, FetchResult, FetchSource,
        FetchedPartition, Reader,
    },
    handle::BrokerHandle,
};

/// How long a broker with stale metadata lets idle consumers wait before sending them elsewhere. It
/// is longer than a controller election takes.
const STALE_MAX: Duration = Duration::from_secs(5);
/// How long a leader with stale metadata waits for its followers to confirm that it still leads,
/// before it sends idle consumers away.
const CONFIRMATION_LIMIT: Duration = Duration::from_secs(1);

/// How long a follower keeps its page cache after a consumer's fetch
/// (docs/internals/storage.md#page-cache).
const KEEP_CACHE_MS: u64 = 300_000;

impl BrokerHandle {
    /// Replaces the plans of the partitions that a follower in the client's rack can serve.
    pub(super) fn redirect(
        &self,
        rack: &ClientRack,
        request: &FetchRequest,
        handles: &[Option<Arc<PartitionHandle>>],
        plans: &mut [ReadPlan],
    ) {
        // With stale metadata, the follower may have left the ISR, or may send the client back.
        let own_rack = self.shared.config.server.broker_rack.as_ref();
        if own_rack == Some(&rack.name) || self.staleness().is_some() {
            return;
        }
        let image = self.shared.image.load();
        let is_near = |follower| {
            image.broker(follower).is_some_and(|broker| {
                let mut listeners = broker.endpoints.iter().map(|endpoint| &endpoint.listener);
                broker.rack.as_ref() == Some(&rack.name)
                    && broker.in_service()
                    && broker.demotion().is_none()
                    && listeners.any(|listener| *listener == rack.listener)
            })
        };
        for ((partition, handle), plan) in request.partitions.iter().zip(handles).zip(plans) {
            if let (Some(handle), ReadPlan::Empty(_) | ReadPlan::Readable { .. }) = (handle, &plan)
                && let view = handle.view.load()
                && let Some(follower) = preferred_replica(&view, partition, is_near)
            {
                self.shared.metrics.fetch_redirects.inc();
                *plan = ReadPlan::Done(Ok(FetchedPartition {
                    source: FetchSource::Redirect(follower),
                    ..FetchedPartition::empty(&view)
                }));
            }
        }
    }

    fn is_long_stale(&self) -> bool {
        self.staleness()
            .is_some_and(|staleness| staleness.age >= STALE_MAX)
    }

    /// Fails an idle consumer's fetch if this leader may have been replaced without knowing it: it
    /// has lost contact with the controller, and its followers no longer confirm it (guarantee
    /// `majority-stays-writable`).
    pub(super) async fn release_if_deposed(
        &self,
        request: &FetchRequest,
        handles: &[Option<Arc<PartitionHandle>>],
        responses: &mut [FetchResult],
    ) {
        let is_idle = |response: &FetchResult| {
            response
                .result
                .as_ref()
                .is_ok_and(|fetched| fetched.records.is_empty())
        };
        if matches!(request.reader, Reader::Debug | Reader::LocalReplica)
            || !responses.iter().all(is_idle)
            || !self.is_long_stale()
        {
            return;
        }
        let deadline = self.shared.clock.instant() + CONFIRMATION_LIMIT;
        let checks = handles
            .iter()
            .zip(responses)
            .map(|(handle, response)| async move {
                let view = handle.as_ref()?.view.load();
                // Skip a leader that is alone in the ISR: no follower could confirm it, and none is
                // likely to have replaced it.
                let may_be_deposed = view.role == ReplicaRole::Leader && view.isr.len() > 1;
                if may_be_deposed
                    && !self
                        .confirm_leadership(response.id, view.leader_epoch, deadline)
                        .await
                {
                    response.result = Err(NotServed::NotLeader(None).into());
                }
                Some(())
            });
        // Boxed, so that this rare case does not enlarge every fetch.
        Box::pin(futures::future::join_all(checks)).await;
    }

    /// Updates the metrics and the page cache timers of the partitions that were read as a
    /// follower. With long-stale metadata, also sends an idle consumer back to the leader, because
    /// this replica may have left the ISR without knowing it.
    pub(super) fn finish_follower_reads(
        &self,
        handles: &[Option<Arc<PartitionHandle>>],
        responses: &mut [FetchResult],
    ) {
        let is_stale = self.is_long_stale();
        let keep_until = self.shared.clock.now().plus_ms(KEEP_CACHE_MS);
        let mut bytes = 0;
        for (handle, response) in handles.iter().zip(responses) {
            if let (Some(handle), Ok(fetched)) = (handle, &response.result)
                && fetched.source == FetchSource::Follower
            {
                handle
                    .keep_cache_until_ms
                    .store(keep_until.0, Ordering::Relaxed);
                bytes += fetched.records.len();
                if is_stale && fetched.records.is_empty() {
                    response.result = Err(NotServed::NotLeader(None).into());
                }
            }
        }
        self.shared.metrics.follower_bytes_out.add_len(bytes);
    }
}

/// Returns the follower that should serve `partition` in place of this leader, if any.
fn preferred_replica(
    view: &View,
    partition: &FetchPartition,
    is_near: impl Fn(BrokerId) -> bool,
) -> Option<BrokerId> {
    // Redirect only positions that every in-sync follower can serve: up to the high watermark, and
    // in the current epoch. A follower may have compacted an older epoch away, and would send the
    // consumer back to the leader forever.
    let has_old_epoch = partition
        .last_fetched_epoch
        .is_some_and(|epoch| epoch < view.leader_epoch);
    if partition.offset > view.high_watermark || has_old_epoch {
        return None;
    }
    let mut suitable = view
        .read_replicas
        .offers()
        .iter()
        .filter(|(follower, from)| *from <= partition.offset && view.isr.contains(follower))
        .map(|(follower, _)| *follower)
        .filter(|follower| is_near(*follower));
    // Spread a topic's partitions over the followers of one rack.
    let index = usize::try_from(partition.id.partition.get()).ok()?;
    let turn = index.checked_rem(suitable.clone().count())?;
    suitable.nth(turn)
}

/// Plans a consumer's fetch from a follower.
pub(super) fn plan_on_follower(
    view: Arc<View>,
    request: &FetchRequest,
    partition: &FetchPartition,
) -> ReadPlan {
    let send_back = ReadPlan::Done(Err(NotServed::NotLeader(view.leader).into()));
    if view.read_replicas.serves_from.is_none() {
        return send_back;
    }
    match plan_range(view, request, partition) {
        ReadPlan::Done(_) | ReadPlan::Remote { .. } => send_back,
        plan @ (ReadPlan::Empty(_) | ReadPlan::Readable { .. }) => plan,
    }
}

/// Returns the error for a consumer whose fetch failed on broker `local`. If another broker leads,
/// the consumer must ask there: it may have the records that this replica cannot read.
pub(super) fn consumer_error(view: &View, local: BrokerId, error: FetchError) -> FetchError {
    let follows = view.role == ReplicaRole::Follower
        || view.leader.is_some_and(|(leader, _)| leader != local);
    match error {
        FetchError::OffsetOutOfRange { .. } | FetchError::Storage | FetchError::Lost if follows => {
            NotServed::NotLeader(view.leader).into()
        }
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, TopicId};

    use super::*;
    use ottla_partition::ReadReplicas;

    fn at(index: i32, offset: i64) -> FetchPartition {
        FetchPartition {
            id: PartitionId {
                topic_id: TopicId::new(uuid::Uuid::from_u128(1)).unwrap(),
                partition: PartitionIndex(index),
            },
            offset: Offset::saturating(offset),
            max_bytes: 1,
            current_leader_epoch: None,
            last_fetched_epoch: None,
        }
    }

    #[test]
    fn the_preferred_replica_is_in_the_consumers_rack_in_sync_and_has_the_offset() {
        // Broker 3 has deleted the first records, broker 4 is out of sync, and broker 5 does not
        // offer to serve consumers.
        let offers = [(2, 0), (3, 10), (4, 0)];
        let offers = offers.map(|(id, from)| (BrokerId(id), Offset::saturating(from)));
        let view = View {
            leader_epoch: LeaderEpoch::saturating(7),
            high_watermark: Offset::saturating(20),
            log_end_offset: Offset::saturating(30),
            isr: [1, 2, 3, 5].map(BrokerId).into(),
            read_replicas: ReadReplicas {
                serves_from: None,
                offers: Some(offers.into()),
            },
            ..View::default()
        };
        let choose = |partition: FetchPartition, near: &[i32]| {
            preferred_replica(&view, &partition, |id| near.contains(&id.get())).map(BrokerId::get)
        };
        assert_eq!(choose(at(0, 0), &[2]), Some(2));
        assert_eq!(choose(at(0, 20), &[2]), Some(2));
        assert_eq!(choose(at(0, 21), &[2]), None);
        assert_eq!(choose(at(0, 9), &[3]), None);
        assert_eq!(choose(at(0, 10), &[3]), Some(3));
        assert_eq!(choose(at(0, 10), &[4, 5]), None);
        let spread = [0, 1, 2].map(|index| choose(at(index, 10), &[2, 3, 4]));
        assert_eq!(spread, [2, 3, 2].map(Some));
        let after = |epoch| FetchPartition {
            last_fetched_epoch: LeaderEpoch::new(epoch),
            ..at(0, 10)
        };
        assert_eq!(choose(after(7), &[2]), Some(2));
        assert_eq!(choose(after(6), &[2]), None);
    }

    #[test]
    fn a_failed_replica_sends_consumers_to_the_leader_unless_it_is_the_leader() {
        let view = View {
            role: ReplicaRole::Offline,
            leader: Some((BrokerId(1), LeaderEpoch::ZERO)),
            ..View::default()
        };
        let on = |local| consumer_error(&view, BrokerId(local), FetchError::Storage);
        assert_eq!(on(1), FetchError::Storage);
        assert_eq!(on(2), NotServed::NotLeader(view.leader).into());
    }
}

//! Validates the batches of one Produce request in order.
//!
//! # Invariants
//! * The limits on decompressed bytes and on reported record errors apply to the whole
//!   request.
//! * The broker learns of a retriable rejection before the producer's later batches are queued
//!   (P-9).

use std::collections::VecDeque;

use tokio::task::JoinError;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use ottla_broker::{Acks, AppendCondition, ProduceEntry};
use ottla_records::{BatchHeader, DecompressionBudget, InvalidBatch, admit_client_batch_in_place};
use ottla_types::{Offset, PartitionId, WallClockMs};
use ottla_wire::ErrorCode;

use super::{
    PartitionEntry, Rejection, ResolvedRequest, Target, ValidatedRequest, schemas::Pending,
};
use crate::connection::MemoryPermit;

/// Maximum number of per-record errors in one Produce response, which bounds the response size.
const RECORD_ERRORS_MAX: usize = 10_000;

/// Runs `job` on a blocking thread of `pool`. The job holds `slot` and the request's memory until it
/// returns. Its token is cancelled if the caller stops waiting.
pub(super) async fn run_with_permit<T: Send + 'static>(
    slot: impl Send + 'static,
    tasks: &TaskTracker,
    pool: &tokio::runtime::Handle,
    permit: MemoryPermit,
    job: impl FnOnce(&CancellationToken) -> T + Send + 'static,
) -> Result<(T, MemoryPermit), JoinError> {
    let abandoned = CancellationToken::new();
    let _waiting = abandoned.clone().drop_guard();
    let job = move || {
        let done = job(&abandoned);
        drop(slot);
        (done, permit)
    };
    tasks.spawn_blocking_on(job, pool).await
}

/// The validation state of one Produce request. Validation starts on the connection's task and
/// moves to a blocking thread at the first batch that exceeds the inline decompression budget.
pub(super) struct Validation {
    now: WallClockMs,
    version: i16,
    record_errors_left: usize,
    condition: AppendCondition,
    pending: VecDeque<PartitionEntry>,
    valid: ValidatedRequest,
}

impl Validation {
    /// Validates batches on the connection's task until the inline decompression budget is used up.
    pub(super) fn begin(plan: ResolvedRequest, now: WallClockMs) -> Validation {
        let mut validation = Validation {
            now,
            version: plan.version,
            condition: plan
                .expected_offset
                .map(Offset::saturating)
                .map_or(AppendCondition::None, AppendCondition::AtOffset),
            record_errors_left: RECORD_ERRORS_MAX,
            valid: ValidatedRequest {
                slots: Vec::with_capacity(plan.slots.len()),
                acks: plan.acks.unwrap_or(Acks::None),
                needs_response: plan.acks != Some(Acks::None),
                timeout_ms: plan.timeout_ms,
                transactional_id: plan.transactional_id,
                topics: plan.topics,
                entries: Vec::with_capacity(plan.slots.len()),
                retriable: Vec::new(),
                schema_checks: Vec::new(),
            },
            pending: plan.slots.into(),
        };
        validation.run(DecompressionBudget::inline(), || false);
        validation
    }

    pub(super) fn is_done(&self) -> bool {
        self.pending.is_empty()
    }

    /// Validates the remaining batches, or skips them once the request `is_abandoned`.
    pub(super) fn finish(mut self, is_abandoned: impl Fn() -> bool) -> ValidatedRequest {
        self.run(DecompressionBudget::default(), is_abandoned);
        self.valid
    }

    fn run(&mut self, mut budget: DecompressionBudget, is_abandoned: impl Fn() -> bool) {
        while let Some(slot) = self.pending.pop_front() {
            let state = match slot.target {
                Err(rejection) => Err(rejection),
                Ok(_) if is_abandoned() => Err(ErrorCode::RequestTimedOut.into()),
                Ok(mut target) => {
                    let rules = target.rules.at(self.now, self.version);
                    let (batch, compression) = (&mut target.records, target.rules.compression);
                    let admitted =
                        admit_client_batch_in_place(batch, &rules, compression, &mut budget);
                    if budget.is_inline() && matches!(admitted, Err(InvalidBatch::BudgetExceeded)) {
                        let target = Ok(target);
                        self.pending.push_front(PartitionEntry { target, ..slot });
                        return;
                    }
                    self.accept_or_reject(target, admitted)
                }
            };
            self.valid.slots.push((slot.topic, slot.index, state));
        }
    }

    fn accept_or_reject(
        &mut self,
        target: Target,
        admitted: Result<BatchHeader, InvalidBatch>,
    ) -> Result<PartitionId, Rejection> {
        let (id, batch) = (target.id, target.records);
        let header = admitted.map_err(|error| self.reject(id, &batch, error))?;
        if target.rules.validates_schemas() {
            self.valid
                .schema_checks
                .push(Pending::new(self.valid.entries.len(), target.rules));
        }
        self.valid.entries.push(ProduceEntry {
            id,
            batch,
            header,
            condition: self.condition,
        });
        Ok(id)
    }

    fn reject(&mut self, id: PartitionId, batch: &[u8], error: InvalidBatch) -> Rejection {
        let header = BatchHeader::parse(batch).ok();
        let retriable = header.filter(|header| is_retriable(&error, header));
        self.valid
            .retriable
            .extend(retriable.map(|header| (id, header)));
        let mut rejection = Rejection::invalid(error);
        rejection.records.truncate(self.record_errors_left);
        rejection.records.shrink_to_fit();
        self.record_errors_left -= rejection.records.len();
        rejection
    }
}

/// Returns whether an idempotent producer retries this batch with the same sequence numbers.
fn is_retriable(error: &InvalidBatch, header: &BatchHeader) -> bool {
    // Ignore an invalid negative sequence, which would block all of the producer's later batches.
    let is_idempotent = header.producer_id >= 0 && header.base_sequence >= 0;
    is_idempotent
        && match error {
            InvalidBatch::Corrupt(_) | InvalidBatch::BudgetExceeded => true,
            // Producers split and retry an oversized batch unless it has only one record.
            InvalidBatch::TooLarge { .. } => header.record_count > 1,
            InvalidBatch::UnsupportedCompression
            | InvalidBatch::Undecodable(_)
            | InvalidBatch::Invalid(_)
            | InvalidBatch::InvalidRecords { .. }
            | InvalidBatch::InvalidTimestamp { .. } => false,
        }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use bytes::BytesMut;

    use ottla_records::{BatchBuilder, Codec};
    use ottla_types::{PartitionIndex, ProducerEpoch, ProducerId, TopicId};

    use super::*;
    use crate::topic_rules::TopicRules;

    /// Builds an idempotent batch with the given number of keyless records.
    fn batch(base_sequence: i32, records: usize) -> BytesMut {
        let (id, epoch) = (ProducerId(7), ProducerEpoch::saturating(0));
        let mut builder = BatchBuilder::new(1).producer(id, epoch, base_sequence);
        for _ in 0..records {
            builder.push(1, None, Some(b"value"), &[]);
        }
        builder.build()
    }

    fn validate(
        rules: TopicRules,
        batches: impl IntoIterator<Item = BytesMut>,
    ) -> ValidatedRequest {
        begin(rules, batches).finish(|| false)
    }

    fn begin(rules: TopicRules, batches: impl IntoIterator<Item = BytesMut>) -> Validation {
        let rules = Arc::new(rules);
        let slots = batches
            .into_iter()
            .zip(0..)
            .map(|(records, index)| PartitionEntry {
                topic: 0,
                index,
                target: Ok(Target {
                    id: PartitionId {
                        topic_id: TopicId::new(uuid::Uuid::from_u128(1)).unwrap(),
                        partition: PartitionIndex(index),
                    },
                    rules: Arc::clone(&rules),
                    records,
                }),
            });
        let plan = ResolvedRequest {
            version: 9,
            acks: Some(Acks::All),
            timeout_ms: 1_000,
            transactional_id: None,
            topics: Vec::new(),
            slots: slots.collect(),
            expected_offset: None,
        };
        Validation::begin(plan, WallClockMs(1_700_000_000_000))
    }

    #[test]
    fn x5_only_small_compressed_batches_are_validated_inline() {
        let rules = TopicRules::with_max_bytes(1 << 20);
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let zeros = |size| {
                let mut builder = BatchBuilder::new(1).codec(codec);
                builder.push(1, None, Some(&vec![0; size]), &[]);
                builder.build()
            };
            assert!(begin(rules, vec![zeros(16 << 10); 12]).is_done(), "{codec}");
            assert!(!begin(rules, vec![zeros(1); 1000]).is_done(), "{codec}");
            let batches = [100, 1 << 20, 200].map(zeros);
            let validation = begin(rules, batches.clone());
            assert_eq!(validation.pending.len(), 2, "{codec}");
            let entries = validation.finish(|| false).entries;
            assert!(entries.iter().map(|entry| &entry.batch).eq(&batches));
        }
    }

    #[test]
    fn p8_retriable_rejections_are_recorded() {
        let mut corrupt = batch(0, 1);
        let last = corrupt.len() - 1;
        corrupt[last] ^= 1;
        // The batches: oversized, oversized with one record, negative sequence, corrupt, valid.
        let mut single = BatchBuilder::new(1).producer(ProducerId(7), ProducerEpoch::ZERO, 0);
        single.push(1, None, Some(&[0; 500]), &[]);
        let batches = [
            batch(0, 50),
            single.build(),
            batch(-3, 50),
            corrupt,
            batch(0, 1),
        ];
        let valid = validate(TopicRules::with_max_bytes(400), batches);
        let remembered = valid.retriable.iter().map(|(id, _)| id.partition.get());
        assert_eq!(remembered.collect::<Vec<_>>(), [0, 3]);
        assert_eq!(valid.entries.len(), 1);
    }

    #[test]
    fn x12_record_errors_are_limited_per_response() {
        let rules = TopicRules::with_max_bytes(1 << 20).compacted();
        let valid = validate(rules, (0..3).map(|_| batch(0, 6_000)));
        let reported = valid.slots.iter().map(|(_, _, state)| match state {
            Ok(id) => panic!("{id} has no keys"),
            Err(rejection) => rejection.records.len(),
        });
        assert_eq!(reported.collect::<Vec<_>>(), [6_000, 4_000, 0]);
    }

    #[tokio::test]
    async fn x5_an_abandoned_job_keeps_its_permit() {
        let (semaphore, tasks) = (Arc::new(tokio::sync::Semaphore::new(2)), TaskTracker::new());
        let (started, start_signal) = tokio::sync::oneshot::channel();
        let (end, ended) = mpsc::channel();
        let (reported, reports) = mpsc::channel();
        let pool = ottla_budget::background();
        let job = run_with_permit(
            Arc::clone(&semaphore).acquire_owned().await,
            &tasks,
            pool,
            MemoryPermit::default(),
            move |abandoned| {
                started.send(()).unwrap();
                ended.recv().unwrap();
                reported.send(abandoned.is_cancelled()).unwrap();
            },
        );
        tokio::select! {
            _ = job => panic!("the job finished early"),
            started = start_signal => started.unwrap(),
        }
        assert_eq!(semaphore.available_permits(), 1);
        end.send(()).unwrap();
        tasks.close();
        tasks.wait().await;
        assert!(reports.recv().unwrap(), "the job must see the cancellation");
        assert_eq!(semaphore.available_permits(), 2);
    }
}

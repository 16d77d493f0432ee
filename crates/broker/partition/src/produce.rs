//! The leader's checks of a produced batch, and the metrics for appended batches.

use tracing::warn;

use ottla_records::BatchHeader;
use ottla_replication::Replica;
use ottla_storage::{AppendError, Appended, SequenceVerdict};
use ottla_types::{MonotonicMs, Offset, WallClockMs};

use crate::{
    api::{Acks, NotServed, ProduceError, Produced},
    append_condition::{AppendCondition, Unmet},
    completion::Ticket,
    context::Context,
    env::{Env, LogSettings, Writer},
    input::ProduceInput,
    log::LocalLog,
    metadata::Metadata,
    policy::Appender,
    rejected::{BatchSequence, RejectedBatches},
    transactions::{MarkerId, MarkerVerdict, Transactions},
};

/// The state for checking producer sequences that is not stored in the log.
#[derive(Default)]
pub(crate) struct BatchChecks {
    rejected: RejectedBatches,
    /// The number of accepted batches with sequence 0 that may have been duplicates, because the
    /// log had lost its producer state. It limits the warnings about them.
    unverified: u64,
}

/// The result of checking a valid batch.
pub(crate) enum BatchVerdict {
    /// The batch must be appended. The id is set for a transaction marker from a coordinator.
    New(Option<MarkerId>),
    /// The log already has the batch (guarantee `idempotent-writes`). The fields are the result and
    /// the end offset of the original append.
    Duplicate {
        original: Produced,
        end_offset: Offset,
    },
}

/// Checks that this replica can append `queued` now: it is the leader, has enough in-sync replicas
/// and has disk space. The producer's sequence is checked separately.
///
/// # Errors
/// Returns the error for the producer. Nothing was written.
pub(crate) fn check_may_append(
    env: &dyn Env,
    local: &mut LocalLog,
    replica: &Replica,
    metadata: &Metadata,
    settings: &LogSettings,
    queued: &ProduceInput,
) -> Result<(), ProduceError> {
    if local.is_offline() {
        // The log has failed. Redirect the client if the controller has already elected another
        // leader.
        let elsewhere = metadata
            .leader
            .filter(|hint| hint.0 != env.config().broker_id);
        return Err(match elsewhere {
            Some(hint) => NotServed::NotLeader(Some(hint)).into(),
            None => ProduceError::Storage,
        });
    }
    let Some(leader) = replica.leader() else {
        return Err(NotServed::NotLeader(metadata.leader).into());
    };
    match metadata.policy.appender {
        Appender::Clients => {}
        Appender::ExtendingImporter => return Err(ProduceError::ReadOnly),
        Appender::Nobody | Appender::ReplacingImporter => {
            return Err(NotServed::NotLeader(None).into());
        }
    }
    if queued.ticket.acks == Acks::All && !leader.has_min_isr() {
        let in_sync = leader.isr().len();
        let required = leader.min_isr();
        return Err(ProduceError::NotEnoughReplicas { in_sync, required });
    }
    if let Some(log) = local.get_mut() {
        log.ensure_producer_state()
            .map_err(|error| produce_error(&error.into()))?;
    }
    let writer = match queued.condition {
        AppendCondition::CoordinatorState(_) => Writer::Internal,
        _ => Writer::Producer,
    };
    // Markers are small, and rejecting them would block `read_committed` consumers.
    if local.disk().is_blocked(writer) && !queued.header.attributes.is_control() {
        env.metrics().no_space_rejections.inc();
        return Err(ProduceError::NoSpace);
    }
    // Check the size before the append, where one oversized batch would fail all batches of the
    // write.
    let size_bytes = u64::try_from(queued.batch.len()).unwrap_or(u64::MAX);
    if size_bytes > settings.log.segment_bytes {
        return Err(ProduceError::BatchTooLargeForSegment);
    }
    Ok(())
}

impl BatchChecks {
    pub(crate) fn rejected(&mut self) -> &mut RejectedBatches {
        &mut self.rejected
    }

    /// Records that a batch was rejected with a retriable error, so that the producer's later
    /// batches cannot overtake its retry (guarantee `idempotent-writes`).
    pub(crate) fn on_rejected(&mut self, now: MonotonicMs, header: &BatchHeader) {
        if let Some(batch) = BatchSequence::new(header) {
            self.rejected.record(now, batch);
        }
    }

    /// Checks the batch's condition and producer sequence. `continues` is set if it directly
    /// follows a batch of its producer that is checked but not yet in the log.
    ///
    /// # Errors
    /// Returns the error for the producer. Nothing was written.
    pub(crate) fn check(
        &mut self,
        cx: Context<'_>,
        now: MonotonicMs,
        input: &ProduceInput,
        continues: bool,
        transactions: &mut Transactions,
    ) -> Result<BatchVerdict, ProduceError> {
        let header = &input.header;
        self.check_condition(cx, now, input, continues)?;
        if header.producer_id < 0 || continues {
            return Ok(BatchVerdict::New(None));
        }
        if !header.attributes.is_control() {
            return self.check_data_batch(cx, now, input);
        }
        Ok(match transactions.check_marker(cx, now, input)? {
            MarkerVerdict::New(id) => BatchVerdict::New(id),
            MarkerVerdict::Duplicate(base_offset) => BatchVerdict::Duplicate {
                original: Produced {
                    acks: input.ticket.acks,
                    base_offset,
                    leader_epoch: cx.leader_epoch(),
                    log_append_time: None,
                    log_start_offset: cx.first_offset(),
                },
                end_offset: base_offset.next(),
            },
        })
    }

    fn check_condition(
        &mut self,
        cx: Context<'_>,
        now: MonotonicMs,
        input: &ProduceInput,
        continues: bool,
    ) -> Result<(), ProduceError> {
        let log = cx.log.get().ok_or(ProduceError::Storage)?;
        let checked = input
            .condition
            .check(&input.header, continues, log, cx.leader_epoch());
        checked.map_err(|unmet| match unmet {
            Unmet::LeaderEpoch => {
                self.on_rejected(now, &input.header);
                NotServed::NotLeader(cx.metadata.leader).into()
            }
            Unmet::Offset => ProduceError::UnexpectedOffset,
            Unmet::Transaction => ProduceError::InvalidTxnState,
        })
    }

    /// Checks a data batch against the log's producer state.
    fn check_data_batch(
        &mut self,
        cx: Context<'_>,
        now: MonotonicMs,
        input: &ProduceInput,
    ) -> Result<BatchVerdict, ProduceError> {
        let header = &input.header;
        let log = cx.log.get().ok_or(ProduceError::Storage)?;
        let log_start_offset = cx.first_offset();
        let rejected = &mut self.rejected;
        match (log.check_sequence(header), BatchSequence::new(header)) {
            (SequenceVerdict::New, None) => Ok(BatchVerdict::New(None)),
            (SequenceVerdict::New, Some(batch)) => {
                // The log accepts any first sequence from an unknown producer, so it cannot detect
                // that an earlier batch was rejected (guarantee `idempotent-writes`). Version 2
                // transactions start at 0.
                let has_gap = rejected.blocks(now, batch)
                    || (input.condition == AppendCondition::Added && header.base_sequence != 0);
                if has_gap && !log.knows_producer(header.producer_id) {
                    return Err(rejected.gap_error(now, batch));
                }
                rejected.accepted(batch);
                if header.base_sequence == 0 && log.may_have_lost_producer(header.producer_id) {
                    self.report_unverified(cx, header);
                }
                Ok(BatchVerdict::New(None))
            }
            (
                SequenceVerdict::Duplicate {
                    base_offset,
                    last_offset,
                    timestamp,
                },
                _,
            ) => {
                let original = Produced {
                    acks: input.ticket.acks,
                    base_offset,
                    leader_epoch: cx.leader_epoch(),
                    log_append_time: Some(WallClockMs(timestamp)),
                    log_start_offset,
                };
                Ok(BatchVerdict::Duplicate {
                    original,
                    end_offset: last_offset.next(),
                })
            }
            (SequenceVerdict::OutOfOrder { .. }, Some(batch)) => {
                Err(rejected.gap_error(now, batch))
            }
            (SequenceVerdict::OutOfOrder { .. }, None) => Err(ProduceError::OutOfOrderSequence),
            (SequenceVerdict::Forgotten, batch) => {
                // The sequence gap may come from a rejected first batch of a new producer or epoch,
                // which will be retried. Then the producer was not forgotten, and the error is
                // retriable.
                let gap = batch.map(|batch| rejected.gap_error(now, batch));
                if let Some(error @ ProduceError::EarlierBatchRejected) = gap {
                    return Err(error);
                }
                if cx.env.metrics().forgotten_producer_batches.get() == 0 {
                    let (topic, partition) = cx.log.name();
                    warn!(%topic, %partition,
                        producer_id = header.producer_id, "refused a batch of a forgotten producer");
                }
                cx.env.metrics().forgotten_producer_batches.inc();
                Err(ProduceError::ProducerForgotten)
            }
            (SequenceVerdict::FencedEpoch { .. }, _) => Err(ProduceError::InvalidProducerEpoch),
            (SequenceVerdict::TransactionOpen, _) => Err(ProduceError::InvalidTxnState),
        }
    }

    /// Counts and logs an accepted batch with sequence 0 that may be a duplicate, because the log
    /// has lost its producer state. Rejecting such batches would lock every new producer out of the
    /// partition (guarantee `crash-recovery`).
    fn report_unverified(&mut self, cx: Context<'_>, header: &BatchHeader) {
        cx.env.metrics().unverified_batches.inc();
        self.unverified += 1;
        if self.unverified.is_power_of_two() {
            let (topic, partition) = cx.log.name();
            warn!(%topic, %partition,
                producer_id = header.producer_id, count = self.unverified,
                "accepted a first batch that may be a retry: the producers of deleted records are lost");
        }
    }

    /// Fails the requests of a write that has failed with `error`.
    pub(crate) fn reject_all(
        &mut self,
        cx: Context<'_>,
        now: MonotonicMs,
        tickets: Vec<(Ticket, BatchHeader)>,
        error: &AppendError,
    ) {
        let failure = produce_error(error);
        count_failed(cx, tickets.len());
        for (ticket, header) in tickets {
            self.on_rejected(now, &header);
            ticket.complete(Err(failure.clone()));
        }
    }
}

pub(crate) fn count_failed(cx: Context<'_>, batches: usize) {
    cx.env.metrics().failed_produce_requests.add_len(batches);
    let topic = &cx.log.handle().topic_metrics;
    topic.failed_produces.add_len(batches);
}

/// Updates the metrics and the disk's estimated free space after one write of produced batches.
pub(crate) fn count_appended(
    cx: Context<'_>,
    tickets: &[(Ticket, BatchHeader)],
    appended: &[Appended],
) {
    let records = tickets
        .iter()
        .map(|(_, header)| header.record_count.unsigned_abs());
    let bytes = appended.iter().map(|batch| batch.bytes.len()).sum();
    cx.log.disk().on_appended(bytes);
    count_written(cx, records.map(u64::from).sum(), appended.len(), bytes);
}

/// Updates the broker and topic metrics for batches that a leader appended for a producer or an
/// importer.
pub(crate) fn count_written(cx: Context<'_>, records: u64, batches: usize, bytes: usize) {
    cx.env.metrics().messages_in.add(records);
    cx.env.metrics().batches_in.add_len(batches);
    cx.env.metrics().bytes_in.add_len(bytes);
    let topic = &cx.log.handle().topic_metrics;
    topic.messages_in.add(records);
    topic.batches_in.add_len(batches);
    topic.bytes_in.add_len(bytes);
}

pub(crate) fn produce_error(error: &AppendError) -> ProduceError {
    match error {
        AppendError::NoSpace => ProduceError::NoSpace,
        AppendError::TooManyFiles | AppendError::Busy => ProduceError::Throttled,
        AppendError::Io(_) => ProduceError::Storage,
        AppendError::BatchTooLarge { .. } => ProduceError::BatchTooLargeForSegment,
        AppendError::Corrupt(_)
        | AppendError::OutOfOrder { .. }
        | AppendError::EpochRegressed { .. }
        | AppendError::OffsetsExhausted => ProduceError::Corrupt,
    }
}

//! The leader's produce path: checks, appends and acknowledges batches.

use std::collections::{BTreeMap, VecDeque};

use bytes::BytesMut;

use ottla_mutants::{Mutant, active};
use ottla_records::{BatchHeader, next_sequence};
use ottla_storage::{AppendError, Appended, SequenceVerdict};
use ottla_types::{LeaderEpoch, Offset, WallClockMs};

use crate::{
    api::{Acks, NotServed, ProduceError, Produced},
    append_condition::{AppendCondition, Unmet},
    completion::Ticket,
    disk::Writer,
    env::Env,
    mailbox::ProduceInput,
    rejected::{BatchSequence, RejectedBatches, UnclaimedBatches},
};

use super::{
    Now, Partition,
    transactions::{LastMarker, MarkerId, MarkerVerdict},
    undecided::{UndecidedBatches, WaitingProduce},
};

/// Size at which the batches collected in a round are written with one vectored write.
const GROUP_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub(super) struct Produces {
    /// Batches to append in this shard round, in arrival order.
    queued: Vec<ProduceInput>,
    /// Appended batches that are acknowledged as soon as the new partition view is published.
    ready: Vec<(Ticket, Produced)>,
    /// Appended acks=all batches that wait for the high watermark, in offset order.
    pub(super) waiting: VecDeque<WaitingProduce>,
    pub(super) undecided: UndecidedBatches,
    pub(super) rejected: RejectedBatches,
    /// The number of first batches that may have been retries.
    unverified: u64,
}

impl Produces {
    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.undecided.is_empty()
    }

    /// Drops the waiting batches whose request has timed out or was cancelled.
    pub(super) fn drop_abandoned(&mut self) {
        self.waiting
            .retain(|waiting| !waiting.ticket.completion.is_abandoned());
    }

    /// Acknowledges the batches that need no further replication and fails all others with `error`.
    pub(super) fn abort(&mut self, error: &ProduceError) {
        self.complete_ready();
        self.undecided.abort(error);
        let queued = self.queued.drain(..).map(|queued| queued.ticket);
        for ticket in queued.chain(self.waiting.drain(..).map(|waiting| waiting.ticket)) {
            ticket.complete(Err(error.clone()));
        }
    }

    fn complete_ready(&mut self) {
        for (ticket, produced) in self.ready.drain(..) {
            ticket.complete(Ok(produced));
        }
    }
}

/// Batches collected for a single log write.
#[derive(Default)]
struct WriteGroup {
    batches: Vec<BytesMut>,
    tickets: Vec<(Ticket, BatchHeader)>,
    bytes: usize,
    /// The index in `tickets` of each producer's last batch in this pending write.
    producers: BTreeMap<i64, usize>,
    /// The index in `tickets` and the id of each marker from a coordinator.
    markers: Vec<(usize, MarkerId)>,
}

impl WriteGroup {
    fn push(&mut self, input: ProduceInput) {
        let header = input.header;
        if header.producer_id >= 0 {
            self.producers
                .insert(header.producer_id, self.tickets.len());
        }
        self.bytes += input.batch.len();
        self.batches.push(input.batch);
        self.tickets.push((input.ticket, header));
    }
}

impl Partition {
    /// Queues a batch for [`Partition::append_queued`], which the shard calls once per round.
    pub(crate) fn queue(&mut self, input: ProduceInput) {
        self.produces.queued.push(input);
    }

    pub(crate) fn record_rejected(&mut self, now: Now, batch: BatchSequence) {
        self.produces.rejected.record(now.at, batch);
    }

    /// Takes over the rejections that the shard recorded before it could identify this partition (P-9).
    pub(crate) fn claim_rejected(&mut self, now: Now, unclaimed: &mut UnclaimedBatches) {
        unclaimed.claim(
            now.at,
            self.id,
            &self.handle.topic,
            &mut self.produces.rejected,
        );
    }

    pub(crate) fn has_queued(&self) -> bool {
        !self.produces.queued.is_empty()
    }

    /// Appends the queued batches in order, in as few writes as the sequence checks allow.
    pub(crate) fn append_queued(&mut self, env: &Env, now: Now) {
        let mut group = WriteGroup::default();
        let may_append = self.append_missed_markers(env, now);
        for queued in std::mem::take(&mut self.produces.queued) {
            let checked = self.check_may_append(env, &queued);
            let checked = checked.and(may_append.then_some(()).ok_or(ProduceError::Throttled));
            if checked
                .as_ref()
                .is_err_and(|error| *error != ProduceError::BatchTooLargeForSegment)
                && let Some(batch) = BatchSequence::new(&queued.header)
            {
                self.record_rejected(now, batch);
            }
            match checked.and_then(|()| self.check_batch(env, now, &mut group, &queued)) {
                Ok(None) => group.push(queued),
                Ok(Some((original, end))) => self.appended(queued.ticket, original, end),
                Err(error) => {
                    env.metrics.failed_produce_requests.inc();
                    self.handle.topic_metrics.failed_produces.inc();
                    queued.ticket.complete(Err(error));
                }
            }
            if group.bytes >= GROUP_BYTES_MAX {
                self.append_group(env, now, &mut group);
            }
        }
        self.append_group(env, now, &mut group);
    }

    fn check_may_append(&mut self, env: &Env, queued: &ProduceInput) -> Result<(), ProduceError> {
        if self.is_offline() {
            // The log has failed. Redirect the client if the controller has already elected another
            // leader.
            let elsewhere = self
                .metadata
                .leader
                .filter(|hint| hint.0 != env.config.broker_id);
            return Err(match elsewhere {
                Some(hint) => NotServed::NotLeader(Some(hint)).into(),
                None => ProduceError::Storage,
            });
        }
        let Some(leader) = self.replica.leader() else {
            if active(Mutant::EpochNotChecked) {
                return Ok(());
            }
            return Err(NotServed::NotLeader(self.metadata.leader).into());
        };
        if self.metadata.inherited.mirror.is_some() {
            return Err(ProduceError::ReadOnly);
        }
        if queued.ticket.acks == Acks::All && !leader.has_min_isr() {
            let (in_sync, required) = (leader.isr().len(), leader.min_isr());
            return Err(ProduceError::NotEnoughReplicas { in_sync, required });
        }
        if let Some(log) = self.log.get_mut() {
            log.ensure_producer_state()
                .map_err(|error| produce_error(&error.into()))?;
        }
        let writer = match queued.condition {
            AppendCondition::CoordinatorState(_) => Writer::Internal,
            _ => Writer::Producer,
        };
        // Markers are small, and rejecting them would block `read_committed` consumers.
        if self.disk.space.is_blocked(writer) && !queued.header.attributes.is_control() {
            env.metrics.no_space_rejections.inc();
            return Err(ProduceError::NoSpace);
        }
        // Check the size before the append, where one oversized batch would fail all batches of the
        // write.
        let size_bytes = u64::try_from(queued.batch.len()).unwrap_or(u64::MAX);
        if size_bytes > self.settings.log.segment_bytes {
            return Err(ProduceError::BatchTooLargeForSegment);
        }
        self.open_log(env).map_err(|error| produce_error(&error))
    }

    /// Checks the batch's condition and producer sequence. Returns `None` for a new batch. For a
    /// duplicate it returns the result and the end offset of the original append (P-8).
    fn check_batch(
        &mut self,
        env: &Env,
        now: Now,
        group: &mut WriteGroup,
        input: &ProduceInput,
    ) -> Result<Option<(Produced, Offset)>, ProduceError> {
        let header = &input.header;
        let last = group.producers.get(&header.producer_id);
        let continues = match (input.condition, last) {
            (AppendCondition::AtOffset(_), _) => Some(false),
            (_, last) => last.map(|last| continues(&group.tickets[*last].1, header)),
        };
        if continues == Some(false) {
            // The checks read the log, so it must have the pending batches.
            self.append_group(env, now, group);
        }
        let continues = continues == Some(true);
        self.check_condition(now, input, continues)?;
        if header.producer_id < 0 || continues {
            return Ok(None);
        }
        if !header.attributes.is_control() {
            return self.check_data_batch(env, now, header, input.condition);
        }
        match self.check_marker(now.at, input)? {
            MarkerVerdict::New(id) => {
                group.markers.extend(id.map(|id| (group.tickets.len(), id)));
                Ok(None)
            }
            MarkerVerdict::Duplicate(base_offset) => {
                let produced = Produced {
                    base_offset,
                    leader_epoch: self.leader_epoch(),
                    log_append_time: None,
                    log_start_offset: self.first_offset(),
                };
                Ok(Some((produced, base_offset.next())))
            }
        }
    }

    fn check_condition(
        &mut self,
        now: Now,
        input: &ProduceInput,
        continues: bool,
    ) -> Result<(), ProduceError> {
        let log = self.log.get().ok_or(ProduceError::Storage)?;
        let checked = (input.condition).check(&input.header, continues, log, self.leader_epoch());
        checked.map_err(|unmet| match unmet {
            Unmet::LeaderEpoch => {
                if let Some(batch) = BatchSequence::new(&input.header) {
                    self.record_rejected(now, batch);
                }
                NotServed::NotLeader(self.metadata.leader).into()
            }
            Unmet::Offset => ProduceError::UnexpectedOffset,
            Unmet::Transaction => ProduceError::InvalidTxnState,
        })
    }

    /// Checks a data batch against the log's producer state. Returns like `check_batch`.
    fn check_data_batch(
        &mut self,
        env: &Env,
        now: Now,
        header: &BatchHeader,
        condition: AppendCondition,
    ) -> Result<Option<(Produced, Offset)>, ProduceError> {
        let log = self.log.get().ok_or(ProduceError::Storage)?;
        let (log_start_offset, rejected) = (self.first_offset(), &mut self.produces.rejected);
        match (log.check_sequence(header), BatchSequence::new(header)) {
            (SequenceVerdict::New, None) => Ok(None),
            (SequenceVerdict::New, Some(batch)) => {
                // The log accepts any first sequence from an unknown producer, so it cannot detect
                // that an earlier batch was rejected (P-9). Version 2 transactions start at 0.
                let has_gap = rejected.blocks(now.at, batch)
                    || (condition == AppendCondition::Added && header.base_sequence != 0);
                if has_gap && !log.knows_producer(header.producer_id) {
                    return Err(rejected.gap_error(now.at, batch));
                }
                rejected.accepted(batch);
                if header.base_sequence == 0 && log.may_have_lost_producer(header.producer_id) {
                    self.report_unverified(env, header);
                }
                Ok(None)
            }
            (
                SequenceVerdict::Duplicate {
                    base_offset,
                    last_offset,
                    timestamp,
                },
                _,
            ) => {
                let produced = Produced {
                    base_offset,
                    leader_epoch: self.leader_epoch(),
                    log_append_time: Some(WallClockMs(timestamp)),
                    log_start_offset,
                };
                Ok(Some((produced, last_offset.next())))
            }
            (SequenceVerdict::OutOfOrder { .. }, Some(batch)) => {
                Err(rejected.gap_error(now.at, batch))
            }
            (SequenceVerdict::OutOfOrder { .. }, None) => Err(ProduceError::OutOfOrderSequence),
            (SequenceVerdict::Forgotten, batch) => {
                // The missing batch may be the first of a new producer or epoch, and still come.
                let gap = batch.map(|batch| rejected.gap_error(now.at, batch));
                if let Some(error @ ProduceError::EarlierBatchRejected) = gap {
                    return Err(error);
                }
                if env.metrics.forgotten_producer_batches.get() == 0 {
                    tracing::warn!(topic = %self.handle.topic, partition = %self.id.partition,
                        producer_id = header.producer_id, "refused a batch of a forgotten producer");
                }
                env.metrics.forgotten_producer_batches.inc();
                Err(ProduceError::ProducerForgotten)
            }
            (SequenceVerdict::FencedEpoch { .. }, _) => Err(ProduceError::InvalidProducerEpoch),
            (SequenceVerdict::TransactionOpen, _) => Err(ProduceError::InvalidTxnState),
        }
    }

    /// Reports a producer's first batch that may be a retry. To refuse it would close the partition
    /// to every new producer (S-3).
    fn report_unverified(&mut self, env: &Env, header: &BatchHeader) {
        env.metrics.unverified_batches.inc();
        self.produces.unverified += 1;
        if self.produces.unverified.is_power_of_two() {
            tracing::warn!(topic = %self.handle.topic, partition = %self.id.partition,
                producer_id = header.producer_id, count = self.produces.unverified,
                "accepted a first batch that may be a retry: the producers of deleted records are lost");
        }
    }

    fn append_group(&mut self, env: &Env, now: Now, group: &mut WriteGroup) {
        let WriteGroup {
            batches,
            tickets,
            markers,
            ..
        } = std::mem::take(group);
        if batches.is_empty() {
            return;
        }
        let epoch = self.leader_epoch();
        let Some(log) = self.log.get_mut() else {
            for (ticket, _) in tickets {
                ticket.complete(Err(ProduceError::Storage));
            }
            return;
        };

        let outcome = log.append_many_as_leader(batches, epoch, now.wall);
        if let Ok(appended) = &outcome {
            for (at, id) in markers {
                let last = LastMarker {
                    id,
                    offset: appended[at].base_offset,
                    received_at: now.at,
                };
                self.transactions
                    .markers
                    .insert(tickets[at].1.producer_id, last);
            }
        }
        self.on_appended(env, now, tickets, outcome);
    }

    pub(super) fn on_appended(
        &mut self,
        env: &Env,
        now: Now,
        tickets: Vec<(Ticket, BatchHeader)>,
        outcome: Result<Vec<Appended>, AppendError>,
    ) {
        let appended = match outcome {
            Ok(appended) => appended,
            Err(error) => {
                let failure = produce_error(&error);
                env.metrics.failed_produce_requests.add_len(tickets.len());
                self.handle
                    .topic_metrics
                    .failed_produces
                    .add_len(tickets.len());
                for (ticket, header) in tickets {
                    if let Some(batch) = BatchSequence::new(&header) {
                        self.record_rejected(now, batch);
                    }
                    ticket.complete(Err(failure.clone()));
                }
                return self.on_append_failed(env, &error);
            }
        };
        // Missed markers have no tickets.
        assert!(
            tickets.is_empty() || tickets.len() == appended.len(),
            "{}: {} requests would get the offsets of {} batches",
            self.id,
            tickets.len(),
            appended.len()
        );
        self.count_appended(env, &tickets, &appended);
        self.push_appended(env, &appended);
        let log_start_offset = self.first_offset();
        let leader_epoch = self.leader_epoch();
        for ((ticket, _), appended) in tickets.into_iter().zip(&appended) {
            let produced = Produced {
                base_offset: appended.base_offset,
                leader_epoch,
                log_append_time: appended.log_append_time,
                log_start_offset,
            };
            self.appended(ticket, produced, appended.last_offset.next());
        }
        self.track_unflushed(env, now);
        self.on_log_changed(env, now);
    }

    fn count_appended(&self, env: &Env, tickets: &[(Ticket, BatchHeader)], appended: &[Appended]) {
        let records = tickets
            .iter()
            .map(|(_, header)| header.record_count.unsigned_abs());
        let bytes = appended.iter().map(|batch| batch.bytes.len()).sum();
        self.disk.space.on_appended(bytes);
        self.count_written(env, records.map(u64::from).sum(), appended.len(), bytes);
    }

    fn appended(&mut self, ticket: Ticket, produced: Produced, end_offset: Offset) {
        match ticket.acks {
            Acks::None | Acks::Leader => self.produces.ready.push((ticket, produced)),
            Acks::All if active(Mutant::AckBeforeReplication) => {
                self.produces.ready.push((ticket, produced));
            }
            Acks::All if end_offset <= self.replica.high_watermark() => {
                self.produces.ready.push((ticket, produced));
            }
            Acks::All => {
                let waiting = WaitingProduce {
                    end_offset,
                    produced,
                    ticket,
                };
                // Keep the queue sorted: a duplicate batch waits for its original offset, which may
                // be lower than others.
                let at = self
                    .produces
                    .waiting
                    .partition_point(|other| other.end_offset <= end_offset);
                self.produces.waiting.insert(at, waiting);
            }
        }
    }

    /// Acknowledges every batch that the high watermark has passed (P-1).
    pub(super) fn complete_committed(&mut self) {
        self.produces.complete_ready();
        if self.produces.is_idle() {
            return;
        }
        let high_watermark = self.replica.high_watermark();
        let Some(leader) = self.replica.leader() else {
            return;
        };
        let has_min_isr = leader.has_min_isr();
        let waiting = &mut self.produces.waiting;
        let committed = waiting.partition_point(|waiting| waiting.end_offset <= high_watermark);
        for waiting in waiting.drain(..committed) {
            let result = if has_min_isr {
                Ok(waiting.produced)
            } else {
                Err(ProduceError::NotEnoughReplicasAfterAppend)
            };
            waiting.ticket.complete(result);
        }
    }

    pub(super) fn leader_epoch(&self) -> LeaderEpoch {
        self.replica.leader_epoch().unwrap_or_default()
    }

    /// Counts what a leader has appended, for a producer or a mirror.
    pub(super) fn count_written(&self, env: &Env, records: u64, batches: usize, bytes: usize) {
        env.metrics.messages_in.add(records);
        env.metrics.batches_in.add_len(batches);
        env.metrics.bytes_in.add_len(bytes);
        let topic = &self.handle.topic_metrics;
        topic.messages_in.add(records);
        topic.batches_in.add_len(batches);
        topic.bytes_in.add_len(bytes);
    }
}

/// Returns whether `next` directly follows the same producer's data batch `last`, so that it needs
/// no check against the log.
fn continues(last: &BatchHeader, next: &BatchHeader) -> bool {
    last.base_sequence >= 0
        && last.producer_epoch == next.producer_epoch
        && next_sequence(last.last_sequence()) == next.base_sequence
        && last.attributes.is_transactional() == next.attributes.is_transactional()
}

fn produce_error(error: &AppendError) -> ProduceError {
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

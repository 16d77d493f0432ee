//! The producers and the brokers of a generated run: attempts, retries, and what the logs store.

use ottla_client::{BrokerId, ErrorCode};
use rand::RngExt;

use super::{Flaw, Input, Obstacle, PARTITIONS, Producer, World};
use crate::{
    diagnosis::log::State,
    history::{Attempt, BatchId, Outcome, RecordId},
};

/// One record that the application has handed to its producer.
#[derive(Clone, Copy, Debug)]
pub(in crate::judge::tests) struct Output {
    pub input: Input,
    pub process: usize,
    /// Counts the records in the order in which they were first sent. A retry keeps the number.
    pub serial: u64,
}

#[derive(Clone, Debug)]
pub(in crate::judge::tests) struct Batch {
    pub id: BatchId,
    pub outputs: Vec<Output>,
    pub state: State,
}

/// What becomes of one attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Stored,
    StoredWithoutResponse,
    Dropped,
    Rejected,
    /// The broker recognizes the retry of its last batch.
    Deduplicated,
    AcknowledgedAndLost,
}

impl World {
    /// Sends an output for each input.
    pub(super) fn write(&mut self, process: usize, inputs: &[Input]) {
        let own = &self.processes[&process];
        if own.is_zombie && self.plan.producer == Producer::Transactional {
            return;
        }
        let is_scattered = self.plan.hides(Obstacle::ScatteredKeys);
        for partition in 0..PARTITIONS {
            let inputs = Vec::from_iter(inputs.iter().copied().filter(|input| {
                let choice = if is_scattered { input.id } else { input.key };
                choice % PARTITIONS as u64 == partition as u64
            }));
            if !inputs.is_empty() {
                self.send(process, partition, &inputs);
            }
        }
    }

    fn send(&mut self, process: usize, partition: usize, inputs: &[Input]) {
        if inputs.len() > 1 && self.breaks(Flaw::OvertakeRetry) {
            let first = self.batch(process, partition, &inputs[..1]);
            let second = self.batch(process, partition, &inputs[1..]);
            self.attempt(partition, &first, Fate::Dropped);
            self.attempt(partition, &second, Fate::Stored);
            return self.attempt(partition, &first, Fate::Stored);
        }
        let mut batch = self.batch(process, partition, inputs);
        let is_idempotent = self.plan.producer != Producer::Plain;
        let fates: &[Fate] = if self.breaks(Flaw::LoseBatch) {
            &[Fate::AcknowledgedAndLost]
        } else if self.breaks(Flaw::StoreRetryTwice) {
            &[Fate::StoredWithoutResponse, Fate::Stored]
        } else if self.breaks(Flaw::RetryInNewEpoch) {
            self.attempt(partition, &batch, Fate::StoredWithoutResponse);
            self.process(process).epoch += 1;
            batch.id = self.batch_id(process, partition, &batch.outputs);
            &[Fate::Stored]
        } else {
            match self.random.random_range(0..10) {
                0 => &[Fate::Dropped, Fate::Stored],
                1 if is_idempotent => &[Fate::StoredWithoutResponse, Fate::Deduplicated],
                2 if self.plan.has_rejections => &[Fate::Rejected],
                _ => &[Fate::Stored],
            }
        };
        for fate in fates {
            self.attempt(partition, &batch, *fate);
        }
    }

    fn batch(&mut self, process: usize, partition: usize, inputs: &[Input]) -> Batch {
        let outputs = Vec::from_iter(inputs.iter().map(|input| {
            self.serials += 1;
            Output {
                input: *input,
                process,
                serial: self.serials,
            }
        }));
        Batch {
            id: self.batch_id(process, partition, &outputs),
            outputs,
            state: match self.plan.producer {
                Producer::Transactional => State::Open,
                Producer::Plain | Producer::Idempotent => State::Committed,
            },
        }
    }

    fn batch_id(&mut self, process: usize, partition: usize, outputs: &[Output]) -> BatchId {
        if self.plan.producer == Producer::Plain {
            return BatchId::from_records(&self.record_ids(outputs));
        }
        let own = self.process(process);
        let sequence = own.sequences[partition];
        own.sequences[partition] += i32::try_from(outputs.len()).unwrap();
        BatchId::Idempotent {
            producer_id: i64::try_from(process).unwrap(),
            epoch: own.epoch,
            sequence,
        }
    }

    fn record_ids(&self, outputs: &[Output]) -> Vec<RecordId> {
        let has_timestamps = !self.plan.hides(Obstacle::EqualRecords);
        let id = |output: &Output| RecordId {
            content: output.input.id << 32 | output.input.key,
            timestamp: output.serial.cast_signed() * i64::from(has_timestamps),
        };
        outputs.iter().map(id).collect()
    }

    fn attempt(&mut self, partition: usize, batch: &Batch, fate: Fate) {
        let process = batch.outputs[0].process;
        let count = batch.outputs.len() as u64;
        let batches = self.logs[partition].iter();
        let end: usize = batches.map(|batch| batch.outputs.len()).sum();
        let end = i64::try_from(end).unwrap();
        if matches!(fate, Fate::Stored | Fate::StoredWithoutResponse) {
            self.logs[partition].push(batch.clone());
        }
        let outcome = match fate {
            Fate::Stored | Fate::AcknowledgedAndLost => Outcome::Acknowledged(Some(end)),
            Fate::Deduplicated => Outcome::Acknowledged(Some(end - count.cast_signed())),
            Fate::StoredWithoutResponse | Fate::Dropped => Outcome::Unanswered,
            Fate::Rejected => Outcome::Failed(ErrorCode::InvalidRecord.code()),
        };
        let attempt = Attempt {
            client: process,
            connection: self.processes[&process].connection,
            node: BrokerId(1),
            acks: -1,
            id: batch.id,
            is_transactional: batch.state == State::Open,
            count,
            timestamp: 0,
            created_ms: 0,
            last_created_ms: 0,
            sent_ms: self.tick(),
            ended_ms: self.tick(),
            outcome,
            records: self.record_ids(&batch.outputs),
        };
        self.traffic("out", partition).attempts.push(attempt);
        match outcome {
            Outcome::Acknowledged(_) => self.acknowledged.push((partition, batch.clone())),
            Outcome::Unanswered => {
                let serials = batch.outputs.iter().map(|output| output.serial);
                self.retried.extend(serials);
            }
            Outcome::Failed(_) => {
                self.has_rejected_write = true;
                self.process(process).must_rewind = true;
            }
        }
        if outcome == Outcome::Unanswered || self.plan.hides(Obstacle::Reconnections) {
            self.process(process).connection = self.tick();
        }
    }

    /// Commits or aborts the open transaction of a process, if it has one.
    pub(super) fn end_transaction(&mut self, process: usize, state: State) {
        let is_own =
            |batch: &Batch| batch.state == State::Open && batch.outputs[0].process == process;
        if state == State::Aborted
            && self.logs.iter().flatten().any(is_own)
            && self.breaks(Flaw::LeaveTransactionHanging)
        {
            // The batches now belong to no process, so nothing ends them.
            for batch in self.logs.iter_mut().flatten().filter(|batch| is_own(batch)) {
                batch.outputs[0].process = usize::MAX;
            }
        }
        for batch in self.logs.iter_mut().flatten().filter(|batch| is_own(batch)) {
            batch.state = state;
        }
    }
}

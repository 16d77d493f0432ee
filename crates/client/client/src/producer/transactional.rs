//! The transactional producer (KIP-98), for transaction protocol versions 1 and 2 (KIP-890).
//!
//! # Invariants
//! * EndTxn is sent only when no batch is queued or in flight.
//! * A transaction commits only if every record and offset in it was acknowledged.
//! * After a commit or abort has been requested, only the same request can be retried.
//! * Every abort bumps the producer epoch, which fences delayed writes and resets the sequences.

mod error;
mod requests;

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::time::Instant;

use ottla_wire::ErrorCode;

pub use error::{TransactionCause, TransactionError};
pub use requests::TransactionVersion;

use self::requests::Session;
use super::{
    Delivery, DeliveryError, Producer, ProducerConfig, ProducerRecord, batch::Transaction,
    config::ConfigError,
};
use crate::{
    group::{GroupError, GroupOffsets},
    metadata::TopicPartition,
};

const MARKERS_WAIT_MAX: Duration = Duration::from_secs(5);

/// Settings of a [`TransactionalProducer`].
#[derive(Clone, Debug)]
pub struct TransactionConfig {
    /// `transactional.id`, which identifies the producer across restarts.
    pub transactional_id: String,
    /// `transaction.timeout.ms`: the coordinator aborts a transaction that stays open longer.
    pub timeout: Duration,
    /// The highest protocol version to use. The cluster's `transaction.version` may lower it.
    pub version_max: TransactionVersion,
}

impl TransactionConfig {
    /// Creates the default configuration, with a timeout of 60 s.
    pub fn new(transactional_id: impl Into<String>) -> TransactionConfig {
        TransactionConfig {
            transactional_id: transactional_id.into(),
            timeout: Duration::from_secs(60),
            version_max: TransactionVersion::V2,
        }
    }
}

/// A producer that writes records and consumer offsets atomically.
///
/// Each [`TransactionError`] variant names the way to recover. Coordinator requests are retried for
/// [`ProducerConfig::block_max`]. If a `send` or `send_offsets` future is dropped, the transaction
/// must be aborted. If a `commit` or `abort` future is dropped, the call must be repeated.
pub struct TransactionalProducer {
    producer: Producer,
    session: Session,
    state: State,
    /// State shared with the batches of the current or most recent transaction.
    transaction: Arc<Transaction>,
    /// Partitions added to the current transaction with AddPartitionsToTxn (version 1 only).
    added: BTreeSet<TopicPartition>,
    /// Whether the coordinator may know of the current transaction.
    needs_end_txn: bool,
    /// Whether a version 1 abort has yet to bump the producer epoch.
    needs_epoch_bump: bool,
}

enum State {
    Ready,
    Open,
    MustAbort,
    Committing,
    Fatal(TransactionCause),
}

impl TransactionalProducer {
    /// Creates a producer, fences earlier producers with the same transactional id, and waits until
    /// their last transaction has ended.
    ///
    /// # Errors
    /// The configuration is invalid, or the coordinator rejected the request or did not respond.
    pub async fn init(
        config: ProducerConfig,
        transactions: &TransactionConfig,
    ) -> Result<TransactionalProducer, TransactionError> {
        if !config.idempotent {
            return Err(ConfigError("transactions require idempotence and acks=all").into());
        }
        if transactions.transactional_id.is_empty() {
            return Err(ConfigError("the transactional id is empty").into());
        }
        let deadline = Instant::now() + config.block_max;
        let producer = Producer::start(config, true)?;
        let session = Session::open(&producer.handle.cluster, transactions, deadline).await;
        let session = session.map_err(TransactionError::from_coordinator)?;
        Ok(TransactionalProducer {
            transaction: new_transaction(&session),
            producer,
            session,
            state: State::Ready,
            added: BTreeSet::new(),
            needs_end_txn: false,
            needs_epoch_bump: false,
        })
    }

    /// Starts a transaction. Its timeout runs from the first record or offset.
    ///
    /// # Errors
    /// The previous transaction has not ended, or the producer has failed permanently.
    pub fn begin(&mut self) -> Result<(), TransactionError> {
        if !matches!(self.state, State::Ready) {
            return Err(self.state_error());
        }
        self.transaction = new_transaction(&self.session);
        let mut accumulator = self.producer.handle.shared.accumulator.lock();
        accumulator.transaction = Some(Arc::clone(&self.transaction));
        self.added.clear();
        self.state = State::Open;
        Ok(())
    }

    /// Queues a record in the open transaction. The [`Delivery`] may be dropped, because
    /// [`commit`](Self::commit) fails if any record fails.
    ///
    /// # Errors
    /// No transaction is open, this record could not be queued, or an earlier record has failed.
    pub async fn send(&mut self, record: ProducerRecord) -> Result<Delivery, TransactionError> {
        let mut queued = None;
        self.send_all(&[record], |delivery| queued = Some(delivery))
            .await?;
        Ok(queued.expect("the record was queued"))
    }

    /// Queues records in the open transaction, like [`Producer::send_all`].
    ///
    /// # Errors
    /// As for [`send`](Self::send).
    pub async fn send_all(
        &mut self,
        records: &[ProducerRecord],
        mut on_queued: impl FnMut(Delivery),
    ) -> Result<(), TransactionError> {
        self.check_open()?;
        self.state = State::MustAbort;
        match self.session.version {
            TransactionVersion::V1 => {
                for record in records {
                    let number = self.add_partition_of(record).await?;
                    let located = [record.clone().partition(number)];
                    self.producer.send_all(&located, &mut on_queued).await?;
                }
            }
            TransactionVersion::V2 => {
                self.needs_end_txn |= !records.is_empty();
                self.producer.send_all(records, on_queued).await?;
            }
        }
        self.state = State::Open;
        Ok(())
    }

    /// Chooses a record's partition, and adds it to the transaction with AddPartitionsToTxn.
    async fn add_partition_of(&mut self, record: &ProducerRecord) -> Result<i32, TransactionError> {
        let deadline = self.deadline();
        let partition = self.producer.handle.locate(record, deadline).await?;
        let number = partition.partition;
        if !self.added.contains(&partition) {
            self.needs_end_txn = true;
            let added = self.session.add_partition(&partition, deadline).await;
            added.map_err(|error| self.fail(TransactionError::from_write(error)))?;
            self.added.insert(partition);
        }
        Ok(number)
    }

    /// Adds a consumer's offsets, from [`Consumer::group_offsets`](crate::Consumer::group_offsets),
    /// to the open transaction. After an abort, the consumer must seek to its committed offsets.
    ///
    /// # Errors
    /// No transaction is open, the group has rebalanced (KIP-447), or the request failed.
    pub async fn send_offsets(&mut self, offsets: &GroupOffsets) -> Result<(), TransactionError> {
        self.check_open()?;
        if offsets.offsets.is_empty() {
            return Ok(());
        }
        self.state = State::MustAbort;
        self.needs_end_txn = true;
        let sent = self.session.send_offsets(offsets, self.deadline()).await;
        sent.map_err(|error| self.fail(TransactionError::from_write(error)))?;
        self.state = State::Open;
        Ok(())
    }

    /// Sends all queued records, and waits until each is acknowledged or has failed.
    pub async fn flush(&self) {
        self.producer.flush().await;
    }

    /// Flushes and commits the open transaction.
    ///
    /// # Errors
    /// The transaction did not commit if the error is abortable. Its outcome is unknown after a
    /// timeout, and after a fatal error, which may be the response to a retry.
    pub async fn commit(&mut self) -> Result<(), TransactionError> {
        if !matches!(self.state, State::Committing) {
            self.check_open()?;
            self.producer.flush().await;
            self.check_open()?;
            self.state = State::Committing;
        }
        if self.needs_end_txn {
            let ended = self.session.end(true, self.deadline()).await;
            ended.map_err(|error| self.fail(TransactionError::from_coordinator(error)))?;
            self.needs_end_txn = false;
        }
        self.state = State::Ready;
        Ok(())
    }

    /// Waits for a few seconds at most, until `read_committed` consumers can see the outcome of the
    /// last transaction. The coordinator confirms a commit before it has written the markers.
    pub async fn wait_for_markers(&self) {
        if let Err(error) = self
            .session
            .wait_for_markers(Instant::now() + MARKERS_WAIT_MAX)
            .await
        {
            tracing::debug!(%error, "the transaction's markers may not be written yet");
        }
    }

    /// Discards the unsent records and aborts the transaction.
    ///
    /// # Errors
    /// No transaction is open, a commit is in progress, or the request failed.
    pub async fn abort(&mut self) -> Result<(), TransactionError> {
        if !matches!(self.state, State::Open | State::MustAbort) {
            return Err(self.state_error());
        }
        self.state = State::MustAbort;
        self.transaction
            .failure
            .get_or_init(|| DeliveryError::TransactionAborted);
        let accumulator = &self.producer.handle.shared.accumulator;
        accumulator
            .lock()
            .fail_all(|_| DeliveryError::TransactionAborted);
        self.producer.flush().await;
        let aborted = self.request_abort(self.deadline()).await;
        aborted.map_err(|error| self.fail(TransactionError::from_coordinator(error)))?;
        self.state = State::Ready;
        Ok(())
    }

    /// Shuts down. An open transaction stays open until it times out or its id is reused.
    pub async fn close(self) {
        self.producer.close(Duration::ZERO).await;
    }

    async fn request_abort(&mut self, deadline: Instant) -> Result<(), GroupError> {
        if self.needs_end_txn {
            let is_v1 = self.session.version == TransactionVersion::V1;
            match self.session.end(false, deadline).await {
                // The coordinator has nothing to abort, because the AddPartitionsToTxn or
                // AddOffsetsToTxn request that would have opened the transaction failed.
                Err(GroupError::Rejected(ErrorCode::InvalidTxnState)) if is_v1 => {}
                ended => ended?,
            }
            self.needs_end_txn = false;
            self.needs_epoch_bump = is_v1;
        }
        if self.needs_epoch_bump {
            self.session.bump_epoch(deadline).await?;
            self.needs_epoch_bump = false;
        }
        Ok(())
    }

    /// Checks that a transaction is open and that none of its records has failed.
    fn check_open(&mut self) -> Result<(), TransactionError> {
        if !matches!(self.state, State::Open) {
            return Err(self.state_error());
        }
        match self.transaction.failure.get().cloned() {
            Some(error) => Err(self.fail(TransactionError::from_write(error))),
            None => Ok(()),
        }
    }

    /// Enters the state that `error` implies, and returns the error.
    fn fail(&mut self, error: TransactionError) -> TransactionError {
        match &error {
            TransactionError::Abortable(_) => self.state = State::MustAbort,
            TransactionError::Fatal(cause) => self.state = State::Fatal(cause.clone()),
            TransactionError::TimedOut(_) | TransactionError::InvalidUse(_) => {}
        }
        error
    }

    /// Returns the error for a call that the current state does not allow.
    fn state_error(&self) -> TransactionError {
        match &self.state {
            State::Ready => TransactionError::InvalidUse("no transaction is open"),
            State::Open => TransactionError::InvalidUse("a transaction is already open"),
            State::Committing => TransactionError::InvalidUse("the commit must be retried first"),
            State::MustAbort => TransactionError::Abortable(TransactionCause::EarlierCall),
            State::Fatal(cause) => TransactionError::Fatal(cause.clone()),
        }
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.producer.handle.shared.config.block_max
    }
}

fn new_transaction(session: &Session) -> Arc<Transaction> {
    Arc::new(Transaction {
        id: session.id.0.clone(),
        identity: session.identity,
        produce_version_max: session.version.api_version_max(requests::PRODUCE_V1_MAX),
        failure: OnceLock::new(),
    })
}

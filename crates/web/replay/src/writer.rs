//! Writes records and a place in one transaction.

use ottla_client::{
    Admin, AdminError, CommittedOffset, ErrorCode, GroupOffsets, ProducerConfig, ProducerRecord,
    SendError, TopicPartition, TransactionCause, TransactionConfig, TransactionError,
    TransactionalProducer,
};

use crate::place::{Offsets, Place};

/// The size at which a caller should commit. A transaction blocks the target's `read_committed`
/// consumers, and must end within a minute even under a quota.
pub const TRANSACTION_BYTES_MAX: usize = 4 << 20;

/// The only writer of a place. Call [`Writer::close`] after the last commit or the first error.
pub struct Writer {
    producer: TransactionalProducer,
    place: Place,
    has_transaction: bool,
}

/// The copy of a record, with the position of its original.
#[derive(Debug)]
#[expect(missing_docs, reason = "the names describe the fields")]
pub struct SourcedRecord {
    pub source: TopicPartition,
    pub offset: i64,
    pub record: ProducerRecord,
}

/// Why a writer cannot go on. Its place tells the next run what was written.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The place cannot be read or deleted.
    #[error(transparent)]
    Place(#[from] AdminError),
    /// The transaction failed, or its outcome is unknown.
    #[error(transparent)]
    Transaction(#[from] TransactionError),
}

impl Writer {
    /// Stops any other writer of `place`, ends its transaction, and returns the place's offsets.
    ///
    /// # Errors
    /// A coordinator refused, or did not respond.
    pub async fn open(
        mut config: ProducerConfig,
        admin: &Admin,
        place: &Place,
    ) -> Result<(Writer, Offsets), WriteError> {
        // Lift the client's size limit, so that the topic's `max.message.bytes` decides which
        // records are too large.
        config.request_bytes_max = config.buffer_bytes;
        config.create_missing_topics = false;
        let transactions = TransactionConfig::new(place.as_str());
        let writer = Writer {
            producer: TransactionalProducer::init(config, &transactions).await?,
            place: place.clone(),
            has_transaction: false,
        };
        Ok((writer, place.read(admin).await?))
    }

    /// Sends `copies`, which must be in the order of their offsets, and moves the place to `end`.
    ///
    /// `on_result` gets each copy once it is committed, or the reason why its target rejects it. If
    /// it then returns an error, everything before that copy is committed, and nothing after it.
    ///
    /// # Errors
    /// `on_result` has returned an error, or a transaction has failed for another reason.
    pub async fn replay<E: From<WriteError>>(
        &mut self,
        mut copies: &[SourcedRecord],
        end: Offsets,
        mut on_result: impl FnMut(&SourcedRecord, Result<(), &TransactionCause>) -> Result<(), E>,
    ) -> Result<(), E> {
        // A rejection fails a whole transaction. To find its record, start again with one copy, and
        // double the count after each success. `read_uncommitted` consumers see the records of
        // each aborted attempt.
        let mut count = copies.len();
        loop {
            let (next, rest) = copies.split_at(count.min(copies.len()));
            let passed = next
                .iter()
                .map(|copy| (copy.source.clone(), CommittedOffset::new(copy.offset + 1)));
            let offsets = if rest.is_empty() {
                end.clone()
            } else {
                passed.collect()
            };
            let records = Vec::from_iter(next.iter().map(|copy| copy.record.clone()));
            let written = async {
                self.send(&records).await?;
                self.commit(offsets).await
            };
            match written.await {
                Ok(()) => {
                    next.iter().try_for_each(|copy| on_result(copy, Ok(())))?;
                    if rest.is_empty() {
                        return Ok(());
                    }
                    copies = rest;
                    count *= 2;
                }
                Err(WriteError::Transaction(TransactionError::Abortable(cause)))
                    if is_about_a_record(&cause) =>
                {
                    self.producer.abort().await.map_err(WriteError::from)?;
                    self.has_transaction = false;
                    if let [copy] = next {
                        on_result(copy, Err(&cause))?;
                        copies = rest;
                    }
                    count = 1;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Writes `records` in the next transaction, and waits for their acknowledgements.
    ///
    /// # Errors
    /// The transaction cannot commit.
    pub async fn send(&mut self, records: &[ProducerRecord]) -> Result<(), WriteError> {
        self.begin()?;
        self.producer.send_all(records, drop).await?;
        self.producer.flush().await;
        Ok(())
    }

    /// Commits the records that were sent, and moves the place to `offsets`.
    ///
    /// # Errors
    /// The transaction did not commit, or its outcome is unknown.
    pub async fn commit(&mut self, offsets: Offsets) -> Result<(), WriteError> {
        self.begin()?;
        let offsets = GroupOffsets::without_member(self.place.as_str(), offsets);
        self.producer.send_offsets(&offsets).await?;
        self.producer.commit().await?;
        self.has_transaction = false;
        Ok(())
    }

    /// Deletes the place, so that the next run starts at the beginning.
    ///
    /// # Errors
    /// The group's coordinator refused, or did not respond.
    pub async fn reset(&mut self, admin: &Admin) -> Result<(), WriteError> {
        match admin.delete_group(self.place.as_str()).await {
            Err(AdminError::Rejected(error)) if error.code == ErrorCode::GroupIdNotFound => Ok(()),
            deleted => Ok(deleted?),
        }
    }

    /// Aborts an open transaction, or waits until the last one can be read, and disconnects.
    pub async fn close(mut self) {
        if self.has_transaction {
            // If this fails, the next run or the coordinator's timeout ends the transaction.
            let _ = self.producer.abort().await;
        } else {
            self.producer.wait_for_markers().await;
        }
        self.producer.close().await;
    }

    fn begin(&mut self) -> Result<(), TransactionError> {
        if !self.has_transaction {
            self.producer.begin()?;
            self.has_transaction = true;
        }
        Ok(())
    }
}

/// Returns whether a record's own size or content has caused a failure.
fn is_about_a_record(cause: &TransactionCause) -> bool {
    matches!(cause, TransactionCause::Send(SendError::TooLarge { .. }))
        || matches!(
            cause.code(),
            Some(
                ErrorCode::MessageTooLarge
                    | ErrorCode::RecordListTooLarge
                    | ErrorCode::InvalidRecord
                    | ErrorCode::InvalidTimestamp
            )
        )
}

//! Writes records and a place in one transaction.

use std::time::Duration;

use ottla_client::{
    Admin, AdminError, ErrorCode, GroupOffsets, ProducerConfig, ProducerRecord, TransactionConfig,
    TransactionError, TransactionalProducer,
};

use crate::place::{Offsets, Place};

/// The size at which a caller should commit. A transaction blocks the target's `read_committed`
/// consumers, and must end within a minute even under a quota.
pub const TRANSACTION_BYTES_MAX: usize = 4 << 20;
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

/// The only writer of a place. Call [`Writer::close`] after the last commit or the first error.
pub struct Writer {
    producer: TransactionalProducer,
    place: Place,
    has_transaction: bool,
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

    /// Writes `records` in the next transaction, and waits for their acknowledgements.
    ///
    /// # Errors
    /// The transaction cannot commit.
    pub async fn send(&mut self, records: Vec<ProducerRecord>) -> Result<(), WriteError> {
        self.begin()?;
        for record in records {
            drop(self.producer.send(record).await?);
        }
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
            let _ = tokio::time::timeout(ABORT_TIMEOUT, self.producer.abort()).await;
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

//! Why a benchmark fails.

use std::{io, sync::Arc};

use ottla_client::{ConfigError, ConsumerError, SendError, TransactionError};

/// An error that prevents a benchmark from producing a report.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// The client configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The producer rejected a record.
    #[error("produce: {0}")]
    Send(#[from] SendError),
    /// A transactional producer could not continue.
    #[error(transparent)]
    Transaction(#[from] TransactionError),
    /// Prefilling the topic for a consume benchmark failed.
    #[error("prefill the topic: {0}")]
    Fill(String),
    /// A consumer failed.
    #[error("consume: {0}")]
    Read(#[from] ConsumerError),
    /// The topic has no records to consume.
    #[error("topic {0} has no records")]
    Empty(Arc<str>),
    /// The run ended during the warm-up, so nothing was measured.
    #[error("the run ended during the warm-up")]
    NothingMeasured,
    /// The timer thread could not be started.
    #[error("start a thread: {0}")]
    Thread(#[from] io::Error),
}

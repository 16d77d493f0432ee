//! Why a benchmark fails.

use std::{io, sync::Arc};

use ottla_client::{ConfigError, ConsumerError, ReplayError, SendError, TransactionError};

/// Why a benchmark run produced no report.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("produce: {0}")]
    Send(#[from] SendError),
    #[error(transparent)]
    Transaction(#[from] TransactionError),
    #[error("replay: {0}")]
    Replay(#[from] ReplayError),
    /// Prefilling the topic for a consume benchmark failed.
    #[error("prefill the topic: {0}")]
    Fill(String),
    #[error("consume: {0}")]
    Read(#[from] ConsumerError),
    #[error("topic {0} has no records")]
    Empty(Arc<str>),
    /// The run ended during the warm-up, so nothing was measured.
    #[error("the run ended during the warm-up")]
    NothingMeasured,
    #[error("start a thread: {0}")]
    Thread(#[from] io::Error),
}

//! Finding and aborting hanging transactions (KIP-664).

pub(crate) mod describe_producers;
pub(crate) mod describe_transactions;
pub(crate) mod list_transactions;
pub(crate) mod write_txn_markers;

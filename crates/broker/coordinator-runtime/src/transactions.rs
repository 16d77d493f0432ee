//! The transaction coordinator as an instance of the runtime, on the topic `__transaction_state`,
//! and the calls between coordinators and partition leaders.

mod append;
mod calls;
mod config;
mod handle;
mod machine;
mod messages;
mod service;

pub use self::{
    append::{marker_entry, marker_result, missed_markers_command},
    calls::DescribeTransaction,
    config::{TRANSACTIONS_TOPIC, TransactionsConfig},
    handle::TransactionsHandle,
    machine::TransactionMetrics,
    service::Transactions,
};
pub use ottla_coordinator::transaction::{
    AddPartitions, EndTxn, InitProducer, Producer, TxnCoordinator, TxnError, TxnMetadata, TxnRules,
    TxnState,
};

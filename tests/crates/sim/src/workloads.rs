//! The clients of a run. Each reports every request and response to its model, which checks them.

mod bucket_reader;
pub(crate) mod clients;
mod groups;
mod topics;
mod transactions;

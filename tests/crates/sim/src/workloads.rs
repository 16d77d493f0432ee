//! The clients of a run. Each tells its model of every request and response.

mod bucket_reader;
pub(crate) mod clients;
mod groups;
mod topics;
mod transactions;

//! Measures the throughput and latency of a Kafka cluster from the client side.
//!
//! Takes a [`Plan`] and produces a [`Report`]. Argument parsing and terminal output are in
//! `ottla-cli`.
//!
//! # Invariants
//! * At a fixed rate, latency is measured from a record's scheduled send time, which avoids
//!   coordinated omission.
//! * Every record scheduled in the measurement window counts, even if it completes later or is
//!   never sent.
//! * The benchmark adds no per-record allocation to those of the client library.
//!
//! Start with [`Bench::prepare`].

mod alarm;
mod bench;
mod committer;
mod error;
mod latencies;
mod measurements;
mod pace;
mod payload;
mod plan;
mod plot;
mod reader;
mod receiver;
mod replay;
mod report;
mod run;
mod writer;

pub use bench::{Bench, Running};
pub use error::BenchError;
pub use plan::{Plan, Workload};
pub use plot::plot;
pub use report::{Percentile, Report, ThroughputSample, TransactionReport};
pub use run::Run;

//! Cluster statistics as plain data: a broker's counters, throughput, topic sizes and consumer lag.
//!
//! `ottla-monitor` implements [`ClusterStats`]. This crate lets the console read the statistics
//! without depending on the broker. Brokers exchange them as the messages of `proto/monitor.proto`.

use ottla_workspace_hack as _;

mod counters;
mod diagnosis;
mod lag;
mod source;
mod traffic;

pub use counters::{BrokerMetrics, Counter, CounterValues, TopicCounters, TopicMetrics};
pub use diagnosis::{Diagnosis, RecordLocation};
pub use lag::{GroupLag, Lag, LagSample, PartitionLag};
pub use source::{ClusterStats, Gathered};
pub use traffic::{Rates, THROUGHPUT_INTERVAL_MS, ThroughputSample, TopicStats};

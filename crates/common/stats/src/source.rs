//! The interface for reading the statistics of a whole cluster.

use std::collections::BTreeMap;

use crate::{
    lag::GroupLag,
    traffic::{ThroughputSample, TopicStats},
};

/// Statistics collected from all brokers, which are partial if some did not respond.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gathered<T> {
    /// The data of the brokers that responded.
    pub value: T,
    /// The ids of the unfenced brokers that did not respond. Their share of `value` is missing.
    pub unreachable: Vec<i32>,
}

/// Statistics gathered from all brokers. Every call returns within about two seconds.
///
/// The results are not filtered by ACLs: callers must drop what their user may not describe.
#[async_trait::async_trait]
pub trait ClusterStats: Send + Sync {
    /// Returns the cluster's client traffic of the last 15 minutes, oldest first.
    async fn throughput(&self) -> Gathered<Vec<ThroughputSample>>;

    /// Like [`ClusterStats::throughput`], but for each broker id.
    async fn broker_throughput(&self) -> Gathered<BTreeMap<i32, Vec<ThroughputSample>>>;

    /// Returns the size and traffic of the named topics, or of all topics if `None`.
    async fn topics(&self, names: Option<Vec<String>>) -> Gathered<BTreeMap<String, TopicStats>>;

    /// Returns every group's id and last sample, without `partitions` and `history`. The list is
    /// unsorted, and has a group twice if two brokers report it while its coordinator moves.
    async fn groups(&self) -> Gathered<Vec<(String, GroupLag)>>;

    /// Measures the named groups now, with `partitions` and `history`. Unknown ids are omitted.
    async fn group_details(&self, ids: Vec<String>) -> Gathered<BTreeMap<String, GroupLag>>;
}

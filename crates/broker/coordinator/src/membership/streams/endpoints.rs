//! Which application instance holds which partitions, for routing interactive queries.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
};

use serde::{Deserialize, Serialize};

use crate::{Role, Units};

use super::topology::{Layout, Topology};

/// An instance's `application.server`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
}

/// Partition indexes, grouped by topic name.
pub type TopicPartitions = Vec<(String, Vec<i32>)>;

/// The input partitions of every instance that has an endpoint.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Endpoints {
    /// A non-negative hash of `partitions`, or 0 for none. Unlike a counter, it survives a
    /// failover.
    pub epoch: i32,
    /// The partitions of each endpoint's active tasks, and those of its standby tasks.
    pub partitions: Vec<(Endpoint, [TopicPartitions; 2])>,
}

impl Endpoints {
    pub(super) fn new(
        tasks: BTreeMap<&Endpoint, Units>,
        topology: &Topology,
        layout: &Layout,
    ) -> Endpoints {
        let partitions = Vec::from_iter(tasks.into_iter().map(|(endpoint, units)| {
            let of_role = |role| inputs(&units, role, topology, layout);
            (endpoint.clone(), [Role::Active, Role::Standby].map(of_role))
        }));
        if partitions.is_empty() {
            return Endpoints::default();
        }
        let mut hasher = DefaultHasher::new();
        partitions.hash(&mut hasher);
        let epoch = i32::try_from(hasher.finish() >> 33).expect("31 bits fit");
        Endpoints { epoch, partitions }
    }
}

fn inputs(units: &Units, role: Role, topology: &Topology, layout: &Layout) -> TopicPartitions {
    let mut found = Vec::new();
    for (sub, tasks) in topology.tasks(units, role) {
        for name in sub.inputs() {
            // An input can have fewer partitions than its subtopology has tasks.
            let count = layout.partitions.get(name).copied().unwrap_or(0);
            let partitions = &tasks[..tasks.partition_point(|task| *task < count)];
            if !partitions.is_empty() {
                found.push((name.clone(), partitions.to_vec()));
            }
        }
    }
    found
}

//! Waits for a healthy cluster, and reads the replication settings that decide which faults it
//! promises to survive.

use std::{collections::BTreeMap, time::Duration};

use ottla_client::{Admin, BrokerId, ConfigResource, Health};
use tokio::time::{Instant, sleep};

use crate::{
    cluster::{Cluster, State},
    error::{ChaosError, Context, Result},
    safety::{Facts, TopicFacts},
};

const PAUSE: Duration = Duration::from_millis(200);
const FLUSH: &str = "flush.messages";
const UNCLEAN: &str = "unclean.leader.election.enable";

pub(super) enum Unhealthy {
    /// This node has exited. The text has its exit status and the last errors of its log.
    Exited(BrokerId, String),
    /// What was still wrong when the time was up.
    Problems(String),
}

/// Waits until every node runs and is healthy. The outer error means that a node's state could not
/// be queried.
pub(super) async fn wait(
    cluster: &dyn Cluster,
    admin: &Admin,
    limit: Duration,
) -> Result<std::result::Result<Health, Unhealthy>> {
    let deadline = Instant::now() + limit;
    loop {
        let is_last = Instant::now() >= deadline;
        let health = admin.health().await;
        let mut problems: Vec<String> = health.problems().iter().map(ToString::to_string).collect();
        for node in cluster.nodes() {
            match cluster.state(node.id).await? {
                State::Exited(how) => return Ok(Err(Unhealthy::Exited(node.id, how))),
                State::Absent => continue,
                State::Running | State::Frozen => {}
            }
            let has_joined = (node.address.is_none() || health.brokers.contains_key(&node.id))
                && (!node.is_controller || health.controllers.contains_key(&node.id));
            if !has_joined && problems.is_empty() {
                problems.push(format!("node {} has not joined the cluster", node.id));
            }
        }
        if problems.is_empty() {
            return Ok(Ok(health));
        }
        if is_last {
            return Ok(Err(Unhealthy::Problems(problems.join("; "))));
        }
        sleep(PAUSE).await;
    }
}

/// Reads the quorum size and the topics' durability settings from a cluster that was just found
/// healthy. A config that cannot be read counts as its riskier value.
pub(super) async fn facts(admin: &Admin, health: &Health) -> Result<Facts> {
    let mut copies: BTreeMap<&str, usize> = BTreeMap::new();
    for partition in &health.partitions {
        let least = copies
            .entry(&partition.partition.topic)
            .or_insert(usize::MAX);
        *least = partition.isr.len().min(*least);
    }
    let resource = |name: &str| ConfigResource::Topic(name.to_owned());
    let resources: Vec<_> = copies.keys().copied().map(resource).collect();
    let mut configs = BTreeMap::new();
    for chunk in resources.chunks(1000) {
        let described = admin.describe_configs_of(chunk, Some(&[FLUSH, UNCLEAN]), false);
        configs.extend(described.await.context("read the topics' configs")?);
    }
    let topics = copies.iter().map(|(name, replicas)| {
        let configs = configs
            .get(&resource(name))
            .and_then(|result| result.as_ref().ok());
        let value = |key| configs?.get(key)?.value.as_deref();
        TopicFacts {
            name: format!("topic {name}"),
            replicas: *replicas,
            is_synced: value(FLUSH) == Some("1"),
            allows_unclean_election: value(UNCLEAN) != Some("false"),
        }
    });
    Ok(Facts {
        voters: health.controllers.len(),
        topics: topics.collect(),
    })
}

impl Unhealthy {
    /// Returns the reason not to start a run.
    pub(super) fn at_start(self) -> ChaosError {
        ChaosError(match self {
            Unhealthy::Exited(node, how) => format!("node {node} is not running: {how}"),
            Unhealthy::Problems(problems) => format!("the cluster is not healthy: {problems}"),
        })
    }
}

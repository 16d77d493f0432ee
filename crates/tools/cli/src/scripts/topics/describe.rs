//! `kafka-topics --describe`.

use std::{collections::BTreeMap, sync::Arc};

use ottla_client::{
    AdminError, BrokerId, ConfigEntry, ConfigResource, ErrorCode, PartitionDescription,
    Reassignment, Topic, TopicPartition,
};

use crate::{
    scripts::{
        error::{Error, Result},
        java::say,
        options::Options,
    },
    session::Session,
    topic::describe_partitions,
};

/// The options that select partitions by their health. A partition needs to match only one.
pub(super) const REPORTS: [&str; 4] = [
    "under-replicated-partitions",
    "unavailable-partitions",
    "under-min-isr-partitions",
    "at-min-isr-partitions",
];

struct Partition<'a> {
    number: i32,
    state: &'a PartitionDescription,
    reassignment: Option<&'a Reassignment>,
}

pub(super) async fn run(
    options: &Options,
    session: &Session,
    topics: &BTreeMap<Arc<str>, Topic>,
) -> Result {
    let is_report = REPORTS.iter().any(|name| options.has(name));
    if is_report {
        // Users read empty output as "no unhealthy partitions", so fail if the metadata may be
        // stale.
        session.require_current().await?;
    }
    let (states, has_elr) = describe_partitions(session, topics).await?;
    let resources = Vec::from_iter(
        topics
            .keys()
            .map(|name| ConfigResource::Topic(name.to_string())),
    );
    let mut all_configs = session
        .admin
        .describe_configs_of(&resources, None, false)
        .await?;
    let reassignments = match session.admin.list_reassignments().await {
        Err(AdminError::Rejected(error)) if error.code == ErrorCode::ClusterAuthorizationFailed => {
            BTreeMap::new()
        }
        listed => listed?,
    };
    for ((name, topic), resource) in topics.iter().zip(&resources) {
        let missing = || {
            Error::failed(format!(
                "The broker did not describe the configs of {name}."
            ))
        };
        let configs = all_configs.remove(resource).ok_or_else(missing)??;
        let range = TopicPartition::new(&**name, 0)..=TopicPartition::new(&**name, i32::MAX);
        let partitions = Vec::from_iter(states.range(range).map(|(key, state)| Partition {
            number: key.partition,
            state,
            reassignment: reassignments.get(key),
        }));
        let overrides = overrides(&configs);
        let only_overrides = options.has("topics-with-overrides");
        let is_filtered_out = only_overrides && overrides.is_empty();
        if !is_report && !is_filtered_out {
            let id = topic.id.map(|id| format!("\tTopicId: {id}"));
            say(&format!(
                "Topic: {name}{}\tPartitionCount: {}\tReplicationFactor: {}\tConfigs: {overrides}",
                id.unwrap_or_default(),
                partitions.len(),
                partitions.first().map_or(0, Partition::replication_factor),
            ))?;
        }
        let min_isr = configs
            .get("min.insync.replicas")
            .and_then(|entry| entry.value.as_ref()?.parse().ok());
        for partition in partitions.iter().filter(|_| !only_overrides) {
            if !is_report || partition.is_reported(options, min_isr.unwrap_or(1)) {
                say(&partition.line(name, has_elr))?;
            }
        }
    }
    Ok(())
}

fn overrides(configs: &BTreeMap<String, ConfigEntry>) -> String {
    let set = configs
        .iter()
        .filter(|(_, entry)| entry.source != crate::config::SOURCE_DEFAULT);
    let pairs =
        set.map(|(key, entry)| format!("{key}={}", entry.value.as_deref().unwrap_or("null")));
    Vec::from_iter(pairs).join(",")
}

impl Partition<'_> {
    fn replication_factor(&self) -> usize {
        let adding = self.reassignment.map_or(&[][..], |moving| &moving.adding);
        self.state
            .replicas
            .iter()
            .filter(|id| !adding.contains(id))
            .count()
    }

    fn is_reported(&self, options: &Options, min_isr: usize) -> bool {
        let in_sync = self.state.isr.len();
        let is_offline = self.state.leader.is_none();
        let applies = [
            in_sync < self.replication_factor(),
            is_offline,
            is_offline || in_sync < min_isr,
            in_sync == min_isr,
        ];
        REPORTS
            .iter()
            .zip(applies)
            .any(|(name, applies)| applies && options.has(name))
    }

    fn line(&self, topic: &str, has_elr: bool) -> String {
        let ids = |ids: &[BrokerId]| Vec::from_iter(ids.iter().map(BrokerId::to_string)).join(",");
        let elr = |list: &[BrokerId]| if has_elr { ids(list) } else { "N/A".to_owned() };
        let moving = self.reassignment.map(|moving| {
            format!(
                "\tAdding Replicas: {}\tRemoving Replicas: {}",
                ids(&moving.adding),
                ids(&moving.removing)
            )
        });
        format!(
            "\tTopic: {topic}\tPartition: {}\tLeader: {}\tReplicas: {}\tIsr: {}{}\tElr: {}\tLastKnownElr: {}",
            self.number,
            self.state
                .leader
                .map_or("none".to_owned(), |id| id.to_string()),
            ids(&self.state.replicas),
            ids(&self.state.isr),
            moving.unwrap_or_default(),
            elr(&self.state.eligible_leader_replicas),
            elr(&self.state.last_known_elr),
        )
    }
}

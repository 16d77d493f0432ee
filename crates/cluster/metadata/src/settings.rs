//! The configs that affect elections and the ISR, which controllers and leaders must read
//! identically.
//!
//! Values come only from the image, so that all controllers apply a command the same way (guarantee
//! `consistent-metadata`). The active controller copies its static config into the image.

use std::collections::BTreeMap;

use ottla_types::{BrokerId, FlushMode};

use crate::decision::Decision;
use crate::partition::TopicRules;
use crate::{ConfigResource, Image};

pub(crate) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
pub(crate) const UNCLEAN_LEADER_ELECTION_ENABLE: &str = "unclean.leader.election.enable";
const FLUSH_MESSAGES: &str = "flush.messages";
const LOG_FLUSH_INTERVAL_MESSAGES: &str = "log.flush.interval.messages";

impl Image {
    /// Returns the effective `min.insync.replicas`: the topic's value, else the cluster's, else 2
    /// with at least 3 replicas and 1 otherwise. It is capped at `replicas`.
    ///
    /// A leader must not advance its high watermark while the ISR is smaller, because ELR elections
    /// rely on that (guarantee `acked-means-replicated`).
    pub fn min_insync_replicas(&self, topic: &str, replicas: usize) -> usize {
        self.topic_rules(topic).min_isr(replicas)
    }

    /// Returns `min.insync.replicas` of a topic that does not set it, before the cap at `replicas`.
    pub fn default_min_insync_replicas(&self, replicas: usize) -> usize {
        self.topic_rules("").uncapped_min_isr(replicas)
    }

    /// Returns the effective `unclean.leader.election.enable` of a topic.
    pub fn unclean_leader_election_enabled(&self, topic: &str) -> bool {
        self.topic_rules(topic).unclean_leader_election
    }

    pub(crate) fn topic_rules(&self, topic: &str) -> TopicRules {
        self.rules_with(
            topic,
            self.configs_of(&ConfigResource::Topic(topic.to_owned())),
        )
    }

    /// Like [`Image::topic_rules`], for a topic with these configs.
    pub(crate) fn rules_with(
        &self,
        topic: &str,
        configs: Option<&BTreeMap<String, String>>,
    ) -> TopicRules {
        let value = |key: &str| {
            let default = || self.dynamic(&ConfigResource::ClusterDefault, key);
            configs
                .and_then(|configs| configs.get(key))
                .map(String::as_str)
                .or_else(default)
        };
        TopicRules {
            level: self.level(),
            min_insync_replicas: value(MIN_INSYNC_REPLICAS).and_then(parse_min_isr),
            unclean_leader_election: value(UNCLEAN_LEADER_ELECTION_ENABLE)
                .map_or_else(|| self.files_allow_unclean_elections(), is_true)
                && !self.is_protected(topic),
        }
    }

    /// Returns whether the active controller's static config allows unclean elections, and no
    /// broker's static config forbids them.
    fn files_allow_unclean_elections(&self) -> bool {
        let key = UNCLEAN_LEADER_ELECTION_ENABLE;
        let mut brokers = self.broker_files().filter_map(|(_, file)| file.get(key));
        self.dynamic(&ConfigResource::ControllerFile, key)
            .is_some_and(is_true)
            && (!Decision::BrokersVetoUncleanElections.applies_at(self.level())
                || brokers.all(|value| is_true(value)))
    }

    /// Returns a topic's flush mode on a broker, or `unset` if no dynamic config selects one.
    pub fn flush_mode(&self, topic: &str, broker_id: BrokerId, unset: FlushMode) -> FlushMode {
        let configs = self.configs_of(&ConfigResource::Topic(topic.to_owned()));
        self.flush_mode_with(configs, broker_id, unset)
    }

    /// Returns the static config that each registered broker has published in the metadata.
    pub fn broker_files(&self) -> impl Iterator<Item = (BrokerId, &BTreeMap<String, String>)> {
        let ids = self.brokers.keys();
        ids.filter_map(|&id| Some((id, self.configs_of(&ConfigResource::BrokerFile(id))?)))
    }

    /// Like [`Image::flush_mode`], for a topic with these configs.
    pub(crate) fn flush_mode_with(
        &self,
        configs: Option<&BTreeMap<String, String>>,
        broker_id: BrokerId,
        unset: FlushMode,
    ) -> FlushMode {
        let own = configs.and_then(|configs| configs.get(FLUSH_MESSAGES));
        let levels = [
            (
                ConfigResource::Broker(broker_id),
                LOG_FLUSH_INTERVAL_MESSAGES,
            ),
            (ConfigResource::ClusterDefault, LOG_FLUSH_INTERVAL_MESSAGES),
        ];
        let inherited = || {
            levels
                .iter()
                .find_map(|(resource, key)| self.dynamic(resource, key))
        };
        match own.map(String::as_str).or_else(inherited) {
            Some(value) => value
                .trim()
                .parse()
                .map_or(FlushMode::PageCache, FlushMode::of_flush_messages),
            None => unset,
        }
    }

    /// Returns the dynamic default of all brokers, or else the active controller's static value.
    pub(crate) fn cluster_wide(&self, key: &str) -> Option<&str> {
        let file = || self.dynamic(&ConfigResource::ControllerFile, key);
        self.dynamic(&ConfigResource::ClusterDefault, key)
            .or_else(file)
    }

    fn dynamic(&self, resource: &ConfigResource, key: &str) -> Option<&str> {
        self.configs.get(resource)?.get(key).map(String::as_str)
    }
}

fn is_true(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}

/// Parses `min.insync.replicas`, which must be at least 1.
pub(crate) fn parse_min_isr(value: &str) -> Option<usize> {
    let number: i32 = value.trim().parse().ok()?;
    usize::try_from(number).ok().filter(|&number| number >= 1)
}

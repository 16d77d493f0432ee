//! Internal topics: which topics they are, and what their protection forbids (guarantee
//! `no-unrequested-deletion`).
//!
//! Brokers declare the internal topics when they start. A topic never stops being internal, so a
//! broker with a wrong configuration cannot remove the protection.

use std::{borrow::Cow, collections::BTreeMap};

use serde::{Deserialize, Serialize};

use ottla_types::BrokerId;

use crate::settings::UNCLEAN_LEADER_ELECTION_ENABLE;
use crate::{ConfigResource, Image, InternalTopic};

/// The topic config that an operator sets to `false` before a destructive change to an internal
/// topic.
pub const INTERNAL_TOPIC_PROTECTION: &str = "ottla.internal.topic.protection";
pub(crate) const CLEANUP_POLICY: &str = "cleanup.policy";
/// The replication factor that an internal topic rises to if none is configured.
const REPLICATION_FACTOR: usize = 3;

pub(crate) type Configs = BTreeMap<String, String>;

/// One broker's static configuration of an internal topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InternalTopicSpec {
    pub name: String,
    /// Whether the topic's reader needs exactly one partition.
    pub single_partition: bool,
    /// The replication factor, if the operator configured one.
    pub replication_factor: Option<i16>,
}

impl Image {
    /// Returns whether the image already stores this broker's `spec` of an internal topic.
    pub fn is_declared(&self, broker_id: BrokerId, spec: &InternalTopicSpec) -> bool {
        self.internal_topics.get(&spec.name).is_some_and(|known| {
            known.replication_factors.get(&broker_id).copied() == spec.replication_factor
        })
    }

    /// Returns whether a topic is internal and [`INTERNAL_TOPIC_PROTECTION`] is not turned off.
    #[inline]
    pub fn is_protected(&self, topic: &str) -> bool {
        self.internal_topics.contains_key(topic)
            && self.stored_configs(topic).is_none_or(keeps_protection)
    }

    /// Returns the topic-level configs in effect. For a protected internal topic they disable
    /// retention and unclean elections, whatever is stored and whatever the broker's defaults are.
    pub fn topic_configs(&self, topic: &str) -> Option<Cow<'_, BTreeMap<String, String>>> {
        let stored = self.stored_configs(topic);
        if !self.is_protected(topic) {
            return stored.map(Cow::Borrowed);
        }
        let mut configs = stored.cloned().unwrap_or_default();
        // Never turn compaction on: a topic that existed before it was declared internal may not
        // expect compaction.
        let policy = configs.entry(CLEANUP_POLICY.to_owned()).or_default();
        *policy = if policy.contains("compact") {
            "compact"
        } else {
            ""
        }
        .to_owned();
        configs.insert(
            UNCLEAN_LEADER_ELECTION_ENABLE.to_owned(),
            "false".to_owned(),
        );
        Some(Cow::Owned(configs))
    }

    /// Returns the lowest replication factor that a registered broker configures for an internal
    /// topic, or 3.
    pub(crate) fn wanted_replicas(&self, topic: &InternalTopic) -> usize {
        let configured = topic.replication_factors.iter();
        let configured = configured.filter(|(id, _)| self.brokers.contains_key(id));
        let lowest = configured.map(|(_, factor)| *factor).min();
        lowest.map_or(REPLICATION_FACTOR, |factor| factor.unsigned_abs().into())
    }

    /// Returns whether the topic is internal and could have more than `replicas` replicas today.
    pub(crate) fn is_below_wanted_replicas(&self, topic: &str, replicas: usize) -> bool {
        let internal = self.internal_topics.get(topic);
        internal
            .is_some_and(|topic| replicas < self.wanted_replicas(topic).min(self.staying_brokers()))
    }

    fn stored_configs(&self, topic: &str) -> Option<&Configs> {
        self.configs_of(&ConfigResource::Topic(topic.to_owned()))
    }
}

pub(crate) fn keeps_protection(configs: &Configs) -> bool {
    let value = configs.get(INTERNAL_TOPIC_PROTECTION);
    value.is_none_or(|value| !value.trim().eq_ignore_ascii_case("false"))
}

/// Returns the error message for a change that the protection of `topic` forbids.
pub(crate) fn protection_message(topic: &str, change: &str) -> String {
    format!(
        "internal topic {topic} is protected against {change}; to override, set its config \
         {INTERNAL_TOPIC_PROTECTION}=false"
    )
}

//! Assigns numeric ids to the topics and partitions of a history.

use std::collections::{BTreeMap, HashMap};

use crate::format::TopicSettings;

use super::Interner;

/// All topics and partitions that a history names.
#[derive(Debug, Default)]
pub(crate) struct Topics {
    names: Interner,
    settings: Vec<TopicSettings>,
    numbers: HashMap<(u32, u32), u32>,
    partitions: Vec<Partition>,
}

#[derive(Debug)]
struct Partition {
    topic: u32,
    /// The partition's name in findings, such as `topic-3`.
    label: Box<str>,
}

impl Topics {
    /// Returns the topic's numeric id, assigning one if it is new.
    pub(crate) fn topic(
        &mut self,
        name: &str,
        settings: &BTreeMap<String, TopicSettings>,
    ) -> Option<u32> {
        let topic = self.names.intern(name)?;
        if self.settings.len() < self.names.len() {
            self.settings
                .push(settings.get(name).copied().unwrap_or_default());
        }
        Some(topic)
    }

    /// Returns the partition's history-wide id, assigning one if it is new.
    pub(crate) fn partition(&mut self, topic: u32, number: u32) -> u32 {
        if let Some(partition) = self.numbers.get(&(topic, number)) {
            return *partition;
        }
        let partition = u32::try_from(self.partitions.len()).unwrap_or(super::NO_PARTITION);
        let label = format!("{}-{number}", self.names.get(topic)).into();
        self.partitions.push(Partition { topic, label });
        self.numbers.insert((topic, number), partition);
        partition
    }

    /// Returns the id of a topic that the history names.
    pub(crate) fn find(&self, name: &str) -> Option<u32> {
        self.names.find(name)
    }

    /// Returns the number of partitions across all topics.
    pub(crate) fn partitions(&self) -> u32 {
        u32::try_from(self.partitions.len()).unwrap_or(super::NO_PARTITION)
    }

    pub(crate) fn label(&self, partition: u32) -> &str {
        match self.partitions.get(partition as usize) {
            Some(partition) => &partition.label,
            None => "an unknown partition",
        }
    }

    pub(crate) fn topic_of(&self, partition: u32) -> u32 {
        self.partitions[partition as usize].topic
    }

    pub(crate) fn settings(&self, partition: u32) -> TopicSettings {
        self.settings[self.topic_of(partition) as usize]
    }
}

//! The topology of a Kafka Streams application, and the partition counts that follow from it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Role, Unit, Units};

/// Maximum number of input partitions of a topology. It bounds the number of tasks.
const PARTITIONS_MAX: i64 = 100_000;
/// Maximum number of passes over the subtopologies to derive partition counts. One pass suffices if
/// each repartition topic's writer precedes its reader.
const PASSES_MAX: usize = 32;
/// Maximum length of a subtopology id, which responses repeat for each member.
const ID_BYTES_MAX: usize = 255;
/// Maximum number of topic names in a status message.
const NAMES_MAX: usize = 10;

/// What the coordinator knows about an application's processing graph.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topology {
    /// The version that the application gave its topology.
    pub epoch: i32,
    /// Sorted by id. A task's `Unit::source` is an index into this list.
    pub subtopologies: Vec<Subtopology>,
}

/// A part of the topology that runs as one task per input partition number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subtopology {
    /// Unique within the topology.
    pub id: String,
    /// The input topics that the user creates.
    pub sources: BTreeSet<String>,
    /// The input topics that other subtopologies write.
    pub repartition_sources: BTreeMap<String, InternalTopic>,
    /// The repartition topics that this subtopology writes.
    pub repartition_sinks: BTreeSet<String>,
    /// The topics that back its state stores. A source topic can be its own changelog.
    pub changelogs: BTreeMap<String, InternalTopic>,
    /// Sets of input topics that are joined, and so need equal partition counts.
    pub copartitioned: BTreeSet<BTreeSet<String>>,
}

/// A repartition or changelog topic, which the broker creates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InternalTopic {
    /// The partition count, if the application fixes it.
    pub partitions: Option<i32>,
    /// As the application sent it; 0 and -1 select the broker's default.
    pub replication_factor: i16,
    pub configs: BTreeMap<String, String>,
}

/// A status of a streams group, such as a missing topic. Heartbeat responses report the status for
/// as long as it lasts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Status {
    #[error("source topics are missing: {}", abbreviated(.0))]
    MissingSourceTopics(Vec<String>),
    #[error("{0}")]
    IncorrectlyPartitioned(String),
    #[error("internal topics are missing: {}", abbreviated(.0))]
    MissingInternalTopics(Vec<String>),
    /// A member asked all instances to stop.
    #[error("a member requested the shutdown of the application")]
    Shutdown,
    /// The assignor has not run since the group changed.
    #[error("the assignment waits for the initial rebalance delay or the assignment interval")]
    AssignmentDelayed,
}

fn abbreviated(names: &[String]) -> String {
    match names.split_at_checked(NAMES_MAX) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

type Counts = BTreeMap<String, i32>;

/// The partition counts that result from applying a topology to the cluster's topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// The partition count that each topic has or needs; empty if they cannot be determined.
    pub partitions: Counts,
    /// Why no tasks can be assigned.
    pub problem: Option<Status>,
}

impl Subtopology {
    pub fn inputs(&self) -> impl Iterator<Item = &String> {
        self.sources.iter().chain(self.repartition_sources.keys())
    }

    /// Returns the largest known partition count of the inputs.
    pub(super) fn task_count(&self, counts: &Counts) -> Option<i32> {
        self.inputs()
            .filter_map(|name| counts.get(name))
            .copied()
            .max()
    }
}

/// Why the structure of a topology is invalid. The text is shown to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopologyError {
    #[error("two subtopologies have the same id")]
    DuplicateId,
    #[error("a subtopology id is too long")]
    IdTooLong,
    #[error("a changelog topic must not have a partition count")]
    ChangelogWithPartitions,
    #[error("a subtopology has no input topic")]
    NoInput,
    #[error("several subtopologies read the same topic")]
    SharedInput,
    #[error("the partition count of a repartition topic cannot be determined")]
    UnknownPartitionCount,
}

impl Topology {
    /// Returns the tasks of one role, as sorted partition numbers by subtopology.
    pub fn tasks(
        &self,
        units: &Units,
        role: Role,
    ) -> impl Iterator<Item = (&Subtopology, Vec<i32>)> {
        let runs = Unit::by_source(units.iter().copied().filter(|unit| unit.role == role));
        runs.into_iter().filter_map(|(source, partitions)| {
            Some((
                self.subtopologies.get(usize::try_from(source).ok()?)?,
                partitions,
            ))
        })
    }

    /// Returns the `Unit::source` of the tasks that consume a topic.
    pub(crate) fn reader_of(&self, topic: &str) -> Option<u128> {
        let reads = |sub: &Subtopology| {
            sub.sources.contains(topic) || sub.repartition_sources.contains_key(topic)
        };
        self.subtopologies
            .iter()
            .position(reads)
            .map(|index| index as u128)
    }

    pub(crate) fn inputs(&self) -> impl Iterator<Item = &String> {
        self.subtopologies.iter().flat_map(Subtopology::inputs)
    }

    pub fn internal_topics(&self) -> BTreeMap<&String, &InternalTopic> {
        let subtopologies = self.subtopologies.iter();
        subtopologies
            .flat_map(|sub| sub.changelogs.iter().chain(&sub.repartition_sources))
            .collect()
    }

    pub fn topics(&self) -> BTreeSet<&String> {
        let subtopologies = self.subtopologies.iter();
        let outputs =
            subtopologies.flat_map(|sub| sub.changelogs.keys().chain(&sub.repartition_sinks));
        self.inputs().chain(outputs).collect()
    }

    /// Checks the topology's structure, regardless of which topics exist.
    ///
    /// # Errors
    /// Fails with the first rule that the topology violates.
    pub fn validate(&self) -> Result<(), TopologyError> {
        let subs = &self.subtopologies;
        let counts = self.propagate(&|_| 1);
        let mut changelogs = subs.iter().flat_map(|sub| sub.changelogs.values());
        if !subs.is_sorted_by(|first, second| first.id < second.id) {
            Err(TopologyError::DuplicateId)
        } else if subs.iter().any(|sub| sub.id.len() > ID_BYTES_MAX) {
            Err(TopologyError::IdTooLong)
        } else if changelogs.any(|topic| topic.partitions.is_some()) {
            Err(TopologyError::ChangelogWithPartitions)
        } else if subs.iter().any(|sub| sub.inputs().next().is_none()) {
            Err(TopologyError::NoInput)
        } else if BTreeSet::from_iter(self.inputs()).len() < self.inputs().count() {
            // Kafka Streams refuses to build such a topology. Allowing it would let a few
            // partitions create any number of tasks.
            Err(TopologyError::SharedInput)
        } else if self
            .inputs()
            .any(|name| counts.get(name).is_none_or(|count| *count <= 0))
        {
            Err(TopologyError::UnknownPartitionCount)
        } else {
            Ok(())
        }
    }

    /// Computes the partition counts of a valid topology. `existing` returns a topic's partition
    /// count, or 0 if the topic does not exist.
    pub fn layout(&self, existing: &dyn Fn(&str) -> i32) -> Layout {
        let (partitions, problem) = match self.partition_counts(existing) {
            Ok(counts) => {
                let missing = absent(self.internal_topics().into_keys(), existing);
                (counts, missing.map(Status::MissingInternalTopics))
            }
            Err(problem) => (Counts::new(), Some(problem)),
        };
        Layout {
            partitions,
            problem,
        }
    }

    fn partition_counts(&self, existing: &dyn Fn(&str) -> i32) -> Result<Counts, Status> {
        if let Some(missing) = absent(self.sources(), existing) {
            return Err(Status::MissingSourceTopics(missing));
        }
        let mut counts = self.propagate(existing);
        for sub in &self.subtopologies {
            for group in &sub.copartitioned {
                copartition(sub, group, &mut counts)?;
            }
            let tasks = sub.task_count(&counts).unwrap_or(0);
            for name in sub.changelogs.keys() {
                counts.entry(name.clone()).or_insert(tasks);
            }
        }
        let inputs = self.inputs().filter_map(|name| counts.get(name));
        if inputs.copied().map(i64::from).sum::<i64>() > PARTITIONS_MAX {
            let message = format!("the topology reads more than {PARTITIONS_MAX} partitions");
            return Err(Status::IncorrectlyPartitioned(message));
        }
        for name in self.internal_topics().into_keys() {
            let found = existing(name);
            let needed = counts.get(name).copied().unwrap_or(0);
            if found != 0 && found != needed {
                let message = format!("topic {name} has {found} partitions, but needs {needed}");
                return Err(Status::IncorrectlyPartitioned(message));
            }
        }
        Ok(counts)
    }

    fn sources(&self) -> impl Iterator<Item = &String> {
        self.subtopologies.iter().flat_map(|sub| &sub.sources)
    }

    /// Gives each repartition topic the task count of the first subtopology that writes it, as
    /// Kafka does. It is enough to know one input of that subtopology, because a foreign-key join
    /// forms a cycle in which not all inputs can be known first.
    fn propagate(&self, existing: &dyn Fn(&str) -> i32) -> Counts {
        let internal = self.internal_topics().into_iter();
        let fixed = internal.filter_map(|(name, topic)| Some((name.clone(), topic.partitions?)));
        let mut counts: Counts = fixed.collect();
        counts.extend(self.sources().map(|name| (name.clone(), existing(name))));
        let mut waiting = Vec::from_iter(&self.subtopologies);
        for _ in 0..PASSES_MAX {
            waiting.retain(|sub| {
                let Some(tasks) = sub.task_count(&counts) else {
                    return true;
                };
                for name in &sub.repartition_sinks {
                    counts.entry(name.clone()).or_insert(tasks);
                }
                false
            });
        }
        counts
    }
}

fn absent<'a>(
    names: impl Iterator<Item = &'a String>,
    existing: &dyn Fn(&str) -> i32,
) -> Option<Vec<String>> {
    let missing = Vec::from_iter(names.filter(|name| existing(name) == 0).cloned());
    (!missing.is_empty()).then_some(missing)
}

/// Gives co-partitioned topics the same partition count: that of the topics whose count is fixed,
/// or else the largest count. Fails if two fixed counts differ.
fn copartition(
    sub: &Subtopology,
    group: &BTreeSet<String>,
    counts: &mut Counts,
) -> Result<(), Status> {
    let current = || {
        group
            .iter()
            .filter_map(|name| Some((name, *counts.get(name)?)))
    };
    let mut fixed = current().filter(|(name, _)| {
        let topic = sub.repartition_sources.get(*name);
        topic.is_none_or(|topic| topic.partitions.is_some())
    });
    let Some((first, count)) = fixed
        .next()
        .or_else(|| current().max_by_key(|(_, count)| *count))
    else {
        return Ok(());
    };
    if let Some((second, other)) = fixed.find(|(_, other)| *other != count) {
        let message =
            format!("{first} and {second} are joined, but have {count} and {other} partitions");
        return Err(Status::IncorrectlyPartitioned(message));
    }
    counts.extend(group.iter().map(|name| (name.clone(), count)));
    Ok(())
}

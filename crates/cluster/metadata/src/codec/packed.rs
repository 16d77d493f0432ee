//! The form in which brokers get records and images: equal partition states appear once.
//!
//! A failover changes every partition of a broker, but leaves only a few distinct states.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use ottla_types::{PartitionId, PartitionIndex, TopicId};

use crate::{Image, PartitionRecord, Record, TopicImage, image::SHARING_DISTANCE};

/// Partitions, each with the position of its state in a table.
type StateNumbers = Vec<(PartitionIndex, usize)>;

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PackedRecords<'a> {
    states: Vec<Arc<PartitionRecord>>,
    runs: Vec<RecordRun<'a>>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
enum RecordRun<'a> {
    /// Consecutive [`Record::Partition`] of one topic.
    Partitions(TopicId, StateNumbers),
    Other(Box<Cow<'a, Record>>),
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PackedImage {
    /// The image, with the partitions of all topics removed.
    image: Image,
    states: Vec<Arc<PartitionRecord>>,
    partitions: BTreeMap<TopicId, StateNumbers>,
}

impl<'a> PackedRecords<'a> {
    pub(super) fn new(records: &'a [Record]) -> PackedRecords<'a> {
        let mut packed = PackedRecords::default();
        for record in records {
            let Record::Partition { id, state } = record else {
                packed
                    .runs
                    .push(RecordRun::Other(Box::new(Cow::Borrowed(record))));
                continue;
            };
            let entry = (id.partition, number_of(state, &mut packed.states));
            match packed.runs.last_mut() {
                Some(RecordRun::Partitions(topic_id, run)) if *topic_id == id.topic_id => {
                    run.push(entry)
                }
                _ => packed
                    .runs
                    .push(RecordRun::Partitions(id.topic_id, vec![entry])),
            }
        }
        packed
    }

    /// Returns the records, or `None` if a partition refers to a state that is not in the table.
    pub(super) fn unpack(self) -> Option<Vec<Record>> {
        let mut records = Vec::new();
        for run in self.runs {
            match run {
                RecordRun::Other(record) => records.push(record.into_owned()),
                RecordRun::Partitions(topic_id, numbers) => {
                    for (partition, number) in numbers {
                        records.push(Record::Partition {
                            id: PartitionId {
                                topic_id,
                                partition,
                            },
                            state: PartitionRecord::clone(self.states.get(number)?),
                        });
                    }
                }
            }
        }
        Some(records)
    }
}

impl PackedImage {
    pub(super) fn new(mut image: Image) -> PackedImage {
        let mut states = Vec::new();
        let mut partitions = BTreeMap::new();
        for topic in image.topics.values_mut() {
            let numbers = topic
                .partitions
                .iter()
                .map(|(index, state)| (*index, number_of(state, &mut states)));
            partitions.insert(topic.topic_id, numbers.collect());
            *topic = Arc::new(TopicImage {
                topic_id: topic.topic_id,
                name: topic.name.clone(),
                partitions: BTreeMap::new(),
                owner: topic.owner.clone(),
            });
        }
        PackedImage {
            image,
            states,
            partitions,
        }
    }

    /// Returns the image, or `None` if a topic has no partition list or a partition refers to a
    /// state that is not in the table.
    pub(super) fn unpack(mut self) -> Option<Image> {
        for topic in self.image.topics.values_mut() {
            let numbers = self.partitions.remove(&topic.topic_id)?.into_iter();
            let states =
                numbers.map(|(index, number)| Some((index, Arc::clone(self.states.get(number)?))));
            Arc::make_mut(topic).partitions = states.collect::<Option<_>>()?;
        }
        Some(self.image)
    }
}

/// Returns the position of a recent equal state in `states`, or else appends it.
fn number_of(state: &PartitionRecord, states: &mut Vec<Arc<PartitionRecord>>) -> usize {
    let mut recent = (0..states.len()).rev().take(SHARING_DISTANCE);
    recent.find(|at| *states[*at] == *state).unwrap_or_else(|| {
        states.push(Arc::new(state.clone()));
        states.len() - 1
    })
}

//! The offsets of a partition that a command has deleted or restored, and how they are reported.
//!
//! A record count is the length of a range. Transaction markers and the records that compaction
//! has removed also have offsets, so it is an upper bound.

use std::{collections::BTreeMap, ops::Range};

use ottla_client::{IsolationLevel, OffsetSpec, TopicPartition};
use serde_json::{Value, json};

use crate::{output::Details, session::Session, text::counted};

/// A range of offsets in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OffsetRange {
    pub(crate) partition: TopicPartition,
    /// `None` if the offsets could not be read.
    pub(crate) offsets: Option<Range<i64>>,
}

impl OffsetRange {
    pub(crate) fn records(&self) -> Option<i64> {
        let offsets = self.offsets.as_ref()?;
        Some(offsets.end.saturating_sub(offsets.start).max(0))
    }

    /// Returns a text such as `up to 12 records (offsets 0 to 11)`.
    pub(crate) fn show(&self) -> String {
        let count = show_records(self.records());
        match &self.offsets {
            Some(Range { start, end }) if start < end => {
                format!("{count} (offsets {start} to {})", end - 1)
            }
            _ => count,
        }
    }

    pub(crate) fn to_json(&self) -> Value {
        json!({
            "topic": &*self.partition.topic,
            "partition": self.partition.partition,
            "start_offset": self.offsets.as_ref().map(|offsets| offsets.start),
            "end_offset": self.offsets.as_ref().map(|offsets| offsets.end),
            "records": self.records(),
        })
    }
}

fn show_records(count: Option<i64>) -> String {
    match count {
        None => "an unknown number of records".to_owned(),
        Some(0) => "no records".to_owned(),
        Some(count) => format!("up to {}", counted(count, "record")),
    }
}

/// Returns the records of all `ranges` together. `None` if a range is unknown, or if there is no
/// range, since every topic has a partition.
pub(crate) fn total(ranges: &[OffsetRange]) -> Option<i64> {
    let add = |sum: i64, range: &OffsetRange| Some(sum.saturating_add(range.records()?));
    let sum = ranges.iter().try_fold(0, add);
    sum.filter(|_| !ranges.is_empty())
}

/// Reports the total of `ranges`, and each of them.
pub(crate) fn details(ranges: &[OffsetRange]) -> Details {
    let line = |range: &OffsetRange| format!("{}: {}", range.partition, range.show());
    Details {
        summary: show_records(total(ranges)),
        lines: ranges.iter().map(line).collect(),
        fields: json!({
            "records": total(ranges),
            "partitions": Vec::from_iter(ranges.iter().map(OffsetRange::to_json)),
        }),
    }
}

/// Returns the offsets in each partition of `topics`, by topic. It neither fails nor waits long,
/// because a topic must be deletable while its partitions are offline.
pub(crate) async fn of_topics(
    session: &Session,
    topics: &[&str],
) -> BTreeMap<String, Vec<OffsetRange>> {
    let session = session.for_report();
    let mut ranges = BTreeMap::<_, Vec<_>>::new();
    let Ok(metadata) = session.admin.describe_topics(Some(topics)).await else {
        return ranges;
    };
    let partitions = metadata.topics.iter().flat_map(|(name, topic)| {
        let numbers = topic.partitions.keys();
        numbers.map(|number| TopicPartition::new(name.clone(), *number))
    });
    let led = partitions.clone();
    let led = Vec::from_iter(led.filter(|partition| metadata.leader(partition).is_some()));
    let (starts, ends) = tokio::join!(
        known_offsets(&session, &led, OffsetSpec::Earliest),
        known_offsets(&session, &led, OffsetSpec::Latest)
    );
    for partition in partitions {
        let known = starts.get(&partition).zip(ends.get(&partition));
        let offsets = known.map(|(start, end)| *start..*end);
        let topic = ranges.entry(partition.topic.to_string()).or_default();
        topic.push(OffsetRange { partition, offsets });
    }
    ranges
}

/// Returns the offsets in each partition of `topic`, like [`of_topics`].
pub(crate) async fn of_topic(session: &Session, topic: &str) -> Vec<OffsetRange> {
    let mut ranges = of_topics(session, &[topic]).await;
    ranges.remove(topic).unwrap_or_default()
}

/// Returns the offsets of the partitions whose leader responds.
pub(crate) async fn known_offsets(
    session: &Session,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
) -> BTreeMap<TopicPartition, i64> {
    let wanted = partitions.iter().map(|key| (key.clone(), spec)).collect();
    let isolation = IsolationLevel::ReadUncommitted;
    let responses = session.admin.list_offsets(wanted, isolation).await;
    responses
        .into_iter()
        .filter_map(|(partition, response)| Some((partition, response.ok()?.offset?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(partition: i32, offsets: Option<Range<i64>>) -> OffsetRange {
        OffsetRange {
            partition: TopicPartition::new("t", partition),
            offsets,
        }
    }

    #[test]
    fn a_topic_is_reported_with_its_total_and_each_partition() {
        let shown = details(&[range(0, Some(3..15)), range(1, Some(7..7))]);
        assert_eq!(shown.summary, "up to 12 records");
        assert_eq!(
            shown.lines,
            ["t-0: up to 12 records (offsets 3 to 14)", "t-1: no records"]
        );
    }

    #[test]
    fn a_partition_that_could_not_be_read_is_not_counted_as_empty() {
        assert_eq!(total(&[range(0, Some(0..5)), range(1, None)]), None);
        assert_eq!(total(&[]), None);
    }
}

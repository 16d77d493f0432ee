//! Resolves the start and end offsets for `ottla consume`.

use std::{collections::BTreeMap, ops::Range};

use ottla_client::{IsolationLevel, OffsetSpec, TopicPartition};

use super::ConsumeArguments;
use crate::{
    failure::{Failure, Outcome},
    items::{TopicSlice, or_dash},
    pattern::Pattern,
    session::Session,
    topic::{ends_of, matching_topics, offsets_of, partitions_of, query_offsets},
};

/// Start and end offsets of the partitions to consume.
pub(super) struct Plan {
    /// Start offsets; empty with `--group`, which uses the committed offsets. With `--last`,
    /// the end offsets, from which the command continues after the last records.
    pub(super) begin: BTreeMap<TopicPartition, i64>,
    /// End offsets at startup; empty without `--until-end`.
    pub(super) ends: BTreeMap<TopicPartition, i64>,
    /// The offsets after `ends` that open transactions hid at startup.
    pub(super) unstable: BTreeMap<TopicPartition, Range<i64>>,
    /// The offsets in which `--last` searches; empty without it.
    pub(super) logs: BTreeMap<TopicPartition, Range<i64>>,
    /// Whether neither an option nor a committed offset gives a start.
    pub(super) starts_at_end: bool,
}

/// Replaces each glob or regular expression by the non-internal topics that match it.
pub(super) async fn expand_patterns(session: &Session, typed: &[String]) -> Outcome<Vec<String>> {
    let mut names = Vec::new();
    for text in typed {
        let pattern: Pattern = text.parse().map_err(Failure::usage)?;
        if pattern.literal().is_some() {
            names.push(text.clone());
            continue;
        }
        let mut topics = matching_topics(session, &[pattern]).await?;
        topics.retain(|_, topic| !topic.is_internal);
        if topics.is_empty() {
            return Err(Failure::not_found(format!("no topic matches {text}"))
                .hint("`ottla topic list` lists the topics"));
        }
        names.extend(topics.keys().map(ToString::to_string));
    }
    Ok(names)
}

pub(super) async fn plan(session: &Session, arguments: &ConsumeArguments) -> Outcome<Plan> {
    let slices: Vec<TopicSlice> = arguments
        .topics
        .iter()
        .map(|topic| TopicSlice {
            topic: topic.clone(),
            partitions: Some(arguments.partition.clone()).filter(|chosen| !chosen.is_empty()),
        })
        .collect();
    let partitions = partitions_of(session, &slices).await?;
    let isolation = arguments.isolation();
    let (ends, unstable) = if arguments.until_end {
        ends_of(session, &partitions, isolation).await?
    } else {
        Default::default()
    };
    let mut starts_at_end = !arguments.has_start();
    let begin = match &arguments.group {
        Some(group) => {
            // Check that the group coordinator is reachable. The consumer itself would retry
            // forever without printing an error.
            let reached = session.admin.group_offsets(group, Some(&partitions)).await;
            let committed =
                reached.map_err(|error| Failure::from(error).context(format!("group {group}")))?;
            starts_at_end &= committed.is_empty();
            BTreeMap::new()
        }
        None => begin(session, arguments, &partitions).await?,
    };
    let mut logs = BTreeMap::new();
    if arguments.last.is_some() {
        let first = query_offsets(session, &partitions, OffsetSpec::Earliest, isolation).await?;
        for (partition, end) in &begin {
            let first = first.get(partition).copied().unwrap_or(0);
            logs.insert(partition.clone(), first..*end);
        }
    }
    Ok(Plan {
        begin,
        ends,
        unstable,
        logs,
        starts_at_end,
    })
}

async fn begin(
    session: &Session,
    arguments: &ConsumeArguments,
    partitions: &[TopicPartition],
) -> Outcome<BTreeMap<TopicPartition, i64>> {
    let isolation = arguments.isolation();
    if let Some(offset) = arguments.offset {
        return fixed_offset(session, partitions, offset).await;
    }
    if arguments.from_beginning {
        return query_offsets(session, partitions, OffsetSpec::Earliest, isolation).await;
    }
    let mut begin = query_offsets(session, partitions, OffsetSpec::Latest, isolation).await?;
    if let Some(since) = arguments.since {
        let spec = OffsetSpec::Timestamp(since.millis);
        let found = offsets_of(session, partitions, spec, isolation).await?;
        for (partition, found) in found {
            // If no record is at or after the timestamp, start at the log end.
            if let Some(offset) = found.offset {
                begin.insert(partition, offset);
            }
        }
    }
    Ok(begin)
}

/// Returns `offset` for every partition, or an error if it is out of range for any of them.
async fn fixed_offset(
    session: &Session,
    partitions: &[TopicPartition],
    offset: i64,
) -> Outcome<BTreeMap<TopicPartition, i64>> {
    // An offset behind an open transaction exists, although it cannot be read yet.
    let isolation = IsolationLevel::ReadUncommitted;
    let first = query_offsets(session, partitions, OffsetSpec::Earliest, isolation).await?;
    let end = query_offsets(session, partitions, OffsetSpec::Latest, isolation).await?;
    for partition in partitions {
        let first = first.get(partition);
        let end = end.get(partition);
        let in_range =
            first.is_none_or(|first| *first <= offset) && end.is_none_or(|end| offset <= *end);
        if !in_range {
            let first = or_dash(first);
            let end = or_dash(end);
            return Err(Failure::not_found(format!(
                "offset {offset} of {partition} is out of range: earliest is {first}, latest is \
                 {end}"
            ))
            .hint("see `ottla topic offsets`, or select partitions with --partition"));
        }
    }
    Ok(partitions.iter().map(|p| (p.clone(), offset)).collect())
}

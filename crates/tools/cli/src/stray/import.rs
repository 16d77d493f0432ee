//! `stray import`: the most complete copy of each partition becomes the log of a new partition.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use ottla_client::{NewTopic, StrayPartition, TopicPartition};
use ottla_types::StrayKind;

use super::{Selection, show};
use crate::{
    failure::{Failure, Outcome},
    items::{parse_config, unique_pairs},
    session::Session,
};

const EXAMPLES: &str = "\
Examples:
  ottla stray import orders
      show which copy of each partition would be used
  ottla stray import orders -r 3 --config min.insync.replicas=2 --execute
  ottla stray import orders --as orders-recovered --execute

A stray does not hold its topic's configs. Unless --config says otherwise, a new topic gets \
retention.ms=-1, retention.bytes=-1 and cleanup.policy=delete, so that no record is removed.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("topic", |topic| topic.required(true)))]
pub(super) struct ImportArguments {
    #[command(flatten)]
    selection: Selection,
    /// Import under another topic name
    #[arg(long = "as", value_name = "TOPIC")]
    name: Option<String>,
    /// The topic's partition count after the import; new partitions without a stray start empty
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partition_count: Option<i32>,
    /// Replication factor of a new topic (default: the broker's)
    #[arg(long, short = 'r', value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Config of a new topic (repeatable)
    #[arg(long, short = 'c', value_name = "KEY=VALUE", value_parser = parse_config)]
    config: Vec<(String, String)>,
    /// Perform the import instead of previewing it
    #[arg(long)]
    execute: bool,
}

pub(super) async fn run(session: &Session, arguments: &ImportArguments) -> Outcome {
    let selection = &arguments.selection;
    let name = arguments
        .name
        .as_deref()
        .or(selection.topic.as_deref())
        .unwrap_or_default();
    let strays = selection.require(session).await?;
    let are_copies = strays
        .iter()
        .all(|stray| StrayKind::of(stray.id) == StrayKind::WholeLog);
    let chosen = choose(strays)?;
    let metadata = session.admin.describe_topics(Some(&[name])).await?;
    let last = metadata
        .topic(name)
        .and_then(|topic| topic.partitions.keys().last());
    let existing = last.map_or(0, |last| last.saturating_add(1));
    let count = partition_count(&chosen, existing, arguments.partition_count)
        .map_err(|failure| failure.context(name))?;
    if existing > 0 && (arguments.replication_factor.is_some() || !arguments.config.is_empty()) {
        return Err(Failure::usage(format!(
            "{name} exists: added partitions take its replication factor and configs"
        )));
    }
    let mut topic = NewTopic::new(name).partitions(count);
    topic = if ["__consumer_offsets", "__transaction_state", "_schemas"].contains(&name) {
        topic
            .config("cleanup.policy", "compact")
            .config("compression.type", "producer")
            .config("segment.bytes", "104857600")
    } else {
        topic
            .config("cleanup.policy", "delete")
            .config("retention.ms", "-1")
            .config("retention.bytes", "-1")
    };
    topic.configs.extend(unique_pairs(&arguments.config)?);
    topic.replication_factor = arguments.replication_factor;
    let has_stray = BTreeSet::from_iter(chosen.iter().map(|stray| stray.partition));
    let empty = (existing..count).filter(|partition| !has_stray.contains(partition));
    let empty = Vec::from_iter(empty.map(|partition| partition.to_string())).join(", ");
    if !empty.is_empty() {
        eprintln!("these partitions have no stray to import, and start empty: {empty}");
    }
    if !arguments.execute {
        show(&chosen, session.format)?;
        eprintln!("nothing was changed: --execute imports these copies into {name}");
        return Ok(());
    }
    session
        .admin
        .import_strays(&topic, existing == 0, &chosen)
        .await?;
    show(&chosen, session.format)?;
    check_is_complete(session, name, &chosen).await?;
    if are_copies {
        eprintln!("imported into {name}; purge the other copies once all replicas are in sync");
    } else {
        eprintln!("imported into {name}; any remaining strays may have other records");
    }
    Ok(())
}

/// Fails if an imported partition lacks records of its stray. The broker verifies the batches only
/// when it opens the imported log, and truncates the log at the first corrupt batch. Producers may
/// already have appended to the log, so this compares the end offset of the stray's last leader
/// epoch instead of the log end offset.
async fn check_is_complete(session: &Session, topic: &str, chosen: &[StrayPartition]) -> Outcome {
    let partition = |stray: &StrayPartition| TopicPartition::new(topic, stray.partition);
    let filled = || chosen.iter().filter(|stray| has_records(stray));
    let epochs = filled().map(|stray| (partition(stray), stray.last_epoch));
    let mut ends = session.admin.epoch_end_offsets(epochs.collect()).await;
    let mut problems = Vec::new();
    for stray in filled() {
        let partition = partition(stray);
        let expected = stray.log_end_offset;
        match ends.remove(&partition) {
            Some(Ok(end)) if end >= expected => {}
            Some(Ok(end)) => problems.push(format!(
                "{partition} was imported only up to offset {} of {expected}",
                end.max(stray.log_start_offset)
            )),
            Some(Err(error)) => problems.push(format!("{partition} could not be checked: {error}")),
            None => problems.push(format!("{partition} could not be checked")),
        }
    }
    if problems.is_empty() {
        return Ok(());
    }
    Err(Failure::failed(problems.join("; ")).hint(
        "keep the other copies: one of them, or a .cut file in the partition's directory, may have the rest",
    ))
}

fn has_records(stray: &StrayPartition) -> bool {
    stray.log_start_offset < stray.log_end_offset
}

/// Selects the best copy of each stray partition: a whole log before a truncated end, then the
/// latest leader epoch, then the highest log end offset.
fn choose(mut strays: Vec<StrayPartition>) -> Outcome<Vec<StrayPartition>> {
    strays.retain(|stray| {
        has_records(stray)
            || stray.error.is_some()
            || StrayKind::of(stray.id) == StrayKind::WholeLog
    });
    if strays.is_empty() {
        return Err(Failure::failed("the strays have nothing that can be imported").hint(
            "their .cut files are corrupt segments, which may have records that no other stray has: \
             read them with `ottla dump-log` before you purge",
        ));
    }
    let ids: BTreeSet<_> = strays.iter().map(|stray| &stray.topic_id).collect();
    if ids.len() > 1 {
        return Err(
            Failure::failed("the strays belong to several topics of this name")
                .hint("choose one with --topic-id; `ottla stray list` shows the ids"),
        );
    }
    for stray in &strays {
        if let Some(error) = &stray.error {
            return Err(Failure::failed(format!("broker {}: {error}", stray.broker))
                .hint("--broker names the brokers whose copies are considered"));
        }
    }
    // The broker with the chosen copy becomes the leader. Break ties between equal copies by
    // partition number, so that the leaders are spread over the brokers.
    let brokers: BTreeSet<i32> = strays.iter().map(|stray| stray.broker).collect();
    strays.sort_by_cached_key(|stray| {
        let turn =
            brokers.range(..stray.broker).count() + usize::try_from(stray.partition).unwrap_or(0);
        (
            StrayKind::of(stray.id) == StrayKind::WholeLog,
            stray.last_epoch,
            stray.log_end_offset,
            stray.log_start_offset,
            turn % brokers.len(),
        )
    });
    let mut best = BTreeMap::new();
    for stray in strays {
        best.insert(stray.partition, stray);
    }
    Ok(best.into_values().collect())
}

/// Returns the topic's partition count after the import, given that it has `existing` partitions
/// now.
fn partition_count(
    chosen: &[StrayPartition],
    existing: i32,
    requested: Option<i32>,
) -> Outcome<i32> {
    let mut next = existing;
    for stray in chosen {
        if stray.partition < existing {
            return Err(Failure::failed(format!(
                "partition {} exists, and an import never replaces a log",
                stray.partition
            ))
            .hint("--as imports under another name; --partition selects other partitions"));
        }
        if stray.partition > next && requested.is_none() {
            return Err(Failure::failed(format!("partition {next} has no stray"))
                .hint("with --partition-count, partitions without a stray start empty"));
        }
        next = stray.partition.saturating_add(1);
    }
    match requested {
        Some(count) if count < next => Err(Failure::usage(format!(
            "--partition-count must be at least {next}"
        ))),
        requested => Ok(requested.unwrap_or(next)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(partition: i32, broker: i32, last_epoch: i32, log_end_offset: i64) -> StrayPartition {
        StrayPartition::default()
            .with_partition(partition)
            .with_broker(broker)
            .with_last_epoch(last_epoch)
            .with_log_end_offset(log_end_offset)
    }

    #[test]
    fn import_prefers_a_copy_with_a_later_leader_epoch_to_a_longer_copy() {
        let copies = vec![copy(0, 1, 4, 90), copy(0, 2, 5, 70), copy(0, 3, 5, 60)];
        assert_eq!(choose(copies), Ok(vec![copy(0, 2, 5, 70)]));
    }

    #[test]
    fn strays_of_different_topics_with_the_same_name_are_not_imported_together() {
        let other = copy(1, 1, 0, 1).with_topic_id(Some("other".into()));
        assert!(choose(vec![copy(0, 1, 0, 1), other]).is_err());
    }

    #[test]
    fn import_skips_a_stray_that_holds_only_a_corrupt_segment() {
        let corrupt = copy(0, 1, 9, 0)
            .with_id(StrayKind::PossibleLoss.id(1))
            .with_topic_id(Some("unknown".into()));
        assert!(choose(vec![corrupt.clone()]).is_err());
        assert_eq!(
            choose(vec![corrupt, copy(0, 2, 5, 70)]),
            Ok(vec![copy(0, 2, 5, 70)])
        );
    }

    #[test]
    fn import_needs_a_partition_count_to_skip_partitions_and_never_replaces_one() {
        let chosen = [copy(2, 1, 0, 1)];
        assert_eq!(partition_count(&chosen, 2, None), Ok(3));
        assert_eq!(partition_count(&chosen, 0, Some(4)), Ok(4));
        for (existing, requested) in [(0, None), (3, Some(4)), (0, Some(2))] {
            assert!(partition_count(&chosen, existing, requested).is_err());
        }
    }
}

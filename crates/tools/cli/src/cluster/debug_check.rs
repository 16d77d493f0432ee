//! `cluster debug-check`: verifies the replication invariants on a live cluster.
//!
//! The command uses ordinary Kafka requests with the debugging replica id, which followers also
//! serve, so it works with any Kafka-compatible cluster. The checks come from `ottla-invariants`,
//! which the simulator also uses.

mod partition;
mod reading;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use clap::Args;
use ottla_chaos::ReplicaCheck;
use ottla_client::{ClientConfig, PartitionDescription, Topic, TopicPartition};
use ottla_invariants::Violation;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use self::partition::{CheckResult, PartitionCheck};
use crate::{
    arguments::Format,
    failure::{Exit, Failure, Outcome},
    output::{print, print_json},
    pattern::Pattern,
    session::Session,
    text::{counted, one_line},
    time::parse_duration,
    topic::{compacted_topics, describe_partitions, matching_topics},
};

const EXAMPLES: &str = "\
Examples:
  ottla cluster debug-check
  ottla cluster debug-check --topic 'orders-*' --last 100000
  ottla cluster debug-check --patience 2m -o json

Checks, by the name of their guarantee in docs/reference/guarantees.md:
  epoch-fencing              no two brokers name different leaders for one leader epoch
  log-matching               two replicas that have a batch with the same offset and leader epoch are
                             identical up to that batch; leader epochs increase along each log
  isr-completeness           every in-sync replica has the records that were committed when the check began
  monotonic-offsets          no leader's high watermark decreases between two reads;
                             log start <= last stable offset <= high watermark <= log end
  idempotent-writes          each producer's sequence numbers have no gap and no duplicate
  recovery-after-faults      every partition has a leader, and all of its replicas are in sync
  crash-recovery             no log has an offset gap (compacted topics: no batches overlap)
  compaction-keeps-latest    compacted replicas agree on every record that both have, and on the latest
                             value of every key
  deleted-keys-stay-deleted  no replica keeps a key's value but lacks the tombstone that another replica has
  corruption-detected        every batch of every replica has a valid checksum
  consistent-metadata        leader, ISR, ELR and replicas are consistent

A failed check is retried, and reported only if it still fails after --patience.
Acknowledgements to clients, unserved data on disk and controller internals are not checked.

Exit codes: 0 all checks passed, 1 violations found, 2 invalid arguments, 3 no such topic, \
4 no violations, but some replicas could not be queried.";

/// Delay before rechecking the partitions that failed a check.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DebugCheckArguments {
    /// Check only topics matching this name, glob ('orders-*') or '/regex/' (repeatable)
    #[arg(long = "topic", value_name = "PATTERN")]
    topics: Vec<Pattern>,
    /// Treat matching topics as compacted, even if their cleanup.policy has since changed
    /// (repeatable)
    #[arg(long, value_name = "PATTERN")]
    once_compacted: Vec<Pattern>,
    /// Number of most recent records to compare per partition
    #[arg(long, value_name = "RECORDS", default_value_t = 1_000_000,
        value_parser = clap::value_parser!(i64).range(1..))]
    last: i64,
    /// How long to retry failed checks while the cluster converges
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    patience: Duration,
}

#[derive(Default, Serialize)]
struct Report {
    partitions: usize,
    replicas: usize,
    batches: u64,
    violations: Vec<Row>,
    /// Replicas that could not be queried.
    unchecked: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<&'static str>,
    what: String,
}

pub(crate) async fn run(session: &Session, arguments: &DebugCheckArguments) -> Outcome {
    print_report(session.format, check(session, arguments).await?)
}

/// Runs the checks on `topics` for `ottla chaos`.
pub(crate) async fn check_replicas(config: ClientConfig, topics: Vec<String>) -> ReplicaCheck {
    let arguments = DebugCheckArguments {
        topics: topics.iter().filter_map(|name| name.parse().ok()).collect(),
        once_compacted: Vec::new(),
        last: 1_000_000,
        patience: Duration::from_secs(30),
    };
    let checked = async { check(&Session::with_config(config, Format::Json)?, &arguments).await };
    let mut result = ReplicaCheck::default();
    let checked = checked.await.unwrap_or_else(|failure| {
        let reason = failure.context("compare the replicas").message;
        result.unchecked.push(reason);
        BTreeMap::new()
    });
    for (partition, found) in checked {
        let violations = found.violations.iter();
        let violations = violations
            .map(|violation| format!("{partition}: {} ({})", violation.what, violation.id));
        result.violations.extend(violations);
        let unchecked = found.unchecked.iter();
        result
            .unchecked
            .extend(unchecked.map(|what| format!("{partition}: {what}")));
    }
    result
}

async fn check(
    session: &Session,
    arguments: &DebugCheckArguments,
) -> Outcome<BTreeMap<TopicPartition, CheckResult>> {
    let deadline = Instant::now() + arguments.patience;
    let mut checked: BTreeMap<TopicPartition, CheckResult> = BTreeMap::new();
    loop {
        await_brokers(session, deadline).await?;
        let round = round(session, arguments, &checked).await?;
        checked.retain(|partition, found| found.passed() || round.contains_key(partition));
        checked.extend(round);
        let is_done = checked.values().all(CheckResult::passed);
        if is_done || Instant::now() >= deadline {
            recheck_offsets(session, arguments, &mut checked).await?;
            return Ok(checked);
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Waits until every broker in the metadata responds, because an unresponsive broker would cost one
/// timeout for each of its replicas. Fails at `deadline`: without a controller quorum, a dead
/// broker is never removed from the metadata.
async fn await_brokers(session: &Session, deadline: Instant) -> Outcome {
    loop {
        let brokers = session.admin.broker_ids().await?;
        let asking = brokers
            .iter()
            .map(|id| session.admin.describe_topics_of(*id, Some(&[])));
        let responses = futures::future::join_all(asking).await;
        let Some(error) = responses.into_iter().find_map(Result::err) else {
            return Ok(());
        };
        if session.admin.broker_ids().await? == brokers && Instant::now() >= deadline {
            let failure = Failure::from(error).context("a broker does not respond");
            return Err(Failure {
                exit: Exit::Partial,
                ..failure
            });
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Checks every partition that has not passed yet.
async fn round(
    session: &Session,
    arguments: &DebugCheckArguments,
    known: &BTreeMap<TopicPartition, CheckResult>,
) -> Outcome<BTreeMap<TopicPartition, CheckResult>> {
    let topics = matching_topics(session, &arguments.topics).await?;
    let (partitions, _) = describe_partitions(session, &topics).await?;
    let names: Vec<&str> = topics.keys().map(|name| &**name).collect();
    let compacted = compacted_topics(session, &topics).await?;
    let mut views = Vec::new();
    for broker in session.admin.broker_ids().await? {
        // Skip brokers that do not respond: they have no metadata to compare.
        if let Ok(view) = session.admin.describe_topics_of(broker, Some(&names)).await {
            views.push(view);
        }
    }
    let mut round = BTreeMap::new();
    for (partition, description) in partitions {
        if known.get(&partition).is_some_and(CheckResult::passed) {
            continue;
        }
        let check = PartitionCheck {
            id: topic_id(&topics, &partition),
            partition: &partition,
            description: &description,
            last: arguments.last,
            is_compacted: compacted.contains(&partition.topic)
                || arguments
                    .once_compacted
                    .iter()
                    .any(|pattern| pattern.matches(&partition.topic)),
        };
        let found = check.check(&session.admin, &views).await;
        round.insert(partition, found);
    }
    Ok(round)
}

/// Reads every replica's offsets again to verify that none moved backwards. Skips partitions that
/// were deleted or changed leader in between.
async fn recheck_offsets(
    session: &Session,
    arguments: &DebugCheckArguments,
    checked: &mut BTreeMap<TopicPartition, CheckResult>,
) -> Outcome {
    let topics = matching_topics(session, &arguments.topics).await?;
    let (partitions, _) = describe_partitions(session, &topics).await?;
    let mut found = Vec::new();
    for (partition, description) in &partitions {
        if let Some(known) = checked.get(partition) {
            let check = PartitionCheck {
                id: topic_id(&topics, partition),
                partition,
                description,
                last: 0,
                is_compacted: false,
            };
            found.push((
                partition,
                check.recheck_offsets(&session.admin, known).await,
            ));
        }
    }
    if found.iter().all(|(_, violations)| violations.is_empty()) {
        return Ok(());
    }
    let (after, _) = describe_partitions(session, &topics).await?;
    for (partition, violations) in found {
        let epoch =
            |described: &BTreeMap<_, PartitionDescription>| described.get(partition)?.leader_epoch;
        if epoch(&partitions) == epoch(&after)
            && let Some(known) = checked.get_mut(partition)
        {
            known.violations.extend(violations);
        }
    }
    Ok(())
}

fn topic_id(
    topics: &BTreeMap<Arc<str>, Topic>,
    partition: &TopicPartition,
) -> Option<ottla_client::TopicId> {
    topics.get(&partition.topic)?.id
}

fn print_report(format: Format, checked: BTreeMap<TopicPartition, CheckResult>) -> Outcome {
    let mut report = Report::default();
    for (partition, found) in checked {
        let row = |id, what| Row {
            topic: partition.topic.to_string(),
            partition: partition.partition,
            id,
            what,
        };
        report.partitions += 1;
        report.replicas += found.replicas;
        report.batches += found.batches;
        let violations = found.violations.into_iter();
        report
            .violations
            .extend(violations.map(|Violation { id, what }| row(Some(id), what)));
        let unchecked = found.unchecked.into_iter();
        report
            .unchecked
            .extend(unchecked.map(|what| row(None, what)));
    }
    match format {
        Format::Json => print_json(&report)?,
        Format::Table => print(&text(&report))?,
    }
    match (report.violations.len(), report.unchecked.len()) {
        (0, 0) => Ok(()),
        (0, _) => Err(Failure::new(
            Exit::Partial,
            "some replicas could not be queried",
        )),
        (count, _) => Err(Failure::failed(format!("{count} violations"))),
    }
}

fn text(report: &Report) -> String {
    let mut text = String::new();
    for row in report.violations.iter().chain(&report.unchecked) {
        let id = row.id.unwrap_or("?");
        let topic = &row.topic;
        let partition = row.partition;
        text.push_str(&format!(
            "{id} {topic}-{partition}: {}\n",
            one_line(&row.what)
        ));
    }
    text.push_str(&format!(
        "{}, {}, {}: {}\n",
        counted(report.partitions, "partition"),
        counted(report.replicas, "replica"),
        counted(report.batches, "batch"),
        counted(report.violations.len(), "violation")
    ));
    text
}

//! `cluster debug-check`: whether the statements about replicas hold on a live cluster.
//!
//! It asks with Kafka's own requests, as a debugger that any replica answers. So it needs no
//! interface of its own on the brokers, sees nothing that a client may not see, and works on every
//! cluster that speaks the protocol. What is found is judged by `ottla-invariants`, which judges the
//! simulator's clusters too.

mod partition;
mod reading;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use clap::Args;
use ottla_client::{PartitionDescription, Topic, TopicPartition};
use ottla_invariants::Violation;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use self::partition::{Asked, Checked};
use crate::{
    arguments::Format,
    failure::{Exit, Failure, Outcome},
    output::{print, print_json},
    pattern::Pattern,
    session::Session,
    text::one_line,
    time::parse_duration,
    topic::{compacted_topics, describe_partitions, matching_topics},
};

const EXAMPLES: &str = "\
Examples:
  ottla cluster debug-check
  ottla cluster debug-check --topic 'orders-*' --last 100000
  ottla cluster debug-check --patience 2m -o json

Checked are, by their ids in docs/reference/reliability.md:
  R-1   no two brokers name different leaders for one leader epoch
  R-2   replicas with a batch of equal offset and epoch are equal up to it
  R-4   every in-sync replica holds what was committed when the check began
  R-6   no leader's high watermark falls from one look to the next
  R-9   leader epochs rise along each log
  R-16  sequences of each producer have no gap and no repeat
  R-17  log start, last stable offset, high watermark and log end are in order
  R-19  every partition is led, and all of its replicas are in sync
  S-1   no log has a hole (compacted topics: no batches overlap)
  L-1   compacted replicas agree on every record that both have
  L-2   compacted replicas agree on the latest value of every key
  L-3   no replica keeps a value without the tombstone that another one has for it
  P-28  every batch of every replica has its checksum
  C-7   leader, ISR, ELR and replicas fit together

A cluster moves while it is looked at. What does not hold is looked at again, and counts once it still \
does not hold when the patience is over. What clients were told, what is on disk but not served, and \
what the controllers keep to themselves cannot be asked: that is left to the tests.

Exit codes: 0 all hold, 1 some do not, 2 the command line is not acceptable, 3 no such topic, 4 none \
is violated, but not every replica could be asked.";

/// Between two looks at what does not hold.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DebugCheckArguments {
    /// Only topics of this name; a glob such as 'orders-*' or a '/regular expression/' chooses
    /// several; may be repeated
    #[arg(long = "topic", value_name = "PATTERN")]
    topics: Vec<Pattern>,
    /// Treats these topics as compacted although their cleanup.policy no longer says so; may be repeated
    #[arg(long, value_name = "PATTERN")]
    once_compacted: Vec<Pattern>,
    /// Compares so many of the newest records of each partition
    #[arg(long, value_name = "RECORDS", default_value_t = 1_000_000,
        value_parser = clap::value_parser!(i64).range(1..))]
    last: i64,
    /// How long the cluster may take to settle
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    patience: Duration,
}

#[derive(Default, Serialize)]
struct Report {
    partitions: usize,
    replicas: usize,
    batches: u64,
    violations: Vec<Row>,
    /// Replicas that could not be asked.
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
    let deadline = Instant::now() + arguments.patience;
    let mut checked: BTreeMap<TopicPartition, Checked> = BTreeMap::new();
    loop {
        let round = round(session, arguments, &checked).await?;
        checked.retain(|partition, found| found.is_sound() || round.contains_key(partition));
        checked.extend(round);
        let is_done = checked.values().all(Checked::is_sound);
        if is_done || Instant::now() >= deadline {
            look_again(session, arguments, &mut checked).await?;
            return tell(session.format, checked);
        }
        sleep(PAUSE).await;
    }
}

/// Looks at every partition that was not found sound yet.
async fn round(
    session: &Session,
    arguments: &DebugCheckArguments,
    known: &BTreeMap<TopicPartition, Checked>,
) -> Outcome<BTreeMap<TopicPartition, Checked>> {
    let topics = matching_topics(session, &arguments.topics).await?;
    let (partitions, _) = describe_partitions(session, &topics).await?;
    let names: Vec<&str> = topics.keys().map(|name| &**name).collect();
    let compacted = compacted_topics(session, &topics).await?;
    let mut views = Vec::new();
    for broker in session.admin.broker_ids().await? {
        // One that does not answer has no view to contradict.
        if let Ok(view) = session.admin.describe_topics_of(broker, Some(&names)).await {
            views.push(view);
        }
    }
    let mut round = BTreeMap::new();
    for (partition, description) in partitions {
        if known.get(&partition).is_some_and(Checked::is_sound) {
            continue;
        }
        let asked = Asked {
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
        let found = asked.check(&session.admin, &views).await;
        round.insert(partition, found);
    }
    Ok(round)
}

/// What may not go back is looked at twice; a partition that got another leader meanwhile, or is gone,
/// is left out.
async fn look_again(
    session: &Session,
    arguments: &DebugCheckArguments,
    checked: &mut BTreeMap<TopicPartition, Checked>,
) -> Outcome {
    let topics = matching_topics(session, &arguments.topics).await?;
    let (partitions, _) = describe_partitions(session, &topics).await?;
    let mut found = Vec::new();
    for (partition, description) in &partitions {
        if let Some(known) = checked.get(partition) {
            let asked = Asked {
                id: topic_id(&topics, partition),
                partition,
                description,
                last: 0,
                is_compacted: false,
            };
            found.push((partition, asked.look_again(&session.admin, known).await));
        }
    }
    if found.iter().all(|(_, violations)| violations.is_empty()) {
        return Ok(());
    }
    let (after, _) = describe_partitions(session, &topics).await?;
    for (partition, violations) in found {
        let epoch = |of: &BTreeMap<_, PartitionDescription>| of.get(partition)?.leader_epoch;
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

fn tell(format: Format, checked: BTreeMap<TopicPartition, Checked>) -> Outcome {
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
            Exit::Partly,
            "not every replica could be asked",
        )),
        (count, _) => Err(Failure::failed(format!("{count} violations"))),
    }
}

fn text(report: &Report) -> String {
    let mut text = String::new();
    for row in report.violations.iter().chain(&report.unchecked) {
        let (id, topic, partition) = (row.id.unwrap_or("?"), &row.topic, row.partition);
        text.push_str(&format!(
            "{id} {topic}-{partition}: {}\n",
            one_line(&row.what)
        ));
    }
    text.push_str(&format!(
        "{} partitions, {} replicas, {} batches: {} violations\n",
        report.partitions,
        report.replicas,
        report.batches,
        report.violations.len()
    ));
    text
}

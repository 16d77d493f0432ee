//! `topic reassign`: partitions move to other brokers.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use ottla_client::{BrokerId, ErrorCode, Reassignment, TopicPartition};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{plan, select};
use crate::{
    arguments::Format,
    failure::{Exit, Failure, Outcome},
    items::{TopicSlice, numbers, parse_broker, parse_placement, show_ids},
    output::{Columns, Report, print, print_json},
    session::Session,
    time::parse_duration,
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  ottla topic reassign execute orders:0=2,3,1 orders:1=3,1,2 --wait 10m
  ottla topic reassign plan orders --brokers 2,3,4 > plan.json
  ottla topic reassign execute --file plan.json
  ottla topic reassign list
  ottla topic reassign verify --file plan.json
  ottla topic reassign cancel orders:0";

/// Pause between two looks at what is moving.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

#[derive(Debug, Subcommand)]
pub(crate) enum ReassignCommand {
    /// Lists the partitions on the move
    #[command(after_help = EXAMPLES)]
    List,
    /// Prints a plan that spreads topics over brokers, as JSON, and changes nothing
    #[command(after_help = EXAMPLES)]
    Plan(PlanArguments),
    /// Moves partitions
    #[command(after_help = EXAMPLES)]
    Execute(ExecuteArguments),
    /// Calls moves off: partitions go back to where they were
    #[command(after_help = EXAMPLES)]
    Cancel(CancelArguments),
    /// Says whether partitions are where they should be; exit code 1 if one is not
    #[command(after_help = EXAMPLES)]
    Verify(PlacementArguments),
}

#[derive(Debug, Args)]
pub(crate) struct PlanArguments {
    /// The topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// The brokers that may have replicas; all live ones if not given
    #[arg(long, value_name = "BROKERS", value_delimiter = ',', value_parser = parse_broker)]
    brokers: Vec<BrokerId>,
    /// Number of replicas; as many as now if not given
    #[arg(long, short = 'r', value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    replication_factor: Option<u16>,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct PlacementArguments {
    /// Where a partition is to be: TOPIC:PARTITION=BROKER,BROKER,…; the first one is its preferred
    /// leader
    #[arg(value_name = "PLACEMENT", value_parser = parse_placement)]
    placements: Vec<(TopicPartition, Vec<BrokerId>)>,
    /// A plan, as `plan` and Kafka's own tool write it
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct ExecuteArguments {
    #[command(flatten)]
    placement: PlacementArguments,
    /// Waits until all have arrived, for at most this long
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
}

#[derive(Debug, Args)]
pub(crate) struct CancelArguments {
    /// Topics, or some of their partitions: TOPIC or TOPIC:0,1
    #[arg(
        value_name = "TOPIC[:PARTITIONS]",
        required_unless_present = "all",
        conflicts_with = "all"
    )]
    slices: Vec<TopicSlice>,
    /// All that are on the move
    #[arg(long)]
    all: bool,
}

pub(crate) async fn run(session: &Session, command: ReassignCommand) -> Outcome {
    match command {
        ReassignCommand::List => list(session).await,
        ReassignCommand::Plan(arguments) => plan(session, &arguments).await,
        ReassignCommand::Execute(arguments) => execute(session, arguments).await,
        ReassignCommand::Cancel(arguments) => cancel(session, &arguments).await,
        ReassignCommand::Verify(arguments) => verify(session, arguments).await,
    }
}

#[derive(Serialize)]
struct Moving {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    adding: Vec<i32>,
    removing: Vec<i32>,
}

async fn list(session: &Session) -> Outcome {
    let moving = session.admin.list_reassignments().await?;
    if session.format == Format::Json {
        let rows = moving.iter().map(|(partition, of)| Moving {
            topic: partition.topic.to_string(),
            partition: partition.partition,
            replicas: numbers(&of.replicas),
            adding: numbers(&of.adding),
            removing: numbers(&of.removing),
        });
        return print_json(&rows.collect::<Vec<_>>());
    }
    let mut columns = Columns::new(&["TOPIC", "PARTITION#", "REPLICAS", "ADDING", "REMOVING"]);
    for (partition, of) in &moving {
        columns.row([
            partition.topic.to_string(),
            partition.partition.to_string(),
            show_ids(&of.replicas),
            show_ids(&of.adding),
            show_ids(&of.removing),
        ]);
    }
    columns.print()
}

async fn plan(session: &Session, arguments: &PlanArguments) -> Outcome {
    let names: Vec<&str> = arguments.topics.iter().map(String::as_str).collect();
    let topics = select::named(session, &names).await?;
    let mut brokers = arguments.brokers.clone();
    if brokers.is_empty() {
        brokers = session.admin.broker_ids().await?;
    }
    brokers.sort_unstable();
    brokers.dedup();
    let mut wanted = BTreeMap::new();
    for (name, topic) in &topics {
        for (number, partition) in &topic.partitions {
            let factor = arguments
                .replication_factor
                .map_or(partition.replicas.len(), usize::from);
            wanted.insert(TopicPartition::new(name.clone(), *number), factor);
        }
    }
    let placements = plan::spread(&wanted, &brokers)?;
    print(&plan::encode(&placements)?)
}

fn placements(arguments: PlacementArguments) -> Outcome<BTreeMap<TopicPartition, Vec<BrokerId>>> {
    let mut all = BTreeMap::new();
    let from_file = match arguments.file {
        Some(file) => plan::read(&file)?,
        None => Vec::new(),
    };
    for (partition, replicas) in from_file.into_iter().chain(arguments.placements) {
        if all.insert(partition.clone(), replicas).is_some() {
            return Err(Failure::usage(format!("{partition} is placed twice")));
        }
    }
    Ok(all)
}

async fn execute(session: &Session, arguments: ExecuteArguments) -> Outcome {
    let wanted = placements(arguments.placement)?;
    let moves = wanted
        .iter()
        .map(|(partition, replicas)| (partition.clone(), Some(replicas.clone())))
        .collect();
    let results = session.admin.alter_reassignments(&moves).await?;
    let mut report = Report::new(session.format);
    for (partition, result) in results {
        let to = wanted.get(&partition).map_or(&[][..], Vec::as_slice);
        let done = format!("moves to {}", show_ids(to));
        report.add(partition.to_string(), done, result);
    }
    report.end()?;
    match arguments.wait {
        Some(patience) => arrive(session, &wanted, patience).await,
        None => Ok(()),
    }
}

/// Waits until none of these partitions is on the move.
async fn arrive(
    session: &Session,
    wanted: &BTreeMap<TopicPartition, Vec<BrokerId>>,
    patience: Duration,
) -> Outcome {
    let deadline = Instant::now() + patience;
    loop {
        let moving = session.admin.list_reassignments().await?;
        let left = wanted
            .keys()
            .filter(|partition| moving.contains_key(*partition));
        let left = left.count();
        if left == 0 {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(
                Failure::failed(format!("{left} partitions are still on the move"))
                    .hint("they go on moving: `ottla topic reassign list` shows them"),
            );
        }
        sleep(LOOK_AGAIN).await;
    }
}

async fn cancel(session: &Session, arguments: &CancelArguments) -> Outcome {
    let moving = session.admin.list_reassignments().await?;
    let partitions: Vec<TopicPartition> = match arguments.all {
        true => moving.into_keys().collect(),
        false => select::partitions_of(session, &arguments.slices).await?,
    };
    if partitions.is_empty() {
        return Err(Failure::not_found("nothing is on the move"));
    }
    let moves = partitions
        .into_iter()
        .map(|partition| (partition, None))
        .collect();
    let results = session.admin.alter_reassignments(&moves).await?;
    let mut report = Report::new(session.format);
    for (partition, result) in results {
        let result = result.map_err(|refusal| match refusal.code {
            ErrorCode::NoReassignmentInProgress => Failure::not_found("it is not on the move"),
            _ => refusal.into(),
        });
        report.add(partition.to_string(), "stays where it was", result);
    }
    report.end()
}

async fn verify(session: &Session, arguments: PlacementArguments) -> Outcome {
    let wanted = placements(arguments)?;
    let names: std::collections::BTreeSet<&str> =
        wanted.keys().map(|partition| &*partition.topic).collect();
    let names: Vec<&str> = names.into_iter().collect();
    let topics = select::named(session, &names).await?;
    let moving = session.admin.list_reassignments().await?;
    let now = select::from_metadata(&topics);
    let mut report = Report::new(session.format);
    for (partition, replicas) in &wanted {
        let state = match now.get(partition) {
            None => Err(Failure::not_found("there is no such partition")),
            Some(known) => placed(moving.get(partition), &known.replicas, replicas),
        };
        report.add(partition.to_string(), "is in place", state);
    }
    report.end()
}

fn placed(
    moving: Option<&Reassignment>,
    now: &[BrokerId],
    wanted: &[BrokerId],
) -> Result<(), Failure> {
    match moving {
        Some(of) => Err(Failure::new(
            Exit::Failed,
            format!(
                "on the move: {} to come, {} to go",
                show_ids(&of.adding),
                show_ids(&of.removing)
            ),
        )),
        None if now == wanted => Ok(()),
        None => Err(Failure::failed(format!("is on {}", show_ids(now)))),
    }
}

//! `topic reassign`: moves partition replicas between brokers (KIP-455).

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};

use clap::{Args, Subcommand};
use ottla_client::{BrokerId, ErrorCode, Node, Reassignment, TopicPartition};
use ottla_placement::{Broker, BrokerState, Goals, Partition, Site};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{plan, select};
use crate::{
    arguments::Format,
    failure::{Exit, Failure, Outcome},
    items::{TopicSlice, numbers, parse_broker, parse_placement, show_ids},
    output::{Columns, Report, print, print_json},
    session::Session,
    text::counted,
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

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Subcommand)]
pub(crate) enum ReassignCommand {
    /// List the reassignments in progress
    #[command(after_help = EXAMPLES)]
    List,
    /// Print a JSON plan that balances topics over brokers and racks (Ottla balances automatically,
    /// unless partitions were assigned by hand)
    #[command(after_help = EXAMPLES)]
    Plan(PlanArguments),
    /// Start reassignments
    #[command(after_help = EXAMPLES)]
    Execute(ExecuteArguments),
    /// Cancel reassignments and restore the original replicas
    #[command(after_help = EXAMPLES)]
    Cancel(CancelArguments),
    /// Check that partitions have their target replicas (non-zero exit code if not)
    #[command(after_help = EXAMPLES)]
    Verify(PlacementArguments),
}

#[derive(Debug, Args)]
pub(crate) struct PlanArguments {
    /// Topics to include in the plan
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Brokers to place replicas on (default: all live brokers)
    #[arg(long, value_name = "BROKERS", value_delimiter = ',', value_parser = parse_broker)]
    brokers: Vec<BrokerId>,
    /// Replication factor (default: unchanged)
    #[arg(long, short = 'r', value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    replication_factor: Option<u16>,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct PlacementArguments {
    /// Target replicas, as TOPIC:PARTITION=BROKER,BROKER,…; the first is the preferred leader
    #[arg(value_name = "PLACEMENT", value_parser = parse_placement)]
    placements: Vec<(TopicPartition, Vec<BrokerId>)>,
    /// JSON plan from `reassign plan` or kafka-reassign-partitions.sh
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct ExecuteArguments {
    #[command(flatten)]
    placement: PlacementArguments,
    /// Wait up to this long for the reassignments to finish
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
}

#[derive(Debug, Args)]
pub(crate) struct CancelArguments {
    /// Topics or partitions, as TOPIC or TOPIC:0,1
    #[arg(
        value_name = "TOPIC[:PARTITIONS]",
        required_unless_present = "all",
        conflicts_with = "all"
    )]
    slices: Vec<TopicSlice>,
    /// Cancel all reassignments in progress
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
        let rows = moving.iter().map(|(partition, reassignment)| Moving {
            topic: partition.topic.to_string(),
            partition: partition.partition,
            replicas: numbers(&reassignment.replicas),
            adding: numbers(&reassignment.adding),
            removing: numbers(&reassignment.removing),
        });
        return print_json(&rows.collect::<Vec<_>>());
    }
    let mut columns = Columns::new(&["TOPIC", "PARTITION#", "REPLICAS", "ADDING", "REMOVING"]);
    for (partition, reassignment) in &moving {
        columns.row([
            partition.topic.to_string(),
            partition.partition.to_string(),
            show_ids(&reassignment.replicas),
            show_ids(&reassignment.adding),
            show_ids(&reassignment.removing),
        ]);
    }
    columns.print()
}

async fn plan(session: &Session, arguments: &PlanArguments) -> Outcome {
    let names: Vec<&str> = arguments.topics.iter().map(String::as_str).collect();
    let topics = select::named(session, &names).await?;
    let live = session.admin.describe_cluster().await?.brokers;
    let brokers = sites(&live, &arguments.brokers)?;
    let moving = session.admin.list_reassignments().await?;
    let mut ids = Vec::new();
    let mut partitions = Vec::new();
    for (id, partition) in select::from_metadata(&topics) {
        let mut replicas = partition.replicas.clone();
        let mut factor = replicas.len();
        // During a reassignment, the list has both the old and the new replicas.
        if let Some(moving) = moving.get(&id) {
            replicas.clone_from(&moving.replicas);
            factor = replicas.len().saturating_sub(moving.removing.len());
            replicas.retain(|broker| !moving.adding.contains(broker));
        }
        ids.push(id);
        partitions.push(Partition {
            replicas,
            replication_factor: arguments.replication_factor.map_or(factor, usize::from),
            ..Partition::default()
        });
    }
    let goals = Goals {
        optional: true,
        tolerance_percent: 0,
        disk_percent_max: 100,
    };
    let planned = ottla_placement::plan(&brokers, &partitions, goals);
    if let Some(&(at, _)) = planned.blocked.iter().min_by_key(|(at, _)| *at) {
        let id = &ids[at];
        let factor = partitions[at].replication_factor;
        let count = brokers.len();
        return Err(Failure::usage(format!(
            "{id} needs {factor} replicas but has only {} to choose from",
            counted(count, "broker")
        )));
    }
    let mut targets = Vec::from_iter(partitions.into_iter().map(|partition| partition.replicas));
    for step in planned.moves {
        targets[step.partition] = step.replicas;
    }
    print(&plan::encode(&ids.into_iter().zip(targets).collect())?)
}

/// Returns the `wanted` brokers with their racks, or all live brokers if none is named.
fn sites<'a>(live: &'a [Node], wanted: &[BrokerId]) -> Outcome<Vec<Broker<'a>>> {
    let racks = BTreeMap::from_iter(live.iter().map(|node| (node.id, node.rack.as_deref())));
    let mut brokers = BTreeSet::from_iter(wanted);
    if brokers.is_empty() {
        brokers.extend(racks.keys());
    }
    let site = |&broker| match racks.get(&broker) {
        None if racks.values().any(Option::is_some) => Err(Failure::usage(format!(
            "broker {broker} is not live, so its rack is unknown"
        ))),
        rack => Ok(Broker {
            site: Site {
                broker,
                rack: rack.copied().flatten(),
            },
            state: BrokerState::Open,
            disk: None,
        }),
    };
    brokers.into_iter().map(site).collect()
}

fn placements(arguments: PlacementArguments) -> Outcome<BTreeMap<TopicPartition, Vec<BrokerId>>> {
    let mut all = BTreeMap::new();
    let from_file = match arguments.file {
        Some(file) => plan::read(&file)?,
        None => Vec::new(),
    };
    for (partition, replicas) in from_file.into_iter().chain(arguments.placements) {
        if all.insert(partition.clone(), replicas).is_some() {
            return Err(Failure::usage(format!("{partition} is listed twice")));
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
        let done = format!("is moving to {}", show_ids(to));
        report.add(partition.to_string(), done, result);
    }
    report.end()?;
    match arguments.wait {
        Some(timeout) => wait_for_completion(session, &wanted, timeout).await,
        None => Ok(()),
    }
}

/// Waits until none of the `wanted` partitions is being reassigned, or fails after the timeout.
async fn wait_for_completion(
    session: &Session,
    wanted: &BTreeMap<TopicPartition, Vec<BrokerId>>,
    timeout: Duration,
) -> Outcome {
    let deadline = Instant::now() + timeout;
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
            return Err(Failure::failed(format!(
                "still reassigning {}",
                counted(left, "partition")
            ))
            .hint("the reassignments continue: see `ottla topic reassign list`"));
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn cancel(session: &Session, arguments: &CancelArguments) -> Outcome {
    let moving = session.admin.list_reassignments().await?;
    let partitions: Vec<TopicPartition> = if arguments.all {
        moving.into_keys().collect()
    } else {
        select::partitions_of(session, &arguments.slices).await?
    };
    if partitions.is_empty() {
        return Err(Failure::not_found("no reassignment in progress"));
    }
    let moves = partitions
        .into_iter()
        .map(|partition| (partition, None))
        .collect();
    let results = session.admin.alter_reassignments(&moves).await?;
    let mut report = Report::new(session.format);
    for (partition, result) in results {
        let result = result.map_err(|rejection| match rejection.code {
            ErrorCode::NoReassignmentInProgress => Failure::not_found("not being reassigned"),
            _ => rejection.into(),
        });
        report.add(partition.to_string(), "reassignment cancelled", result);
    }
    report.end()
}

async fn verify(session: &Session, arguments: PlacementArguments) -> Outcome {
    let wanted = placements(arguments)?;
    let names: BTreeSet<&str> = wanted.keys().map(|partition| &*partition.topic).collect();
    let names: Vec<&str> = names.into_iter().collect();
    let topics = select::named(session, &names).await?;
    let moving = session.admin.list_reassignments().await?;
    let now = select::from_metadata(&topics);
    let mut report = Report::new(session.format);
    for (partition, replicas) in &wanted {
        let state = match now.get(partition) {
            None => Err(Failure::not_found("there is no such partition")),
            Some(known) => check_placement(moving.get(partition), &known.replicas, replicas),
        };
        report.add(partition.to_string(), "is in place", state);
    }
    report.end()
}

fn check_placement(
    moving: Option<&Reassignment>,
    now: &[BrokerId],
    wanted: &[BrokerId],
) -> Result<(), Failure> {
    match moving {
        Some(reassignment) => Err(Failure::new(
            Exit::Failed,
            format!(
                "reassignment in progress: adding {}, removing {}",
                show_ids(&reassignment.adding),
                show_ids(&reassignment.removing)
            ),
        )),
        None if now == wanted => Ok(()),
        None => Err(Failure::failed(format!("is on {}", show_ids(now)))),
    }
}

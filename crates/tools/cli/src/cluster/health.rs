//! `ottla cluster health`: whether the cluster is healthy, or a node may be stopped.

use std::{collections::BTreeSet, time::Duration};

use clap::Args;
use ottla_client::{BrokerId, Health, Link, NodeStatus, Problem};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::{
    arguments::Format,
    failure::{Exit, Failure, Outcome},
    items::{or_dash, parse_broker},
    output::{Columns, print, print_json},
    session::Session,
    text::{one_line, show_state},
    time::parse_duration,
};

const EXAMPLES: &str = "\
The exit code is 0 only if the cluster is healthy or, with --safe-to-stop, if the node can be stopped.
A check that cannot be made counts as failed. The user therefore needs DESCRIBE on the cluster and on all
topics, and for --safe-to-stop also DESCRIBE_CONFIGS on the topics.

A new cluster is healthy once all its voters, and the brokers on those nodes, have joined. Other brokers
are unknown until they first register, so pass the expected number of brokers with --brokers.

Examples:
  ottla cluster health
  ottla cluster health --wait 2m -o json
  ottla cluster health --wait --brokers 6
  ottla cluster health --safe-to-stop 2 --wait && systemctl restart ottla";

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of affected topics to list for one problem.
const TOPICS_SHOWN: usize = 5;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct HealthArguments {
    /// Repeat the check until it passes, for at most this long (default: 5m)
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "5m", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// Also require that at least this many brokers have registered
    #[arg(long, value_name = "COUNT", conflicts_with = "safe_to_stop")]
    brokers: Option<usize>,
    /// Check instead that the quorum and every partition would work without this node
    #[arg(long, value_name = "NODE", value_parser = parse_broker)]
    safe_to_stop: Option<BrokerId>,
}

pub(crate) async fn run(session: &Session, arguments: &HealthArguments) -> Outcome {
    let began = Instant::now();
    let mut reported = BTreeSet::new();
    loop {
        let mut health = session.admin.health().await;
        let mut problems = health.problems();
        problems.extend(too_few_brokers(&health, arguments.brokers.unwrap_or(0)));
        let obstacles = match arguments.safe_to_stop {
            Some(node) => health.risks_of_stopping(node),
            None => problems.clone(),
        };
        let left = arguments
            .wait
            .unwrap_or_default()
            .saturating_sub(began.elapsed());
        if obstacles.is_empty() || left.is_zero() {
            if problems.is_empty() && arguments.safe_to_stop.is_none() {
                health
                    .notices
                    .extend(super::upgrade::reminder(session).await);
            }
            let shown = match session.format {
                Format::Json => print_json(&to_json(&health, &problems, arguments.safe_to_stop)),
                Format::Table => show(&health, arguments.safe_to_stop, &obstacles),
            };
            // If stdout is a closed pipe, `shown` has exit code 0. Return it only if all is well.
            return if obstacles.is_empty() {
                shown
            } else {
                Err(Failure::already_reported(Exit::Failed))
            };
        }
        let reason = Vec::from_iter(obstacles.iter().map(ToString::to_string)).join("; ");
        // Reasons can alternate, such as when each attempt tries another bootstrap address.
        if reported.insert(reason.clone()) {
            eprintln!("waiting: {reason}");
        }
        sleep(POLL_INTERVAL.min(left)).await;
    }
}

fn too_few_brokers(health: &Health, expected: usize) -> Option<Problem> {
    let statuses = health.brokers.values();
    let registered = statuses
        .filter(|status| **status != NodeStatus::NotRegistered)
        .count();
    (registered < expected).then_some(Problem::TooFewBrokers {
        registered,
        expected,
    })
}

fn show(health: &Health, node: Option<BrokerId>, obstacles: &[Problem]) -> Outcome {
    let not = if obstacles.is_empty() { "" } else { "NOT " };
    let mut text = match node {
        Some(node) => format!("it is {not}safe to stop node {node}\n"),
        None => format!("the cluster is {not}healthy\n"),
    };
    for problem in obstacles {
        let line = format!("{problem}{}", details(problem));
        text += &format!("  {}\n", one_line(&line));
    }
    for (id, dirs) in &health.degraded_dirs {
        for (path, condition) in dirs {
            let line = format!("log directory {path} of broker {id}: {condition}");
            text += &format!("  {}\n", one_line(&line));
        }
    }
    for (id, problems) in &health.bucket_problems {
        for problem in problems {
            text += &format!("  the bucket on broker {id}: {}\n", one_line(problem));
        }
    }
    for problem in &health.mirror_problems {
        text += &format!("  {}\n", one_line(problem));
    }
    for notice in &health.notices {
        text += &format!("  note: {notice}\n");
    }
    if obstacles.is_empty() {
        text += &format!("  partitions checked: {}\n", health.partitions.len());
        let slowest = health
            .links
            .iter()
            .filter_map(|link| link.round_trip_ms)
            .max();
        if let Some(ms) = slowest.filter(|_| node.is_none()) {
            let count = health.links.len();
            text += &format!("  {count} links checked; the longest round trip is {ms} ms\n");
        }
    }
    print(&text)?;
    if health.brokers.is_empty() {
        return Ok(());
    }
    print("\n")?;
    let mut columns = Columns::new(&["NODE#", "BROKER", "CONTROLLER"]);
    for id in node_ids(health) {
        let controller = match health.controllers.get(&id) {
            _ if health.controllers.is_empty() => Some("unknown"),
            Some(_) if health.active_controller == Some(id) => Some("active"),
            status => status.map(|status| status.label()),
        };
        let flags = health.flags.get(&id).cloned().unwrap_or_default();
        let broker = health
            .brokers
            .get(&id)
            .map(|status| show_state(status.label(), &flags));
        columns.row([id.to_string(), or_dash(broker), or_dash(controller)]);
    }
    columns.print()
}

/// Returns the details to print after a problem's message: the consequence, the evidence, or the
/// first few affected topics.
fn details(problem: &Problem) -> String {
    if *problem == Problem::NoQuorum {
        return ": no leader can be elected, and the state of the partitions is unknown".to_owned();
    }
    if let Some(evidence) = problem.evidence() {
        return format!(": {evidence}");
    }
    let topics = problem.partitions().chunk_by(|a, b| a.topic == b.topic);
    let mut names = Vec::from_iter(topics.map(|partitions| match partitions {
        [only] => only.to_string(),
        _ => format!("{} of {}", partitions.len(), partitions[0].topic),
    }));
    if names.len() > TOPICS_SHOWN {
        names.truncate(TOPICS_SHOWN);
        names.push("and more (see -o json)".to_owned());
    }
    if names.is_empty() {
        String::new()
    } else {
        format!(": {}", names.join(", "))
    }
}

fn node_ids(health: &Health) -> BTreeSet<BrokerId> {
    let ids = health.brokers.keys().chain(health.controllers.keys());
    ids.copied().collect()
}

fn link_to_json(link: &Link) -> Value {
    json!({
        "role": link.kind.role(),
        "from": link.from.get(),
        "to": link.to.get(),
        "address": link.address,
        "state": link.state.name(),
        "round_trip_ms": link.round_trip_ms,
        "waiting_ms": link.waiting_ms,
    })
}

fn to_json(health: &Health, problems: &[Problem], node: Option<BrokerId>) -> Value {
    let list = |problems: &[Problem]| {
        Vec::from_iter(problems.iter().map(|problem| {
            let partitions = problem.partitions().iter().map(ToString::to_string);
            let partitions = Vec::from_iter(partitions);
            let mut row = json!({"message": problem.to_string(), "partitions": partitions});
            if let Some(evidence) = problem.evidence() {
                row["evidence"] = json!(evidence);
            }
            row
        }))
    };
    let nodes = node_ids(health).into_iter().map(|id| {
        let own = health
            .degradations
            .iter()
            .filter(|found| found.broker == id);
        let own = own.map(|found| json!({"kind": found.kind.name(), "evidence": found.evidence}));
        json!({
            "id": id.get(),
            "broker": health.brokers.get(&id).copied().map(NodeStatus::label),
            "flags": health.flags.get(&id).cloned().unwrap_or_default(),
            "impairments": Vec::from_iter(own),
            "impaired_dirs": health.degraded_dirs.get(&id),
            "bucket_problems": health.bucket_problems.get(&id).cloned().unwrap_or_default(),
            "controller": health.controllers.get(&id).copied().map(NodeStatus::label),
        })
    });
    let mut result = json!({
        "healthy": problems.is_empty(),
        "problems": list(problems),
        "mirror_problems": health.mirror_problems,
        "notices": health.notices,
        "active_controller": health.active_controller.map(BrokerId::get),
        "nodes": Vec::from_iter(nodes),
        "links": Vec::from_iter(health.links.iter().map(link_to_json)),
    });
    if let Some(node) = node {
        let risks = health.risks_of_stopping(node);
        result["safe_to_stop"] = json!(risks.is_empty());
        result["risks"] = json!(list(&risks));
    }
    result
}

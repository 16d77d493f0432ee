//! Shows the balancer's status, and waits for its moves.

use std::time::Duration;

use ottla_client::{AdminError, BalancedPartition, BalancerScope, BalancerStatus, MoveState};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    arguments::Format,
    failure::{Failure, Outcome},
    items::or_dash,
    output::{Columns, print, print_json},
    session::Session,
    text::{counted, one_line, show_bytes},
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long `--wait` tolerates blocked partitions or an unresponsive cluster before it fails. A
/// broker restart causes both for a short time.
const PATIENCE: Duration = Duration::from_secs(60);
/// Maximum number of partitions to print in a table or an error report.
const ROWS_MAX: usize = 50;

/// Returns the balancer's status for `scope`, and fails if a partition there cannot move. With
/// `wait`, polls until no partition in `scope` is left to move.
pub(crate) async fn follow(
    session: &Session,
    scope: BalancerScope<'_>,
    wait: bool,
) -> Outcome<BalancerStatus> {
    let mut status = session.admin.describe_balancer(scope).await?;
    check(&status)?;
    let mut shown = String::new();
    let mut progressed_at = Instant::now();
    while wait && status.blocked + status.moving + status.planned > 0 {
        let line = summary(&status);
        if line != shown {
            eprintln!("{line}");
            shown = line;
        }
        sleep(POLL_INTERVAL).await;
        let is_overdue = progressed_at.elapsed() > PATIENCE;
        match session.admin.describe_balancer(scope).await {
            Ok(next) => status = next,
            Err(AdminError::Rejected(error)) if !error.code.is_retriable() => {
                return Err(error.into());
            }
            Err(error) if is_overdue => return Err(error.into()),
            Err(_) => continue,
        }
        let is_load_balancing_delayed = status.waiting.is_some()
            && matches!(scope, BalancerScope::Cluster)
            && status.planned > 0;
        let is_stuck = status.moving <= 0 && (status.blocked != 0 || is_load_balancing_delayed);
        if !is_stuck {
            progressed_at = Instant::now();
        } else if is_overdue {
            check(&status)?;
            let reason = status.waiting.as_deref().unwrap_or_default();
            return Err(Failure::failed(one_line(reason)));
        }
    }
    Ok(status)
}

/// Prints why each blocked partition cannot move, and fails if any partition is blocked.
fn check(status: &BalancerStatus) -> Outcome {
    if status.blocked == 0 {
        return Ok(());
    }
    let blocked = status
        .partitions
        .iter()
        .filter(|partition| partition.state.parse() == Ok(MoveState::Blocked));
    for row in blocked.take(ROWS_MAX) {
        let line = format!("{}-{}: {}", row.topic, row.partition, row.reason);
        eprintln!("ottla: {}", one_line(&line));
    }
    Err(Failure::failed(format!("{} cannot move", counted(status.blocked, "partition"))).hint(
        "the request stays in effect and continues when it can: see `ottla cluster balance --dry-run`",
    ))
}

fn summary(status: &BalancerStatus) -> String {
    let moving = status.moving;
    let planned = status.planned;
    let blocked = status.blocked;
    let bytes = show_bytes(status.copy_bytes.unsigned_abs());
    match (moving + planned + blocked, &status.waiting) {
        (0, _) => "nothing to move".to_owned(),
        (_, waiting) => {
            let waiting = waiting.as_ref().filter(|_| moving == 0 && planned > 0);
            let waiting = waiting.map(|reason| format!("; {}", one_line(reason)));
            format!(
                "{} moving, {planned} planned, {blocked} blocked; {bytes} to copy{}",
                counted(moving, "partition"),
                waiting.unwrap_or_default()
            )
        }
    }
}

pub(crate) fn show(session: &Session, status: &BalancerStatus) -> Outcome {
    if session.format == Format::Json {
        return print_json(&to_json(status));
    }
    let mut columns = Columns::new(&[
        "BROKER#",
        "RACK",
        "STATE",
        "REPLICAS#",
        "LEADERS#",
        "SIZE#",
        "DISK#",
    ]);
    for broker in &status.brokers {
        let conditions =
            Vec::from_iter(broker.conditions.iter().map(|condition| condition.as_str())).join(", ");
        let percent = (broker.disk_percent >= 0).then(|| format!("{}%", broker.disk_percent));
        columns.row([
            broker.id.to_string(),
            or_dash(broker.rack.as_ref()),
            if conditions.is_empty() {
                "up".to_owned()
            } else {
                conditions
            },
            broker.replicas.to_string(),
            broker.leaders.to_string(),
            show_bytes(broker.size_bytes.unsigned_abs()),
            or_dash(percent),
        ]);
    }
    let mut text = columns.text();
    if !status.partitions.is_empty() {
        text += &format!("\n{}", partitions(&status.partitions));
    }
    text += &format!("\n{}\n", summary(status));
    for outlook in status
        .brokers
        .iter()
        .filter_map(|broker| broker.outlook.as_deref())
    {
        text += &format!("{}\n", one_line(outlook));
    }
    if status.paused {
        text += "the balancer is paused: `ottla cluster balance resume` continues\n";
    }
    if status.unmanaged > 0 {
        text += &format!(
            "load balancing skips {} until `ottla cluster balance adopt`\n",
            counted(status.unmanaged, "partition")
        );
    }
    print(&text)
}

fn partitions(rows: &[BalancedPartition]) -> String {
    let mut columns = Columns::new(&[
        "TOPIC",
        "PARTITION#",
        "STATE",
        "FROM",
        "TO",
        "COPY#",
        "REASON",
    ]);
    let ids = |ids: &[i32]| Vec::from_iter(ids.iter().map(i32::to_string)).join(",");
    for row in rows.iter().take(ROWS_MAX) {
        columns.row([
            row.topic.to_string(),
            row.partition.to_string(),
            row.state.to_string(),
            ids(&row.replicas),
            ids(&row.target),
            show_bytes(row.copy_bytes.unsigned_abs()),
            row.reason.to_string(),
        ]);
    }
    let more = if rows.len() > ROWS_MAX {
        "(-o json lists more)\n"
    } else {
        ""
    };
    columns.text() + more
}

fn to_json(status: &BalancerStatus) -> serde_json::Value {
    let brokers = status.brokers.iter().map(|broker| {
        json!({
            "id": broker.id,
            "rack": broker.rack.as_deref(),
            "conditions": Vec::from_iter(broker.conditions.iter().map(|condition| condition.as_str())),
            "replicas": broker.replicas,
            "leaders": broker.leaders,
            "size_bytes": broker.size_bytes,
            "disk_percent": (broker.disk_percent >= 0).then_some(broker.disk_percent),
            "outlook": broker.outlook.as_deref(),
        })
    });
    let partitions = status.partitions.iter().map(|partition| {
        json!({
            "topic": partition.topic.as_str(),
            "partition": partition.partition,
            "state": partition.state.as_str(),
            "replicas": partition.replicas,
            "target": partition.target,
            "copy_bytes": partition.copy_bytes,
            "reason": partition.reason.as_str(),
        })
    });
    json!({
        "paused": status.paused,
        "waiting": status.waiting.as_deref(),
        "blocked": status.blocked,
        "moving": status.moving,
        "planned": status.planned,
        "copy_bytes": status.copy_bytes,
        "unmanaged": status.unmanaged,
        "brokers": Vec::from_iter(brokers),
        "partitions": Vec::from_iter(partitions),
    })
}

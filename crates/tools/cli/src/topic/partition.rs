//! `topic describe-partition`: combines a partition's metadata, the leader's offsets and each
//! replica's log state.

use std::{collections::BTreeMap, time::Duration};

use clap::Args;
use ottla_client::{
    Admin, BrokerId, ErrorCode, IsolationLevel, OffsetSpec, PartitionDescription, TopicPartition,
};
use serde::Serialize;

use super::select;
use crate::{
    arguments::Format,
    failure::{Failure, Outcome},
    items::{numbers, or_dash, show_ids},
    output::{Columns, print, print_json},
    session::Session,
    text::show_bytes,
};

const EXAMPLES: &str = "\
Examples:
  ottla topic describe-partition orders 0
  ottla topic describe-partition orders 0 -o json";

/// Timeout for querying one replica. It is short because the broker may be down.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PartitionArguments {
    /// Topic name
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// Partition number
    #[arg(value_name = "PARTITION", value_parser = clap::value_parser!(i32).range(0..))]
    partition: i32,
}

#[derive(Serialize)]
struct Described {
    topic: String,
    id: Option<String>,
    partition: i32,
    leader: Option<i32>,
    leader_epoch: Option<i32>,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    elr: Option<Vec<i32>>,
    last_known_elr: Option<Vec<i32>>,
    offline_replicas: Vec<i32>,
    log_start_offset: Option<i64>,
    last_stable_offset: Option<i64>,
    high_watermark: Option<i64>,
    replica_logs: Vec<ReplicaLog>,
}

#[derive(Serialize)]
struct ReplicaLog {
    broker: i32,
    role: &'static str,
    in_sync: bool,
    log_end_offset: Option<i64>,
    /// Number of offsets by which the replica is behind the high watermark.
    lag: Option<i64>,
    size_bytes: Option<i64>,
    log_dir: Option<String>,
    error: Option<String>,
}

pub(crate) async fn run(session: &Session, arguments: &PartitionArguments) -> Outcome {
    let name = arguments.topic.as_str();
    let topics = select::named(session, &[name]).await?;
    let id = topics.get(name).and_then(|topic| topic.id);
    let (partitions, has_elr) = select::describe_partitions(session, &topics).await?;
    let partition = TopicPartition::new(name, arguments.partition);
    let Some(description) = partitions.get(&partition) else {
        let count = partitions.len();
        return Err(Failure::not_found(format!(
            "{name} has no partition {}: the partition count is {count}",
            arguments.partition
        )));
    };
    let (offsets, mut replica_logs) = tokio::join!(
        offsets(session, &partition, description),
        replica_logs(session, &partition, description)
    );
    // Compute lag from the high watermark if possible; otherwise keep the lag from DescribeLogDirs.
    for replica in &mut replica_logs {
        let lag = offsets.high_watermark.zip(replica.log_end_offset);
        let computed = lag.map(|(high_watermark, end)| high_watermark.saturating_sub(end).max(0));
        replica.lag = computed.or(replica.lag);
    }
    let described = Described {
        topic: name.to_owned(),
        id: id.map(|id| id.to_string()),
        partition: arguments.partition,
        leader: description.leader.map(BrokerId::get),
        leader_epoch: description.leader_epoch,
        replicas: numbers(&description.replicas),
        isr: numbers(&description.isr),
        elr: has_elr.then(|| numbers(&description.eligible_leader_replicas)),
        last_known_elr: has_elr.then(|| numbers(&description.last_known_elr)),
        offline_replicas: numbers(&description.offline_replicas),
        log_start_offset: offsets.log_start_offset,
        last_stable_offset: offsets.last_stable_offset,
        high_watermark: offsets.high_watermark,
        replica_logs,
    };
    show(session, &described, description, has_elr)
}

#[derive(Default)]
struct Offsets {
    log_start_offset: Option<i64>,
    last_stable_offset: Option<i64>,
    high_watermark: Option<i64>,
}

/// Queries the leader for the partition's offsets. All are `None` if there is no leader.
async fn offsets(
    session: &Session,
    partition: &TopicPartition,
    description: &PartitionDescription,
) -> Offsets {
    if description.leader.is_none() {
        return Offsets::default();
    }
    let query = async |spec, isolation| {
        let wanted = BTreeMap::from([(partition.clone(), spec)]);
        let mut responses = session.admin.list_offsets(wanted, isolation).await;
        responses.remove(partition)?.ok()?.offset
    };
    let uncommitted = IsolationLevel::ReadUncommitted;
    let (log_start_offset, last_stable_offset, high_watermark) = tokio::join!(
        query(OffsetSpec::Earliest, uncommitted),
        query(OffsetSpec::Latest, IsolationLevel::ReadCommitted),
        query(OffsetSpec::Latest, uncommitted)
    );
    Offsets {
        log_start_offset,
        last_stable_offset,
        high_watermark,
    }
}

/// Queries each replica's broker for its log end offset, size and directory.
async fn replica_logs(
    session: &Session,
    partition: &TopicPartition,
    description: &PartitionDescription,
) -> Vec<ReplicaLog> {
    let admin = session
        .admin
        .clone()
        .timeout(REPLICA_TIMEOUT.min(session.timeout));
    let replicas = &description.replicas;
    let (mut ends, stored) = tokio::join!(
        admin.replica_end_offsets(partition, replicas),
        futures::future::join_all(
            replicas
                .iter()
                .map(|broker| on_disk(&admin, *broker, partition))
        )
    );
    let mut logs = Vec::new();
    for (broker, mut log) in replicas.iter().zip(stored) {
        log.role = match description.leader {
            Some(leader) if leader == *broker => "leader",
            _ => "follower",
        };
        // The ISR may still list an offline replica.
        let is_offline = description.offline_replicas.contains(broker);
        log.in_sync = description.isr.contains(broker) && !is_offline;
        if is_offline && log.error.is_none() {
            log.error = Some("offline: its log directory has failed or is missing".to_owned());
        }
        match ends.remove(broker) {
            Some(Ok(end)) => log.log_end_offset = Some(end),
            // This broker serves offsets only as leader. The lag from DescribeLogDirs is shown
            // instead.
            Some(Err(ottla_client::AdminError::Rejected(rejection)))
                if rejection.code == ErrorCode::NotLeaderOrFollower => {}
            Some(Err(error)) => log.error = log.error.or(Some(error.to_string())),
            None => {}
        }
        logs.push(log);
    }
    logs
}

async fn on_disk(admin: &Admin, broker: BrokerId, partition: &TopicPartition) -> ReplicaLog {
    let mut log = ReplicaLog {
        broker: broker.get(),
        role: "follower",
        in_sync: false,
        log_end_offset: None,
        lag: None,
        size_bytes: None,
        log_dir: None,
        error: None,
    };
    match admin.describe_log_dirs(broker).await {
        Ok(dirs) => {
            for dir in dirs {
                if let Some(replica) = dir.replicas.get(partition) {
                    log.size_bytes = Some(replica.size_bytes);
                    log.lag = Some(replica.offset_lag).filter(|lag| *lag >= 0);
                    log.log_dir = Some(dir.path);
                }
            }
        }
        Err(error) => log.error = Some(error.to_string()),
    }
    log
}

fn show(
    session: &Session,
    described: &Described,
    description: &PartitionDescription,
    has_elr: bool,
) -> Outcome {
    if session.format == Format::Json {
        return print_json(described);
    }
    let candidates = |ids: &[BrokerId]| match ids {
        _ if !has_elr => "not reported by the brokers".to_owned(),
        [] => "-".to_owned(),
        ids => show_ids(ids),
    };
    let facts = [
        ("topic id", or_dash(described.id.as_ref())),
        ("leader", or_dash(described.leader)),
        ("leader epoch", or_dash(described.leader_epoch)),
        ("replicas", show_ids(&description.replicas)),
        ("isr", show_ids(&description.isr)),
        ("elr", candidates(&description.eligible_leader_replicas)),
        ("last known elr", candidates(&description.last_known_elr)),
        ("log start offset", or_dash(described.log_start_offset)),
        ("last stable offset", or_dash(described.last_stable_offset)),
        ("high watermark", or_dash(described.high_watermark)),
    ];
    let mut text = format!("{}-{}\n", described.topic, described.partition);
    for (name, value) in facts {
        text.push_str(&format!("  {name:<19} {value}\n"));
    }
    text.push('\n');
    print(&text)?;
    let mut columns = Columns::new(&[
        "BROKER#",
        "ROLE",
        "IN-SYNC",
        "LOG-END-OFFSET#",
        "LAG#",
        "SIZE#",
        "LOG-DIR",
        "ERROR",
    ]);
    for log in &described.replica_logs {
        let size = log.size_bytes.and_then(|size| u64::try_from(size).ok());
        columns.row([
            log.broker.to_string(),
            log.role.to_owned(),
            if log.in_sync { "yes" } else { "no" }.to_owned(),
            or_dash(log.log_end_offset),
            or_dash(log.lag),
            or_dash(size.map(show_bytes)),
            or_dash(log.log_dir.as_ref()),
            or_dash(log.error.as_ref()),
        ]);
    }
    columns.print()
}

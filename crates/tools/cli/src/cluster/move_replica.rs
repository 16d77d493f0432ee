//! `ottla cluster move-replica`: moves replicas between the log directories of one broker.

use std::time::Duration;

use clap::Args;
use ottla_client::{AdminError, BrokerId, ErrorCode, LogDir, TopicPartition};
use tokio::time::Instant;

use crate::{
    failure::{Failure, Outcome},
    items::{parse_broker, parse_one_partition},
    output::Report,
    session::Session,
    text::{one_line, show_bytes},
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    ottla cluster move-replica orders:0 orders:1 --broker 1 --to /disk2/ottla --wait")]
pub(crate) struct MoveArguments {
    /// Partitions whose replica to move
    #[arg(value_name = "TOPIC:PARTITION", required = true, value_parser = parse_one_partition)]
    partitions: Vec<TopicPartition>,
    /// Broker that has the replicas
    #[arg(long, value_name = "ID", value_parser = parse_broker)]
    broker: BrokerId,
    /// Target log directory, as `ottla cluster log-dirs` shows it; naming the replica's current
    /// directory cancels a move
    #[arg(long, value_name = "PATH")]
    to: String,
    /// Wait until the moves are complete
    #[arg(long)]
    wait: bool,
}

pub(crate) async fn run(session: &Session, arguments: &MoveArguments) -> Outcome {
    let MoveArguments {
        partitions,
        broker,
        to,
        wait,
    } = arguments;
    let wanted = Some(partitions.as_slice());
    let dirs = session.admin.describe_log_dirs_of(*broker, wanted).await?;
    let mut results = Vec::new();
    for partition in partitions {
        let started = session
            .admin
            .alter_replica_log_dir(*broker, partition, to)
            .await;
        results.push(started.map_err(|error| explain(error, &dirs)));
    }
    let mut report = Report::new(session.format);
    for (partition, mut result) in partitions.iter().zip(results) {
        if *wait && result.is_ok() {
            result = wait_for(session, arguments, partition).await;
        }
        let stays = dirs
            .iter()
            .any(|dir| dir.path == *to && dir.replicas.contains_key(partition));
        let was_moving = dirs
            .iter()
            .any(|dir| dir.future_replicas.contains_key(partition));
        let done = match (stays, was_moving) {
            (true, true) => format!("stays in {to}; its move is cancelled"),
            (true, false) => format!("is already in {to}"),
            (false, _) if *wait => format!("moved to {to}"),
            (false, _) => format!("moving to {to}"),
        };
        report.add(partition.to_string(), done, result);
    }
    report.end()
}

/// Converts `error` to a failure with a hint, because AlterReplicaLogDirs returns no error message.
fn explain(error: AdminError, dirs: &[LogDir]) -> Failure {
    let AdminError::Rejected(rejection) = &error else {
        return error.into();
    };
    let hint = match rejection.code {
        ErrorCode::LogDirNotFound => {
            let paths = Vec::from_iter(dirs.iter().map(|dir| dir.path.as_str())).join(", ");
            format!("--to must be exactly one of {}", one_line(&paths))
        }
        ErrorCode::ReplicaNotAvailable => {
            "the broker has no replica of it: `ottla topic reassign` moves between brokers".into()
        }
        ErrorCode::InvalidReplicaAssignment => "the target is in cordoned.log.dirs".into(),
        ErrorCode::KafkaStorageError => {
            "the target or the replica is offline, or it does not fit: see `ottla cluster log-dirs`"
                .into()
        }
        _ => return error.into(),
    };
    Failure::from(error).hint(hint)
}

async fn wait_for(
    session: &Session,
    arguments: &MoveArguments,
    partition: &TopicPartition,
) -> Outcome {
    let mut progress_due = Instant::now();
    loop {
        let wanted = Some(std::slice::from_ref(partition));
        let dirs = session
            .admin
            .describe_log_dirs_of(arguments.broker, wanted)
            .await?;
        match dirs.iter().find(|dir| dir.path == arguments.to) {
            Some(dir) if dir.replicas.contains_key(partition) => return Ok(()),
            Some(dir) if dir.future_replicas.contains_key(partition) => {
                if Instant::now() >= progress_due {
                    progress_due = Instant::now() + PROGRESS_INTERVAL;
                    let current = dirs.iter().find_map(|dir| dir.replicas.get(partition));
                    let [copied, total] =
                        [dir.future_replicas.get(partition), current].map(|found| {
                            show_bytes(found.map_or(0, |replica| replica.size_bytes.unsigned_abs()))
                        });
                    eprintln!("{partition}: {copied} of {total} copied");
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            _ => {
                return Err(Failure::failed("the move was cancelled or has failed")
                    .hint("see the broker's log"));
            }
        }
    }
}

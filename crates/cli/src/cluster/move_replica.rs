//! `ottla cluster move-replica`: moves replicas between the log directories of one broker.

use std::time::Duration;

use clap::Args;
use ottla_client::{BrokerId, TopicPartition};

use crate::{
    failure::{Failure, Outcome},
    items::{parse_broker, parse_one_partition},
    output::Report,
    session::Session,
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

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
    /// Target log directory, as `ottla cluster log-dirs` shows it; the current one cancels a move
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
    let mut results = Vec::new();
    for partition in partitions {
        let started = session
            .admin
            .alter_replica_log_dir(*broker, partition, to)
            .await;
        results.push(started.map_err(Failure::from));
    }
    let mut report = Report::new(session.format);
    for (partition, mut result) in partitions.iter().zip(results) {
        if *wait && result.is_ok() {
            result = wait_for(session, arguments, partition).await;
        }
        let done = if *wait { "moved" } else { "moving" };
        report.add(partition.to_string(), format!("{done} to {to}"), result);
    }
    report.end()
}

async fn wait_for(
    session: &Session,
    arguments: &MoveArguments,
    partition: &TopicPartition,
) -> Outcome {
    loop {
        let wanted = Some(std::slice::from_ref(partition));
        let dirs = session
            .admin
            .describe_log_dirs_of(arguments.broker, wanted)
            .await?;
        match dirs.iter().find(|dir| dir.path == arguments.to) {
            Some(dir) if dir.replicas.contains_key(partition) => return Ok(()),
            Some(dir) if dir.future_replicas.contains_key(partition) => {
                tokio::time::sleep(POLL_INTERVAL).await
            }
            _ => {
                return Err(Failure::failed("the move was cancelled or has failed")
                    .hint("see the broker's log"));
            }
        }
    }
}

//! `transaction abort`.

use clap::Args;
use ottla_client::{TopicPartition, TxnState};

use super::hanging::{find_open, open_producers};
use crate::{
    confirm::Confirm,
    failure::{Failure, Outcome},
    items::{TopicSlice, parse_one_partition},
    output::Report,
    session::Session,
    topic::partitions_of,
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ottla transaction abort billing-1\n      \
    abort the open transaction on all its partitions, and fence its producer\n  \
    ottla transaction abort --partition orders:3 --start-offset 1500\n      \
    abort a transaction that `ottla transaction list --hanging` reports")]
pub(crate) struct AbortArguments {
    /// Transactional id whose open transaction to abort
    #[arg(value_name = "ID", required_unless_present = "partition", conflicts_with_all = ["partition", "start_offset", "force"])]
    id: Option<String>,
    /// Partition with a hanging transaction
    #[arg(long, short = 'p', value_name = "TOPIC:PARTITION", value_parser = parse_one_partition, requires = "start_offset")]
    partition: Option<TopicPartition>,
    /// First offset of the hanging transaction
    #[arg(long, value_name = "OFFSET", requires = "partition")]
    start_offset: Option<i64>,
    /// Abort even if the transaction is not hanging; the transaction may then still commit on its
    /// other partitions
    #[arg(long, requires = "partition")]
    force: bool,
    #[command(flatten)]
    confirm: Confirm,
}

pub(crate) async fn run(session: &Session, arguments: &AbortArguments) -> Outcome {
    arguments
        .confirm
        .ask("abort the transaction, and discard its uncommitted records")?;
    let mut report = Report::new(session.format);
    if let Some(id) = &arguments.id {
        // Do not report the transaction as aborted: the producer may commit just before it is
        // fenced.
        let done = "fenced; its uncommitted records are aborted";
        report.add(id, done, fence(session, id).await);
    }
    if let (Some(partition), Some(offset)) = (&arguments.partition, arguments.start_offset) {
        let aborted = write_marker(session, partition, offset, arguments.force).await;
        report.add(
            format!("transaction at offset {offset} of {partition}"),
            "aborted",
            aborted,
        );
    }
    report.end()
}

async fn fence(session: &Session, id: &str) -> Outcome {
    let state = session.admin.describe_transaction(id).await?.state;
    if state != TxnState::Ongoing {
        return Err(Failure::not_found(format!(
            "no open transaction: the state is {state}"
        )));
    }
    Ok(session.admin.fence_producer(id).await?)
}

async fn write_marker(
    session: &Session,
    partition: &TopicPartition,
    start_offset: i64,
    force: bool,
) -> Outcome {
    let slice = TopicSlice {
        topic: partition.topic.to_string(),
        partitions: Some(vec![partition.partition]),
    };
    let partitions = partitions_of(session, &[slice]).await?;
    let producer = if force {
        open_producers(session, &partitions)
            .await?
            .remove(&(partition.clone(), start_offset))
    } else {
        let mut open = find_open(session, &partitions).await?.into_iter();
        match open.find(|open| open.start_offset == start_offset) {
            Some(open) if !open.is_hanging => {
                let id = open.transactional_id.unwrap_or_default();
                return Err(
                    Failure::failed("not hanging: its coordinator will end it").hint(format!(
                        "`ottla transaction abort {id:?}` aborts it on all partitions"
                    )),
                );
            }
            found => found.map(|open| open.producer),
        }
    };
    let producer = producer.ok_or_else(|| {
        Failure::not_found("no open transaction starts at this offset")
            .hint("`ottla transaction list --open` shows the start offsets")
    })?;
    Ok(session
        .admin
        .abort_transaction(partition, &producer)
        .await?)
}

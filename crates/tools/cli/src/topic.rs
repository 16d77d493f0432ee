//! `ottla topic` and the dispatch of its subcommands.

mod alter;
mod archive;
mod create;
mod describe;
mod elect;
mod export;
mod import;
mod list;
mod offsets;
mod partition;
mod plan;
mod reassign;
mod records;
mod replay;
mod select;
mod transfer;
mod undelete;

use clap::{Args, Subcommand};

pub(crate) use offsets::list as offsets_of;
pub(crate) use select::{
    compacted as compacted_topics, describe_partitions, matching as matching_topics,
    named as named_topics, partitions_of,
};
pub(crate) use transfer::{ends_of, query_offsets};

use crate::{
    arguments::{Common, EXIT_CODES},
    failure::Outcome,
    session::Session,
};

const EXAMPLES: &str = "\
Examples:
  ottla topic create orders -p 6 -r 3 --config retention.ms=86400000
  ottla topic list --topic 'orders-*'
  ottla topic describe orders
  ottla topic list --under-replicated
  ottla topic describe-partition orders 0
  ottla topic alter orders --partitions 12
  ottla topic export orders orders.jsonl
  ottla topic import orders.jsonl
  ottla topic replay orders-dlq
  ottla topic delete orders
  ottla topic undelete orders";

/// Arguments of `ottla topic`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct TopicArguments {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: TopicCommand,
}

#[derive(Debug, Subcommand)]
enum TopicCommand {
    /// List topics
    List(list::ListArguments),
    /// Show the partitions, offsets, sizes and configs of topics
    Describe(describe::DescribeArguments),
    /// Create topics
    Create(create::CreateArguments),
    /// Delete topics and all their records
    Delete(create::DeleteArguments),
    /// Bring back a deleted topic that has not been purged
    #[command(after_help = undelete::UNDELETE_EXAMPLES)]
    Undelete(undelete::DeletedArguments),
    /// Remove a deleted topic's files now, so that it cannot be undeleted
    #[command(after_help = undelete::PURGE_EXAMPLES)]
    Purge(undelete::PurgeArguments),
    /// Increase the partition count of topics, or change their replication factor
    Alter(alter::AlterArguments),
    /// Show one partition's leader, ISR, offsets and replica logs
    DescribePartition(partition::PartitionArguments),
    /// Delete records before an offset or a time
    DeleteRecords(records::DeleteRecordsArguments),
    /// Show earliest and latest offsets, or look up offsets by time
    Offsets(offsets::OffsetsArguments),
    /// Write a topic's committed records, configs and schemas to one file
    Export(Box<export::ExportArguments>),
    /// Create a topic from the file of `topic export`
    Import(Box<import::ImportArguments>),
    /// Send records to another topic exactly once, by default dead letters to their origin
    Replay(Box<replay::ReplayArguments>),
    /// Move partitions to other brokers
    #[command(subcommand, after_help = reassign::EXAMPLES)]
    Reassign(reassign::ReassignCommand),
    /// Run a preferred or unclean leader election
    ElectLeaders(elect::ElectArguments),
}

pub(crate) async fn run(arguments: TopicArguments) -> Outcome {
    let session = Session::open(&arguments.common).await?;
    let connection = &arguments.common.connection;
    match arguments.command {
        TopicCommand::List(arguments) => list::run(&session, &arguments).await,
        TopicCommand::Describe(arguments) => describe::run(&session, &arguments).await,
        TopicCommand::Create(arguments) => create::run(&session, arguments).await,
        TopicCommand::Delete(arguments) => create::delete(&session, &arguments).await,
        TopicCommand::Undelete(arguments) => undelete::undelete(&session, &arguments).await,
        TopicCommand::Purge(arguments) => undelete::purge(&session, &arguments).await,
        TopicCommand::Alter(arguments) => alter::run(&session, &arguments).await,
        TopicCommand::DescribePartition(arguments) => partition::run(&session, &arguments).await,
        TopicCommand::DeleteRecords(arguments) => records::run(&session, &arguments).await,
        TopicCommand::Offsets(arguments) => offsets::run(&session, &arguments).await,
        TopicCommand::Export(arguments) => export::run(&session, connection, &arguments).await,
        TopicCommand::Import(arguments) => import::run(&session, connection, &arguments).await,
        TopicCommand::Replay(arguments) => replay::run(&session, connection, &arguments).await,
        TopicCommand::Reassign(command) => reassign::run(&session, command).await,
        TopicCommand::ElectLeaders(arguments) => elect::run(&session, &arguments).await,
    }
}

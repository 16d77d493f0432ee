//! `ottla group` and the dispatch of its subcommands.

mod describe;
mod diagnosis;
mod list;
pub(crate) mod lookup;
mod remove;
mod reset;

use clap::{Args, Subcommand};

use crate::{
    arguments::{Common, EXIT_CODES},
    failure::Outcome,
    session::Session,
};

const EXAMPLES: &str = "\
Examples:
  ottla group list
  ottla group describe billing
      show the offset, lag and consumer of each partition, and why the group is stuck
  ottla group reset-offsets billing --topic orders --to-datetime 2026-01-31T10:00:00Z
      preview the new offsets; add --execute to apply them
  ottla group remove-member billing --all
  ottla group delete billing";

/// Arguments of `ottla group`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct GroupArguments {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: GroupCommand,
}

#[derive(Debug, Subcommand)]
enum GroupCommand {
    /// List consumer groups
    List(list::ListArguments),
    /// Show committed offsets, lag and assignments, and why a group is stuck
    Describe(describe::DescribeArguments),
    /// Show the members of a group
    Members(describe::MembersArguments),
    /// Reset committed offsets; a dry run without --execute
    ResetOffsets(reset::ResetArguments),
    /// Delete empty groups and their offsets
    Delete(remove::DeleteArguments),
    /// Delete committed offsets of topics that the group is not subscribed to
    DeleteOffsets(remove::DeleteOffsetsArguments),
    /// Remove members from a group; they may rejoin
    RemoveMember(remove::RemoveArguments),
}

pub(crate) async fn run(arguments: GroupArguments) -> Outcome {
    let session = Session::open(&arguments.common).await?;
    match arguments.command {
        GroupCommand::List(arguments) => list::run(&session, &arguments).await,
        GroupCommand::Describe(arguments) => describe::run(&session, &arguments).await,
        GroupCommand::Members(arguments) => describe::members(&session, &arguments).await,
        GroupCommand::ResetOffsets(arguments) => reset::run(&session, &arguments).await,
        GroupCommand::Delete(arguments) => remove::delete(&session, &arguments).await,
        GroupCommand::DeleteOffsets(arguments) => remove::offsets(&session, &arguments).await,
        GroupCommand::RemoveMember(arguments) => remove::members(&session, arguments).await,
    }
}

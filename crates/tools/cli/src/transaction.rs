//! `ottla transaction` and the dispatch of its subcommands.

mod abort;
mod hanging;
mod show;

use clap::{Args, Subcommand};

use crate::{
    arguments::{Common, EXIT_CODES},
    failure::Outcome,
    session::Session,
};

const EXAMPLES: &str = "\
Examples:
  ottla transaction list --state ongoing
  ottla transaction describe billing-1
  ottla transaction list --open --topic orders
      find the transactions that read_committed consumers of a topic are waiting for
  ottla transaction abort billing-1";

/// Arguments of `ottla transaction`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct TransactionArguments {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: TransactionCommand,
}

#[derive(Debug, Subcommand)]
enum TransactionCommand {
    /// List transactional ids, or the open or hanging transactions of partitions
    List(show::ListArguments),
    /// Show the state, age and partitions of transactions
    Describe(show::DescribeArguments),
    /// Abort an open or hanging transaction
    Abort(abort::AbortArguments),
}

pub(crate) async fn run(arguments: TransactionArguments) -> Outcome {
    let session = Session::open(&arguments.common).await?;
    match arguments.command {
        TransactionCommand::List(arguments) => show::list(&session, &arguments).await,
        TransactionCommand::Describe(arguments) => show::describe(&session, &arguments).await,
        TransactionCommand::Abort(arguments) => abort::run(&session, &arguments).await,
    }
}

//! `topic alter`: increases a topic's partition count.

use std::collections::BTreeMap;

use clap::Args;

use crate::{failure::Outcome, output::Report, session::Session};

const EXAMPLES: &str = "\
Examples:
  ottla topic alter orders --partitions 12
  ottla topic alter orders --partitions 12 --dry-run

Adding partitions changes which partition a key maps to. To change configs, use \
`ottla config set`; to change replicas, use `ottla topic reassign`.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct AlterArguments {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    names: Vec<String>,
    /// New total number of partitions; must exceed the current number
    #[arg(long, short = 'p', value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,
    /// Validate the change without applying it
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(session: &Session, arguments: &AlterArguments) -> Outcome {
    let counts: BTreeMap<String, i32> = arguments
        .names
        .iter()
        .map(|name| (name.clone(), arguments.partitions))
        .collect();
    let results = session
        .admin
        .create_partitions(&counts, arguments.dry_run)
        .await?;
    let mut report = Report::new(session.format);
    let done = match arguments.dry_run {
        true => format!("would have {} partitions", arguments.partitions),
        false => format!("has {} partitions", arguments.partitions),
    };
    for (name, result) in results {
        report.add(name, done.clone(), result);
    }
    report.end()
}

//! `topic elect-leaders`.

use clap::Args;
use ottla_client::{ElectionType, ErrorCode, TopicPartition};

use super::select;
use crate::{
    confirm::Confirm,
    failure::{Failure, Outcome},
    items::TopicSlice,
    output::Report,
    session::Session,
};

const EXAMPLES: &str = "\
Examples:
  ottla topic elect-leaders --all
      move each partition's leadership to its preferred replica, if that replica is in sync
  ottla topic elect-leaders orders:0,1
  ottla topic elect-leaders orders:0 --unclean
      if there is no leader, elect the live replica with the longest log; may lose records";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ElectArguments {
    /// Topics or partitions, as TOPIC or TOPIC:0,1
    #[arg(
        value_name = "TOPIC[:PARTITIONS]",
        required_unless_present = "all",
        conflicts_with = "all"
    )]
    slices: Vec<TopicSlice>,
    /// Run the election for all partitions that need one
    #[arg(long)]
    all: bool,
    /// Elect an out-of-sync replica if no in-sync replica is available; may lose records
    #[arg(long)]
    unclean: bool,
    #[command(flatten)]
    confirm: Confirm,
}

pub(crate) async fn run(session: &Session, arguments: &ElectArguments) -> Outcome {
    let partitions: Option<Vec<TopicPartition>> = if arguments.all {
        None
    } else {
        Some(select::partitions_of(session, &arguments.slices).await?)
    };
    if arguments.unclean {
        let action =
            "let out-of-sync replicas lead, and lose the acknowledged records that they lack";
        arguments.confirm.ask(action)?;
    }
    let election = if arguments.unclean {
        ElectionType::Unclean
    } else {
        ElectionType::Preferred
    };
    let results = session
        .admin
        .elect_leaders(election, partitions.as_deref())
        .await?;
    let mut report = Report::new(session.format);
    for (partition, result) in results {
        let needless =
            matches!(&result, Err(rejection) if rejection.code == ErrorCode::ElectionNotNeeded);
        if needless {
            report.add(
                partition.to_string(),
                "needs no election",
                Ok::<(), Failure>(()),
            );
            continue;
        }
        report.add(partition.to_string(), "has a new leader", result);
    }
    report.end()
}

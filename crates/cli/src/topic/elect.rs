//! `topic elect-leaders`.

use clap::Args;
use ottla_client::{ElectionType, ErrorCode, TopicPartition};

use super::select;
use crate::{
    failure::{Failure, Outcome},
    items::TopicSlice,
    output::Report,
    session::Session,
};

const EXAMPLES: &str = "\
Examples:
  ottla topic elect-leaders --all
      every partition goes back to its preferred leader, where that one is in sync
  ottla topic elect-leaders orders:0,1
  ottla topic elect-leaders orders:0 --unclean
      without a leader, elect the longest running log: records only on other replicas are lost";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ElectArguments {
    /// Topics, or some of their partitions: TOPIC or TOPIC:0,1
    #[arg(
        value_name = "TOPIC[:PARTITIONS]",
        required_unless_present = "all",
        conflicts_with = "all"
    )]
    slices: Vec<TopicSlice>,
    /// All partitions that need it
    #[arg(long)]
    all: bool,
    /// Any replica may lead where no replica in sync is up: records may be lost
    #[arg(long)]
    unclean: bool,
}

pub(crate) async fn run(session: &Session, arguments: &ElectArguments) -> Outcome {
    let partitions: Option<Vec<TopicPartition>> = match arguments.all {
        true => None,
        false => Some(select::partitions_of(session, &arguments.slices).await?),
    };
    let election = match arguments.unclean {
        true => ElectionType::Unclean,
        false => ElectionType::Preferred,
    };
    let results = session
        .admin
        .elect_leaders(election, partitions.as_deref())
        .await?;
    let mut report = Report::new(session.format);
    for (partition, result) in results {
        let needless =
            matches!(&result, Err(refusal) if refusal.code == ErrorCode::ElectionNotNeeded);
        if needless {
            report.add(
                partition.to_string(),
                "has that leader already",
                Ok::<(), Failure>(()),
            );
            continue;
        }
        report.add(partition.to_string(), "has a new leader", result);
    }
    report.end()
}

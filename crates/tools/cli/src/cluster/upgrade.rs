//! `cluster upgrade`: finalizes `ottla.version` after every node has been upgraded.

use std::collections::BTreeMap;

use clap::Args;
use ottla_client::{FeatureUpdate, UpgradeType};
use ottla_types::Level;

use crate::{
    failure::{Failure, Outcome},
    output::Report,
    session::Session,
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ottla cluster upgrade --dry-run\n  ottla cluster upgrade")]
pub(crate) struct UpgradeArguments {
    /// The ottla.version level to finalize (default: the highest that any live broker supports)
    #[arg(long, value_name = "LEVEL", value_parser = clap::value_parser!(i16).range(1..))]
    to: Option<i16>,
    /// Only check, and name the nodes that prevent the upgrade
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(session: &Session, arguments: &UpgradeArguments) -> Outcome {
    let mut finalized = None;
    let mut highest = None;
    for broker in session.admin.broker_ids().await? {
        let versions = session.admin.broker_versions(broker).await?;
        let level = versions.finalized_features.get(Level::FEATURE);
        finalized = finalized.max(level.map(|level| level.max_level));
        let range = versions.supported_features.get(Level::FEATURE);
        highest = highest.max(range.map(|range| range.max));
    }
    let Some((finalized, level)) = finalized.zip(arguments.to.or(highest)) else {
        return Err(Failure::usage("this cluster has no ottla.version")
            .hint("for Apache Kafka, use `ottla cluster features --upgrade`"));
    };
    let upgrade = UpgradeType::Upgrade;
    let updates = BTreeMap::from([(Level::FEATURE.to_owned(), FeatureUpdate { level, upgrade })]);
    let updating = session.admin.update_features(&updates, arguments.dry_run);
    let mut report = Report::new(session.format);
    for (feature, result) in updating.await? {
        let done = match (level == finalized, arguments.dry_run) {
            (true, _) => format!("is already at level {level}"),
            (false, true) => {
                format!("is at level {finalized}, and every node supports level {level}")
            }
            (false, false) => format!("was raised from level {finalized} to {level}"),
        };
        report.add(feature, done, result);
    }
    report.end()
}

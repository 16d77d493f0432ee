//! `cluster upgrade`: finalizes `ottla.version` after every node has been upgraded.

use std::collections::BTreeMap;

use clap::Args;
use ottla_client::{FeatureUpdate, UpgradeType};
use ottla_types::{Level, Levels};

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

/// The cluster's level of `ottla.version`, and the highest level that each live broker supports.
struct ClusterLevels {
    finalized: Option<i16>,
    supported: Vec<Option<i16>>,
}

impl ClusterLevels {
    async fn read(session: &Session) -> Outcome<ClusterLevels> {
        let mut finalized = None;
        let mut supported = Vec::new();
        for broker in session.admin.broker_ids().await? {
            let versions = session.admin.broker_versions(broker).await?;
            let level = versions.finalized_features.get(Level::FEATURE);
            finalized = finalized.max(level.map(|level| level.max_level));
            let range = versions.supported_features.get(Level::FEATURE);
            supported.push(range.map(|range| range.max));
        }
        Ok(ClusterLevels {
            finalized,
            supported,
        })
    }
}

/// Returns a reminder if every live broker has been upgraded, but their level is not finalized.
pub(super) async fn reminder(session: &Session) -> Option<String> {
    let levels = ClusterLevels::read(session).await.ok()?;
    let finalized = levels.finalized?;
    let supported = levels
        .supported
        .into_iter()
        .min()??
        .min(Levels::STABLE.max.0);
    (finalized < supported).then(|| {
        format!("the cluster is at level {finalized}, and `ottla cluster upgrade` would raise it to {supported}")
    })
}

pub(crate) async fn run(session: &Session, arguments: &UpgradeArguments) -> Outcome {
    let ClusterLevels {
        finalized,
        supported,
    } = ClusterLevels::read(session).await?;
    let highest = supported.into_iter().flatten().max();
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

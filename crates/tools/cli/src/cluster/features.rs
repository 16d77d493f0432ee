//! `cluster features`: shows and updates finalized feature levels (KIP-584).

use std::collections::BTreeMap;

use clap::Args;
use ottla_client::{FeatureUpdate, UpgradeType};
use serde::Serialize;

use crate::{
    arguments::Format,
    failure::{Failure, Outcome},
    items::or_dash,
    output::{Columns, Report, print_json},
    session::Session,
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ottla cluster features\n  \
    ottla cluster features --upgrade metadata.version=33 --dry-run")]
pub(crate) struct FeaturesArguments {
    /// Upgrade a feature to this level (repeatable)
    #[arg(long, value_name = "FEATURE=LEVEL", value_parser = parse_level)]
    upgrade: Vec<(String, i16)>,
    /// Downgrade a feature to this level; 0 disables it (repeatable)
    #[arg(long, value_name = "FEATURE=LEVEL", value_parser = parse_level)]
    downgrade: Vec<(String, i16)>,
    /// Allow a downgrade that loses metadata
    #[arg(long, requires = "downgrade")]
    lossy: bool,
    /// Validate the change without applying it
    #[arg(long)]
    dry_run: bool,
}

fn parse_level(text: &str) -> Result<(String, i16), String> {
    let invalid = || format!("{text:?} is not FEATURE=LEVEL");
    let (feature, level) = text.split_once('=').ok_or_else(invalid)?;
    match level.parse() {
        Ok(level) if level >= 0 && !feature.is_empty() => Ok((feature.to_owned(), level)),
        _ => Err(invalid()),
    }
}

#[derive(Serialize)]
struct Row {
    feature: String,
    level: Option<i16>,
    supported_min: Option<i16>,
    supported_max: Option<i16>,
    brokers_disagree: bool,
}

pub(crate) async fn run(session: &Session, arguments: FeaturesArguments) -> Outcome {
    if arguments.upgrade.is_empty() && arguments.downgrade.is_empty() {
        if arguments.dry_run {
            return Err(Failure::usage("--dry-run needs --upgrade or --downgrade"));
        }
        return describe(session).await;
    }
    let down = if arguments.lossy {
        UpgradeType::UnsafeDowngrade
    } else {
        UpgradeType::SafeDowngrade
    };
    let upgrades = arguments.upgrade.into_iter();
    let upgrades = upgrades.map(|(feature, level)| (feature, level, UpgradeType::Upgrade));
    let downgrades = arguments.downgrade.into_iter();
    let downgrades = downgrades.map(|(feature, level)| (feature, level, down));
    let mut updates = BTreeMap::new();
    for (feature, level, upgrade) in upgrades.chain(downgrades) {
        let update = FeatureUpdate { level, upgrade };
        if updates.insert(feature.clone(), update).is_some() {
            return Err(Failure::usage(format!("{feature} is given twice")));
        }
    }
    let results = session
        .admin
        .update_features(&updates, arguments.dry_run)
        .await?;
    let mut report = Report::new(session.format);
    for (feature, result) in results {
        let level = updates.get(&feature).map_or(0, |update| update.level);
        let done = if arguments.dry_run {
            format!("would be at level {level}")
        } else {
            format!("is at level {level}")
        };
        report.add(feature, done, result);
    }
    report.end()
}

/// Prints each feature's finalized level and the range of levels that all brokers support.
async fn describe(session: &Session) -> Outcome {
    let mut rows: BTreeMap<String, Row> = BTreeMap::new();
    for broker in session.admin.broker_ids().await? {
        let versions = session.admin.broker_versions(broker).await?;
        for (feature, range) in versions.supported_features {
            let row = rows.entry(feature.clone()).or_insert_with(|| Row {
                feature,
                level: None,
                supported_min: Some(range.min),
                supported_max: Some(range.max),
                brokers_disagree: false,
            });
            let same = row.supported_min == Some(range.min) && row.supported_max == Some(range.max);
            row.brokers_disagree |= !same;
            row.supported_min = row.supported_min.max(Some(range.min));
            row.supported_max = row.supported_max.map(|max| max.min(range.max));
        }
        for (feature, finalized) in versions.finalized_features {
            let row = rows.entry(feature.clone()).or_insert_with(|| Row {
                feature,
                level: None,
                supported_min: None,
                supported_max: None,
                brokers_disagree: false,
            });
            row.level = row.level.max(Some(finalized.max_level));
        }
    }
    let rows: Vec<Row> = rows.into_values().collect();
    if session.format == Format::Json {
        return print_json(&rows);
    }
    let mut columns = Columns::new(&["FEATURE", "LEVEL#", "SUPPORTED", "NOTE"]);
    for row in rows {
        let supported = row.supported_min.zip(row.supported_max);
        columns.row([
            row.feature,
            or_dash(row.level),
            or_dash(supported.map(|(min, max)| format!("{min}-{max}"))),
            if row.brokers_disagree {
                "brokers differ".to_owned()
            } else {
                String::new()
            },
        ]);
    }
    columns.print()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_small_numbers() {
        assert_eq!(parse_level("a.b=3"), Ok(("a.b".to_owned(), 3)));
        for invalid in ["a", "a=", "=1", "a=-1", "a=99999"] {
            assert!(parse_level(invalid).is_err(), "{invalid}");
        }
    }
}

//! UpdateFeatures: validates requested feature levels (KIP-584).
//!
//! Feature levels are fixed at cluster creation. Requesting the current level succeeds as a no-op,
//! and any other level is rejected.

use std::collections::BTreeMap;

use ottla_gateway::{RequestContext, supported_levels};
use ottla_translate::Rejection;
use ottla_wire::{
    ErrorCode,
    messages::{
        UpdateFeaturesRequest, UpdateFeaturesResponse, update_features_request::FeatureUpdateKey,
        update_features_response::UpdatableFeatureResult,
    },
};

/// The wire code for a feature upgrade. Codes 2 and 3 are a safe and an unsafe downgrade.
const UPGRADE: i8 = 1;
const UNSAFE_DOWNGRADE: i8 = 3;

pub(crate) async fn handle(
    cx: &RequestContext,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let version = cx.version();
    let features = &cx.image().features;
    let check = |update: &FeatureUpdateKey| check(features, update, direction(version, update));
    let updates = &request.feature_updates;
    let failed = updates
        .iter()
        .find_map(|update| check(update).err().map(|rejection| (update, rejection)));
    let Some((update, (code, reason))) = failed else {
        return UpdateFeaturesResponse::default();
    };
    if version >= 2 {
        let feature = &update.feature;
        let message = format!("nothing was updated because of {feature}: {reason}");
        return UpdateFeaturesResponse::default()
            .with_error_code(code.code())
            .with_error_message(Some(message.into()));
    }
    let rows = updates.iter().map(|update| row(update, check(update)));
    UpdateFeaturesResponse::default().with_results(rows.collect())
}

/// Returns the upgrade type of a feature update. Version 0 has only an `allow_downgrade` flag.
fn direction(version: i16, update: &FeatureUpdateKey) -> i8 {
    match version {
        0 if update.allow_downgrade => UPGRADE + 1,
        0 => UPGRADE,
        _ => update.upgrade_type,
    }
}

fn check(
    finalized: &BTreeMap<String, i16>,
    update: &FeatureUpdateKey,
    direction: i8,
) -> Result<(), Rejection> {
    let (name, level) = (update.feature.as_str(), update.max_version_level);
    let invalid = |reason: String| Err((ErrorCode::InvalidUpdateVersion, reason));
    if !(UPGRADE..=UNSAFE_DOWNGRADE).contains(&direction) {
        return invalid(format!("unknown upgrade type {direction}"));
    }
    let Some((lowest, highest)) = supported_levels(name) else {
        return invalid("unknown feature".to_owned());
    };
    if level < lowest || level > highest {
        return invalid(format!(
            "level {level} is outside the supported range {lowest} to {highest}"
        ));
    }
    let current = finalized.get(name).copied().unwrap_or(0);
    if level < current && direction == UPGRADE {
        return invalid(format!("level {level} would be a downgrade from {current}"));
    }
    if level > current && direction != UPGRADE {
        return invalid(format!("level {level} would be an upgrade from {current}"));
    }
    if level != current {
        return invalid(format!(
            "changing the finalized level from {current} to {level} is not supported"
        ));
    }
    Ok(())
}

fn row(update: &FeatureUpdateKey, result: Result<(), Rejection>) -> UpdatableFeatureResult {
    let row = UpdatableFeatureResult::default().with_feature(update.feature.clone());
    match result {
        Ok(()) => row,
        Err((code, reason)) => row
            .with_error_code(code.code())
            .with_error_message(Some(reason.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_finalized_level_is_accepted() {
        let finalized = BTreeMap::from([
            ("metadata.version".to_owned(), 27),
            ("eligible.leader.replicas.version".to_owned(), 1),
        ]);
        let update_level = |feature: &'static str, level: i16, direction: i8| {
            let update = FeatureUpdateKey::default()
                .with_feature(feature.into())
                .with_max_version_level(level);
            check(&finalized, &update, direction).map_err(|(code, _)| code)
        };
        for direction in UPGRADE..=UNSAFE_DOWNGRADE {
            assert_eq!(update_level("metadata.version", 27, direction), Ok(()));
        }
        let rejected = Err(ErrorCode::InvalidUpdateVersion);
        for (feature, level, direction) in [
            ("metadata.version", 28, UPGRADE),
            ("metadata.version", 26, UPGRADE),
            ("metadata.version", 26, UNSAFE_DOWNGRADE),
            ("metadata.version", 27, 0),
            ("eligible.leader.replicas.version", 0, UNSAFE_DOWNGRADE),
            ("kraft.version", 1, UPGRADE),
        ] {
            assert_eq!(
                update_level(feature, level, direction),
                rejected,
                "{feature} {level}"
            );
        }
    }

    #[test]
    fn the_downgrade_flag_of_version_0_is_a_direction() {
        let down = FeatureUpdateKey::default().with_allow_downgrade(true);
        assert_eq!(direction(0, &down), UPGRADE + 1);
        assert_eq!(direction(0, &FeatureUpdateKey::default()), UPGRADE);
    }
}

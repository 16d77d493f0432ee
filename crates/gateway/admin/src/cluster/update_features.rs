//! UpdateFeatures: finalizes feature levels, all or none (KIP-584).
//!
//! `ottla.version` can be raised, and `transaction.version` can be raised or lowered.
//! `metadata.version` and `share.version` can be raised to the levels of Kafka 4.4, without any
//! effect. The levels of other features cannot be changed.

use std::collections::BTreeMap;

use ottla_gateway::{RequestContext, supported_levels, translate::Rejection};
use ottla_metadata::{Command, Outcome};
use ottla_types::Level;
use ottla_wire::{
    ErrorCode,
    messages::{
        UpdateFeaturesRequest, UpdateFeaturesResponse, update_features_request::FeatureUpdateKey,
        update_features_response::UpdatableFeatureResult,
    },
};

use crate::controller_call::{Call, execute, missing_result};

/// The wire code for a feature upgrade. Codes 2 and 3 are a safe and an unsafe downgrade.
const UPGRADE: i8 = 1;
const UNSAFE_DOWNGRADE: i8 = 3;
/// The features whose level change has an effect. Only clients act on `transaction.version`:
/// brokers serve both transaction protocols at every level.
const CHANGEABLE: [&str; 2] = [Level::FEATURE, "transaction.version"];
const RAISABLE: [&str; 2] = ["metadata.version", "share.version"];

pub(crate) async fn handle(
    cx: &RequestContext,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let response = UpdateFeaturesResponse::default();
    if let Err(Rejection {
        code,
        message: reason,
    }) = update(cx, &request).await
    {
        return response
            .with_error_code(code.code())
            .with_error_message(Some(format!("nothing was updated: {reason}").into()));
    }
    let listed = request.feature_updates.iter().filter(|_| cx.version() < 2);
    let rows =
        listed.map(|update| UpdatableFeatureResult::default().with_feature(update.feature.clone()));
    response.with_results(rows.collect())
}

async fn update(cx: &RequestContext, request: &UpdateFeaturesRequest) -> Result<(), Rejection> {
    let mut levels = BTreeMap::new();
    for update in &request.feature_updates {
        let name = update.feature.as_str();
        check(
            &cx.image().features,
            update,
            direction(cx.version(), update),
        )
        .map_err(|rejection| Rejection::new(rejection.code, format!("{name}: {rejection}")))?;
        if CHANGEABLE.contains(&name)
            || cx.image().features.get(name).unwrap_or(&0) != &update.max_version_level
        {
            levels.insert(name.to_owned(), update.max_version_level);
        }
    }
    if levels.is_empty() {
        return Ok(());
    }
    let validate_only = request.validate_only;
    let call = Call {
        command: Command::UpdateFeatures {
            levels,
            validate_only,
        },
        items: 1,
        deadline: cx.controller_deadline(request.timeout_ms),
        validate_only,
    };
    let results = execute(cx, call, |outcome| match outcome {
        Outcome::Done => Ok(vec![Ok(())]),
        other => Err(other),
    });
    results.await.pop().unwrap_or_else(missing_result)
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
    let name = update.feature.as_str();
    let level = update.max_version_level;
    let invalid = |reason: String| Err(Rejection::new(ErrorCode::InvalidUpdateVersion, reason));
    if !(UPGRADE..=UNSAFE_DOWNGRADE).contains(&direction) {
        return invalid(format!("unknown upgrade type {direction}"));
    }
    let current = finalized.get(name).copied().unwrap_or(0);
    if level > current && direction != UPGRADE {
        return invalid(format!("level {level} would be an upgrade from {current}"));
    }
    if name == Level::FEATURE {
        // The controller validates `ottla.version`, and its error names each node that does not
        // support the level.
        return Ok(());
    }
    let Some((lowest, highest)) = supported_levels(name) else {
        return invalid("unknown feature".to_owned());
    };
    if level < lowest || level > highest {
        return invalid(format!(
            "level {level} is outside the supported range {lowest} to {highest}"
        ));
    }
    if level < current && direction == UPGRADE {
        return invalid(format!("level {level} would be a downgrade from {current}"));
    }
    let is_raised = level > current && RAISABLE.contains(&name);
    if level != current && !is_raised && !CHANGEABLE.contains(&name) {
        return invalid(format!(
            "changing the finalized level from {current} to {level} is not supported"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_level_cannot_be_lowered_or_raised_beyond_its_supported_range() {
        let finalized = BTreeMap::from([
            ("metadata.version".to_owned(), 27),
            ("eligible.leader.replicas.version".to_owned(), 1),
        ]);
        let update_level = |feature: &'static str, level: i16, direction: i8| {
            let update = FeatureUpdateKey::default()
                .with_feature(feature.into())
                .with_max_version_level(level);
            check(&finalized, &update, direction).map_err(|rejection| rejection.code)
        };
        for direction in UPGRADE..=UNSAFE_DOWNGRADE {
            assert_eq!(update_level("metadata.version", 27, direction), Ok(()));
        }
        let rejected = Err(ErrorCode::InvalidUpdateVersion);
        for (feature, level, direction) in [
            ("metadata.version", 34, UPGRADE),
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
    fn allow_downgrade_in_version_0_maps_to_an_upgrade_type() {
        let down = FeatureUpdateKey::default().with_allow_downgrade(true);
        assert_eq!(direction(0, &down), UPGRADE + 1);
        assert_eq!(direction(0, &FeatureUpdateKey::default()), UPGRADE);
    }
}

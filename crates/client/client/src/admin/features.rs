//! Admin calls for API versions and feature levels (KIP-584).

use std::collections::BTreeMap;

use ottla_types::BrokerId;
use ottla_wire::{
    Api, Versions,
    messages::{
        UpdateFeaturesRequest, UpdateFeaturesResponse, update_features_request::FeatureUpdateKey,
    },
};

use super::{
    Admin, AdminError, BrokerError, check_item,
    route::{RetryPolicy, check_response, first_transient},
};
use crate::{connection::api_versions_request, leaders::text};

/// The contents of one broker's ApiVersions response.
#[derive(Clone, Debug)]
pub struct BrokerVersions {
    /// The supported APIs, by API key.
    pub apis: BTreeMap<i16, ApiRange>,
    /// The feature levels that the broker supports.
    pub supported_features: BTreeMap<String, FeatureRange>,
    /// The feature levels that are enabled cluster-wide.
    pub finalized_features: BTreeMap<String, FinalizedFeature>,
    /// Increases whenever the finalized features change; `None` if not reported.
    pub finalized_epoch: Option<i64>,
}

/// An API that a broker supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiRange {
    /// The API's name, if this client knows it.
    pub name: Option<String>,
    /// The supported version range.
    pub versions: Versions,
}

/// An inclusive range of feature levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureRange {
    /// The lowest supported level.
    pub min: i16,
    /// The highest supported level.
    pub max: i16,
}

/// The cluster-wide level of a feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinalizedFeature {
    /// The minimum finalized level.
    pub min_level: i16,
    /// The maximum finalized level, which is the level in effect.
    pub max_level: i16,
}

/// Whether a feature update may downgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeType {
    /// Allow only upgrades.
    Upgrade,
    /// Allow downgrades that lose no metadata.
    SafeDowngrade,
    /// Allow downgrades even if they lose metadata.
    UnsafeDowngrade,
}

impl UpgradeType {
    const fn to_wire(self) -> i8 {
        match self {
            UpgradeType::Upgrade => 1,
            UpgradeType::SafeDowngrade => 2,
            UpgradeType::UnsafeDowngrade => 3,
        }
    }
}

/// A feature's new level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureUpdate {
    /// The level; 0 turns the feature off.
    pub level: i16,
    /// Whether the update may be a downgrade.
    pub upgrade: UpgradeType,
}

impl Admin {
    /// Returns the API versions and features that one broker supports.
    ///
    /// # Errors
    /// The request failed.
    pub async fn broker_versions(&self, broker: BrokerId) -> Result<BrokerVersions, AdminError> {
        let response = self.send_to_broker(broker, api_versions_request).await?;
        check_response(response.error_code, None)?;
        let apis = response.api_keys.iter().map(|row| {
            let range = ApiRange {
                name: Api::from_key(row.api_key).map(|api| api.name().to_owned()),
                versions: Versions {
                    min: row.min_version,
                    max: row.max_version,
                },
            };
            (row.api_key, range)
        });
        let supported = response.supported_features.iter().map(|row| {
            let range = FeatureRange {
                min: row.min_version,
                max: row.max_version,
            };
            (row.name.to_string(), range)
        });
        let finalized = response.finalized_features.iter().map(|row| {
            let feature = FinalizedFeature {
                min_level: row.min_version_level,
                max_level: row.max_version_level,
            };
            (row.name.to_string(), feature)
        });
        Ok(BrokerVersions {
            apis: apis.collect(),
            supported_features: supported.collect(),
            finalized_features: finalized.collect(),
            finalized_epoch: Some(response.finalized_features_epoch).filter(|epoch| *epoch >= 0),
        })
    }

    /// Changes the cluster's finalized feature levels.
    ///
    /// # Errors
    /// The request failed, or the updates were rejected as a whole.
    pub async fn update_features(
        &self,
        updates: &BTreeMap<String, FeatureUpdate>,
        validate_only: bool,
    ) -> Result<BTreeMap<String, Result<(), BrokerError>>, AdminError> {
        let build = |version: i16| {
            let rows = updates.iter().map(|(name, update)| {
                let mut row = FeatureUpdateKey::default()
                    .with_feature(text(name))
                    .with_max_version_level(update.level);
                if version >= 1 {
                    row.upgrade_type = update.upgrade.to_wire();
                } else {
                    row.allow_downgrade = update.upgrade != UpgradeType::Upgrade;
                }
                row
            });
            // Version 0 lacks `validate_only`. Setting it makes encoding fail in that version, so a
            // dry run can never be applied by mistake.
            UpdateFeaturesRequest::default()
                .with_timeout_ms(self.timeout_ms())
                .with_feature_updates(rows.collect())
                .with_validate_only(validate_only)
        };
        let error_of = |response: &UpdateFeaturesResponse| first_transient([response.error_code]);
        let response = self
            .send_to_any(RetryPolicy::IfNotSent, build, error_of)
            .await?;
        check_response(response.error_code, response.error_message.as_ref())?;
        let mut results: BTreeMap<String, Result<(), BrokerError>> =
            updates.keys().map(|name| (name.clone(), Ok(()))).collect();
        // Since UpdateFeatures v2, the response has no per-feature results.
        for row in &response.results {
            let result = check_item(row.error_code, row.error_message.as_ref());
            results.insert(row.feature.to_string(), result);
        }
        Ok(results)
    }
}

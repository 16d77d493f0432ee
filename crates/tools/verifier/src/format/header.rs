//! The header line of a history file, which describes the planned run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::EventName;

/// The version of the format that this crate reads and writes.
const VERSION: u32 = 1;
/// The default time within which the cluster must recover after the last fault (guarantee
/// `recovery-after-faults`).
const HEAL_LIMIT_MS: u64 = 60_000;

/// The plan of a test run: its faults, required events and topic settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Header {
    /// The version of the history format, currently 1.
    #[serde(deserialize_with = "this_version")]
    pub history: u32,
    /// The name of the test run.
    pub run: String,
    /// The names of the planned faults. The run is inconclusive unless each is confirmed to be in
    /// effect.
    pub faults: Vec<String>,
    /// Cluster events that must occur for the run to be conclusive.
    pub wanted: Vec<EventName>,
    /// The settings of topics that are transactional, compacted or subject to retention.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub topics: BTreeMap<String, TopicSettings>,
    /// The input topic of each topic that an exactly-once copy job writes (rule
    /// `not-exactly-once`).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub copies: BTreeMap<String, String>,
    /// Milliseconds after the last fault within which every consumer must have caught up (guarantee
    /// `recovery-after-faults`).
    #[serde(default = "heal_limit_ms", skip_serializing_if = "is_heal_limit_ms")]
    pub heal_limit_ms: u64,
}

impl Header {
    /// Creates a header with no planned faults or required events.
    pub fn new(run: impl Into<String>) -> Self {
        Self {
            history: VERSION,
            run: run.into(),
            faults: Vec::new(),
            wanted: Vec::new(),
            topics: BTreeMap::new(),
            copies: BTreeMap::new(),
            heal_limit_ms: HEAL_LIMIT_MS,
        }
    }
}

/// The topic properties that determine which verifier rules apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopicSettings {
    /// Whether transaction markers may occupy offsets that consumers never see.
    #[serde(default)]
    pub transactional: bool,
    /// Whether compaction may remove records.
    #[serde(default)]
    pub compacted: bool,
    /// Whether retention or DeleteRecords may advance the log start offset.
    #[serde(default)]
    pub trimmed: bool,
}

fn this_version<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    let version = u32::deserialize(deserializer)?;
    if version != VERSION {
        let message = format!("version {version} is not known, only {VERSION} is");
        return Err(serde::de::Error::custom(message));
    }
    Ok(version)
}

const fn heal_limit_ms() -> u64 {
    HEAL_LIMIT_MS
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde's skip_serializing_if passes a reference"
)]
const fn is_heal_limit_ms(limit: &u64) -> bool {
    *limit == HEAL_LIMIT_MS
}

//! The first line of a history: what the run set out to do.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::EventName;

/// The version of the format that this crate reads and writes.
const VERSION: u32 = 1;
/// F-6: faults end, and within this time everything is well again.
const HEAL_LIMIT_MS: u64 = 60_000;

/// The plan of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Header {
    /// The version of the format: 1.
    #[serde(deserialize_with = "this_version")]
    pub history: u32,
    /// What the run is called.
    pub run: String,
    /// The planned faults, by the names that `fault` lines use: each must be seen in force.
    pub faults: Vec<String>,
    /// Events without which the run proves too little.
    pub wanted: Vec<EventName>,
    /// Topics that are not plain ones.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub topics: BTreeMap<String, TopicSettings>,
    /// Milliseconds after the last fault within which every consumer must have caught up (F-6).
    #[serde(default = "heal_limit_ms", skip_serializing_if = "is_heal_limit_ms")]
    pub heal_limit_ms: u64,
}

impl Header {
    /// A run without faults that wants nothing.
    pub fn new(run: impl Into<String>) -> Self {
        Self {
            history: VERSION,
            run: run.into(),
            faults: Vec::new(),
            wanted: Vec::new(),
            topics: BTreeMap::new(),
            heal_limit_ms: HEAL_LIMIT_MS,
        }
    }
}

/// What the rules have to know of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopicSettings {
    /// Offsets may hold control records, which nobody reads.
    #[serde(default)]
    pub transactional: bool,
    /// Records may be compacted away.
    #[serde(default)]
    pub compacted: bool,
    /// Records may go from the front: retention, DeleteRecords.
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

//! The feature level `ottla.version`, which decides the formats that a cluster may write
//! (docs/internals/metadata.md#feature-levels).
//!
//! A binary reads every level that it supports, and writes only what the finalized level allows.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A level of the feature `ottla.version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub i16);

impl Level {
    /// The feature's name in the metadata and in Kafka's protocol.
    pub const FEATURE: &str = "ottla.version";

    /// The formats of Ottla 0.2.0. Every metadata log starts at this level.
    pub const V1: Level = Level(1);
    /// The formats of Ottla 0.3.0.
    pub const V2: Level = Level(2);
    /// The formats of Ottla 0.4.0.
    pub const V3: Level = Level(3);
    /// The formats of Ottla 0.5.0.
    pub const V4: Level = Level(4);
    /// The level of the next release. Until then, formats may still be added to it.
    pub const V5: Level = Level(5);
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The levels that a node supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Levels {
    /// The lowest supported level.
    pub min: Level,
    /// The highest supported level.
    pub max: Level,
}

impl Levels {
    /// The feature levels at which this binary runs by default. It migrates a cluster that is below them.
    pub const STABLE: Levels = Levels {
        min: Level::V4,
        max: Level::V5,
    };
    /// What this binary supports with `ottla.unstable.levels.enable`: one level more.
    pub const UNSTABLE: Levels = Levels {
        min: Levels::STABLE.min,
        max: Level(Levels::STABLE.max.0 + 1),
    };

    /// Checks that the range contains `level`.
    ///
    /// # Errors
    /// Fails if `level` is outside the range.
    pub fn check(self, level: Level) -> Result<(), UnsupportedLevel> {
        let supported = self;
        if (self.min..=self.max).contains(&level) {
            return Ok(());
        }
        Err(UnsupportedLevel { level, supported })
    }
}

impl fmt::Display for Levels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max {
            write!(f, "only level {}", self.max)
        } else {
            write!(f, "levels {} to {}", self.min, self.max)
        }
    }
}

/// The cluster's finalized feature level is outside the range that this node supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(deny_unknown_fields)]
#[error(
    "ottla.version {level} is finalized, but this node supports {supported}: {} (\"Upgrading\" in \
     docs/operations/maintenance.md)",
    self.advice()
)]
pub struct UnsupportedLevel {
    /// The finalized level.
    pub level: Level,
    /// The feature levels that the node supports.
    pub supported: Levels,
}

impl UnsupportedLevel {
    fn advice(self) -> String {
        match self.level {
            level if level < self.supported.min => {
                "stop every node, and start them all with this version, which migrates the cluster"
                    .to_owned()
            }
            level => format!("start it with a version of Ottla that supports level {level}"),
        }
    }
}

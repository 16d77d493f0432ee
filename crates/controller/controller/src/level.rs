//! This controller's range of `ottla.version`, and the level that it has applied
//! (docs/internals/metadata.md#feature-levels).

use std::sync::atomic::{AtomicI16, Ordering};

use ottla_types::{Level, Levels, UnsupportedLevel};

/// Shared between the state machine and the raft transport.
pub(crate) struct OwnLevel {
    pub(crate) supported: Levels,
    applied: AtomicI16,
}

impl OwnLevel {
    pub(crate) fn new(supported: Levels) -> OwnLevel {
        let applied = AtomicI16::new(Level::V1.0);
        OwnLevel { supported, applied }
    }

    pub(crate) fn get(&self) -> Level {
        Level(self.applied.load(Ordering::SeqCst))
    }

    /// Records the level of the applied metadata. After an error the controller must stop.
    pub(crate) fn set(&self, level: Level) -> Result<(), UnsupportedLevel> {
        if self.applied.swap(level.0, Ordering::SeqCst) != level.0 {
            tracing::info!(%level, "ottla.version is finalized");
        }
        self.check(level)
    }

    /// Checks that this binary supports a level that is known to have been finalized. A level below
    /// the supported range is accepted, because it may come from a peer or a log that is behind.
    pub(crate) fn check(&self, level: Level) -> Result<(), UnsupportedLevel> {
        self.supported.check(level.max(self.supported.min))
    }
}

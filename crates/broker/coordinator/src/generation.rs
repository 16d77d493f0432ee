//! The generation id of a classic consumer group.

use std::fmt;

/// A group's generation id. Each rebalance increments it, and it is durable before any member
/// receives it (guarantee `one-owner-per-partition`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GenerationId(pub i32);

impl GenerationId {
    /// Creates a generation id, or returns `None` for the protocol's negative sentinel.
    pub const fn new(value: i32) -> Option<GenerationId> {
        if value < 0 {
            None
        } else {
            Some(GenerationId(value))
        }
    }

    /// Returns the generation id as it is encoded in the protocol.
    pub const fn get(self) -> i32 {
        self.0
    }

    /// Returns the next generation id, wrapping to 1 after `i32::MAX`.
    #[must_use]
    pub const fn next(self) -> GenerationId {
        match self.0.checked_add(1) {
            Some(next) if next > 0 => GenerationId(next),
            Some(_) | None => GenerationId(1),
        }
    }
}

impl fmt::Display for GenerationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

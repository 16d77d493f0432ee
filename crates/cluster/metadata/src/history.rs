//! Identifies the history that led to a metadata image, so that a broker notices controllers that
//! were restored from older metadata (guarantee `safe-quorum-recovery`).
//!
//! Log indices and Raft terms cannot show a restore, because a restored controller reuses both. So
//! each activation of a controller gets a random id, and the image lists the recent activations.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The number of activations that an image remembers.
const ACTIVATIONS_MAX: usize = 256;

/// How far a broker has followed the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The id of the latest controller activation.
    pub activation: Uuid,
    /// The index of the last entry that changed the metadata.
    pub changed_index: u64,
    /// The index of the last entry, which may be a barrier or a later leader's first entry.
    pub index: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Activation {
    id: Uuid,
    first_index: u64,
    changed_index: u64,
}

/// The recent controller activations, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History(Vec<Activation>);

impl History {
    /// Returns the position of an image at `index`; `None` before the first activation.
    pub fn position(&self, index: u64) -> Option<Position> {
        self.0.last().map(|last| Position {
            activation: last.id,
            changed_index: last.changed_index,
            index,
        })
    }

    /// Returns whether this history, applied up to index `applied`, passed through `position`. A
    /// position that is older than every remembered activation is accepted.
    pub fn contains(&self, position: Position, applied: u64) -> bool {
        let Some(at) = self.0.iter().position(|own| own.id == position.activation) else {
            return self.0.len() == ACTIVATIONS_MAX && position.index < self.0[0].first_index;
        };
        let last = self
            .0
            .get(at + 1)
            .map_or(applied, |next| next.first_index - 1);
        position.changed_index <= self.0[at].changed_index && position.index <= last
    }

    /// Returns the index of the first activation after this history parted from `seen`, or `None` if
    /// it has every change of `seen`.
    pub(crate) fn fork_from(&self, seen: &History) -> Option<u64> {
        let position = seen.position(seen.0.last()?.changed_index)?;
        if self.contains(position, u64::MAX) {
            return None;
        }
        let is_seen = |own: &Activation| seen.0.iter().any(|theirs| theirs.id == own.id);
        let shared = self.0.iter().rposition(is_seen);
        // Without a shared activation the fork is unknown. Assume the latest that is possible.
        let next = shared.and_then(|at| self.0.get(at + 1));
        Some(next.or(self.0.last())?.first_index)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns this history continued by an activation at `index`.
    pub(crate) fn with(&self, id: Uuid, index: u64) -> History {
        let forgotten = (self.0.len() + 1).saturating_sub(ACTIVATIONS_MAX);
        let new = Activation {
            id,
            first_index: index,
            changed_index: index,
        };
        History(self.0[forgotten..].iter().copied().chain([new]).collect())
    }

    pub(crate) fn on_change(&mut self, index: u64) {
        if let Some(last) = self.0.last_mut() {
            last.changed_index = index;
        }
    }
}

//! Limits the space that the active segments of one log directory preallocate.
//!
//! Preallocated space counts towards no quota and no log's size, and a one-byte record makes a log
//! preallocate a whole segment.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use crate::dir_state::DirState;

/// The active segments together preallocate at most the disk's free space divided by this number.
const FREE_SPACE_DIVISOR: u64 = 25;

/// A share of the directory's budget, which is returned on drop.
#[derive(Debug)]
pub(super) struct Preallocation {
    state: Arc<DirState>,
    bytes: u64,
}

impl Preallocation {
    /// Returns `None` if the budget is spent.
    pub(super) fn charge(state: &Arc<DirState>, bytes: u64) -> Option<Preallocation> {
        let budget = state.files.space(&state.path).ok()?.usable_bytes / FREE_SPACE_DIVISOR;
        let before = state.preallocated_bytes.fetch_add(bytes, Relaxed);
        let state = Arc::clone(state);
        // Dropping it returns the bytes if they exceed the budget.
        let charge = Preallocation { state, bytes };
        (before + bytes <= budget).then_some(charge)
    }
}

impl Drop for Preallocation {
    fn drop(&mut self) {
        self.state.preallocated_bytes.fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::testing::{Faults, MemFiles};

    #[test]
    fn segments_share_the_preallocation_budget_and_return_it_on_drop() {
        let files = MemFiles::new();
        files.set_faults(Faults {
            space_left: Some(2_500),
            ..Faults::default()
        });
        let state = Arc::new(DirState::new(Arc::new(files), "/data".into()));
        let first = Preallocation::charge(&state, 60);
        assert!(first.is_some() && Preallocation::charge(&state, 60).is_none());
        drop(first);
        assert!(Preallocation::charge(&state, 100).is_some());
    }
}

//! The current and the durable state of the in-memory file system.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::{Bound, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Faults, Seeded};

/// Granularity in bytes at which a power loss keeps or drops unsynced data.
const PAGE: usize = 512;

#[derive(Debug, Default)]
pub(super) struct Bytes {
    pub(super) live: Vec<u8>,
    pub(super) durable: Vec<u8>,
    /// The byte range written since the last sync. A sync copies only this range.
    dirty: Range<usize>,
    /// Whether a background write has failed, and no sync has reported that yet.
    pub(super) has_unreported_error: bool,
}

impl Bytes {
    pub(super) fn synced(bytes: Vec<u8>) -> Bytes {
        Bytes {
            durable: bytes.clone(),
            live: bytes,
            dirty: 0..0,
            has_unreported_error: false,
        }
    }

    /// Marks `range` as dirty.
    pub(super) fn changes(&mut self, range: Range<usize>) {
        if self.dirty.is_empty() {
            self.dirty = range;
        } else if !range.is_empty() {
            self.dirty = self.dirty.start.min(range.start)..self.dirty.end.max(range.end);
        }
    }

    pub(super) fn sync(&mut self) {
        self.durable.resize(self.live.len(), 0);
        let dirty = std::mem::take(&mut self.dirty);
        let dirty = dirty.start.min(self.live.len())..dirty.end.min(self.live.len());
        self.durable[dirty.clone()].copy_from_slice(&self.live[dirty]);
    }

    /// Replaces synced bytes at `at` with `new` if they equal `old`.
    pub(super) fn swap(&mut self, at: usize, old: &[u8], new: &[u8]) -> bool {
        let range = at..at + old.len();
        let both = [&mut self.live, &mut self.durable];
        let mut found = both.map(|bytes| bytes.get_mut(range.clone()));
        let is_match = found.iter().all(|found| found.as_deref() == Some(old));
        if is_match {
            for bytes in found.iter_mut().flatten() {
                bytes.copy_from_slice(new);
            }
        }
        is_match
    }

    /// Simulates a failed fsync. As on Linux, later syncs do not retry the dirty data.
    pub(super) fn fail(&mut self) {
        self.dirty = 0..0;
    }

    /// Simulates a failed background write of the dirty data, which the next sync reports.
    pub(super) fn fail_writeback(&mut self) {
        self.has_unreported_error |= !self.dirty.is_empty();
        self.fail();
    }
}

#[derive(Clone, Debug)]
pub(super) enum Node {
    Directory,
    File(Arc<Mutex<Bytes>>),
}

pub(super) type Names = BTreeMap<PathBuf, Node>;

#[derive(Clone, Debug)]
pub(super) enum NameChange {
    Create(PathBuf, Node),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
}

impl NameChange {
    fn paths(&self) -> impl Iterator<Item = &Path> {
        let paths = match self {
            NameChange::Create(path, _) | NameChange::Remove(path) => [Some(path), None],
            NameChange::Rename(from, to) => [Some(from), Some(to)],
        };
        paths.into_iter().flatten().map(PathBuf::as_path)
    }

    fn within(&self, dir: &Path) -> bool {
        self.paths().any(|path| path.parent() == Some(dir))
    }

    /// Updates this pending change's paths after a `later` rename of its directory. Returns `false`
    /// if `later` removed the directory.
    fn follow(&mut self, later: &NameChange) -> bool {
        let paths = match self {
            NameChange::Create(path, _) | NameChange::Remove(path) => vec![path],
            NameChange::Rename(from, to) => vec![from, to],
        };
        match later {
            NameChange::Create(..) => true,
            NameChange::Remove(gone) => !paths.iter().any(|path| path.starts_with(gone)),
            NameChange::Rename(old, new) => {
                for path in paths {
                    if let Ok(rest) = path.strip_prefix(old) {
                        *path = new.join(rest);
                    }
                }
                true
            }
        }
    }

    pub(super) fn apply(&self, names: &mut Names) {
        match self {
            NameChange::Create(path, node) => {
                names.insert(path.clone(), node.clone());
            }
            NameChange::Remove(path) => {
                for name in below(names, path) {
                    names.remove(&name);
                }
            }
            NameChange::Rename(from, to) => {
                for old in below(names, from) {
                    let rest = old.strip_prefix(from).unwrap_or(Path::new(""));
                    let new = if rest.as_os_str().is_empty() {
                        to.clone()
                    } else {
                        to.join(rest)
                    };
                    if let Some(node) = names.remove(&old) {
                        names.insert(new, node);
                    }
                }
            }
        }
    }
}

/// Returns `path` and its descendants, which are adjacent in the sorted map.
fn below(names: &Names, path: &Path) -> Vec<PathBuf> {
    let from = names
        .range::<Path, _>((Bound::Included(path), Bound::Unbounded))
        .map(|(name, _)| name);
    from.take_while(|name| name.starts_with(path))
        .cloned()
        .collect()
}

#[derive(Debug, Default)]
pub(super) struct Inner {
    pub(super) live: Names,
    pub(super) durable: Names,
    /// Unsynced directory changes, in order.
    pub(super) pending: Vec<NameChange>,
    pub(super) locks: BTreeSet<PathBuf>,
    pub(super) faults: Faults,
    pub(super) boot: u64,
    pub(super) syncs: u64,
    /// Whether a write or sync has failed with `EIO`.
    pub(super) failed: bool,
    /// Number of writes and syncs attempted after the first `EIO`.
    pub(super) calls_after_failure: u64,
    /// The seeded generator for UUIDs; `None` uses system randomness.
    pub(super) ids: Option<Seeded>,
}

impl Inner {
    pub(super) fn change(&mut self, change: NameChange) {
        change.apply(&mut self.live);
        self.pending.push(change);
    }

    /// Makes the entries of `dir` durable. Unsynced changes inside a subdirectory follow its rename
    /// or removal.
    pub(super) fn sync_entries(&mut self, dir: &Path) {
        let mut waiting: Vec<NameChange> = Vec::new();
        for mut change in std::mem::take(&mut self.pending) {
            if change.within(dir) {
                waiting.retain_mut(|earlier| earlier.follow(&change));
                // Apply the change under the directory's old name, which it keeps on the disk until
                // its own rename is synced.
                for earlier in waiting.iter().rev() {
                    if let NameChange::Rename(old, new) = earlier {
                        change.follow(&NameChange::Rename(new.clone(), old.clone()));
                    }
                }
                change.apply(&mut self.durable);
            } else {
                waiting.push(change);
            }
        }
        self.pending = waiting;
    }

    /// Returns the names that survive a power loss: the durable names plus a random subset of the
    /// unsynced changes. If a change is lost, so are the later changes to the same name or below
    /// it.
    pub(super) fn names_after_power_loss(&self, seeded: &mut Seeded) -> Names {
        // Vary the loss rate: some bugs need one lost change among many that are kept, and other
        // bugs need the reverse.
        let lost_of_eight = [1, 4, 4, 7][seeded.below(4)];
        let mut names = self.durable.clone();
        let mut lost_paths = BTreeSet::new();
        for change in &self.pending {
            let mut needed = change.paths().flat_map(Path::ancestors);
            if needed.any(|path| lost_paths.contains(path)) || seeded.below(8) < lost_of_eight {
                lost_paths.extend(change.paths());
            } else {
                change.apply(&mut names);
            }
        }
        names
    }

    /// Counts an attempted write or sync.
    pub(super) fn begin(&mut self) -> io::Result<()> {
        self.calls_after_failure += u64::from(self.failed);
        self.step()
    }

    /// Counts a mutating call, and fails after the simulated power loss.
    pub(super) fn step(&mut self) -> io::Result<()> {
        assert_may_wait();
        let other_disk = self.faults.loses_power_with.as_ref();
        if other_disk.is_some_and(super::MemFiles::is_off) {
            return Err(io::Error::other("the power is off"));
        }
        match &mut self.faults.calls_left {
            Some(0) => Err(io::Error::other("the power is off")),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }
}

/// Fails the test if a call that can block is made on a network thread
/// (docs/internals/replication.md#acknowledgements).
pub(super) fn assert_may_wait() {
    assert!(
        crate::files::nonblocking::may_wait(),
        "a network thread would wait for the disk"
    );
}

/// Returns a file's contents after a power loss: each unsynced page is randomly old or new.
pub(super) fn survive(bytes: &Bytes, seeded: &mut Seeded) -> Vec<u8> {
    let live = &bytes.live;
    let durable = &bytes.durable;
    if live == durable {
        return durable.clone();
    }
    let short = live.len().min(durable.len());
    let long = live.len().max(durable.len());
    let size = match seeded.below(3) {
        0 => durable.len(),
        1 => live.len(),
        _ => short + seeded.below(long - short + 1),
    };
    let mut survived = durable.clone();
    survived.resize(size, 0);
    for start in (0..size).step_by(PAGE) {
        if seeded.below(2) == 0 {
            let end = (start + PAGE).min(size).min(live.len());
            if start < end {
                survived[start..end].copy_from_slice(&live[start..end]);
            }
        }
    }
    survived
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_power_loss_keeps_any_subset_of_the_changes_to_different_names() {
        let mut disk = Inner::default();
        disk.change(NameChange::Create("/a".into(), Node::Directory));
        disk.change(NameChange::Create("/b".into(), Node::Directory));
        disk.change(NameChange::Rename("/b".into(), "/c".into()));
        let outcome = |seed| {
            let names = disk.names_after_power_loss(&mut Seeded(seed));
            String::from_iter(names.keys().map(|name| name.to_string_lossy()))
        };
        let outcomes = BTreeSet::from_iter((0..200).map(outcome));
        assert_eq!(
            Vec::from_iter(outcomes),
            ["", "/a", "/a/b", "/a/c", "/b", "/c"]
        );
    }

    #[test]
    fn a_synced_entry_stays_in_its_directory_if_the_rename_of_the_directory_is_lost() {
        let mut disk = Inner::default();
        disk.change(NameChange::Create("/old".into(), Node::Directory));
        disk.sync_entries(Path::new("/"));
        disk.change(NameChange::Rename("/old".into(), "/new".into()));
        disk.change(NameChange::Create("/new/entry".into(), Node::Directory));
        disk.sync_entries(Path::new("/new"));
        assert!(
            disk.durable
                .keys()
                .eq(["/old", "/old/entry"].map(Path::new))
        );
    }
}

//! The file changes that put a compacted segment in the place of its inputs
//! (docs/internals/storage.md#directory-changes).
//!
//! The log's owner commits the swap by renaming the output to `.swap`, and reads the output from
//! then on. The remaining steps need syncs between them, so the cleaner's thread runs them. After a
//! crash, recovery runs them instead (`start/apply/swap.rs`).
//!
//! # Invariants
//! * No input is removed before the `.swap` name is durable, and that name stays until the removal
//!   of all inputs is durable.
//! * The owner calls [`PendingSwap::complete`] before it changes the file of a sealed segment.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use ottla_types::Offset;

use crate::dir_state::DirState;
use crate::error::DiskError;
use crate::files::names;

/// The steps of a committed swap that have not run yet. A log has at most one such swap.
#[derive(Debug, Default)]
pub(crate) struct PendingSwap {
    steps: Mutex<VecDeque<Step>>,
}

#[derive(Debug)]
enum Step {
    SyncDir(PathBuf),
    MarkDeleted(PathBuf),
    Rename { from: PathBuf, to: PathBuf },
}

impl PendingSwap {
    /// Plans the steps after the commit. `inputs` has the base offsets of the replaced segments in
    /// the partition directory `dir`, oldest first, and is not empty.
    pub(crate) fn begin(&self, state: &DirState, dir: &Path, inputs: &[Offset]) {
        let mut steps = self.steps.lock();
        for &input in inputs {
            // Remove the inputs' indexes at once, or recovery would use them for the output
            // segment. It can rebuild missing indexes.
            for suffix in [names::OFFSET_INDEX, names::TIME_INDEX, names::TXN_INDEX] {
                let index = dir.join(names::segment_file(input, suffix));
                if state.mark_deleted(&index).is_err() {
                    steps.push_back(Step::MarkDeleted(index));
                }
            }
        }
        steps.push_back(Step::SyncDir(dir.to_owned()));
        for &input in inputs {
            let log = names::segment_file(input, names::LOG);
            steps.push_back(Step::MarkDeleted(dir.join(log)));
        }
        steps.push_back(Step::SyncDir(dir.to_owned()));
        for (suffix, ending) in [
            (names::OFFSET_INDEX, names::TEMPORARY),
            (names::TIME_INDEX, names::TEMPORARY),
            (names::LOG, names::SWAP),
        ] {
            let name = names::segment_file(inputs[0], suffix);
            steps.push_back(Step::Rename {
                from: dir.join(format!("{name}{ending}")),
                to: dir.join(name),
            });
        }
    }

    /// Runs the remaining steps, if there are any.
    ///
    /// # Errors
    /// Fails if a step has failed, as on a full disk. The next call continues with that step.
    pub(crate) fn complete(&self, state: &DirState) -> Result<(), DiskError> {
        let mut steps = self.steps.lock();
        while let Some(step) = steps.front() {
            state.ensure_online()?;
            match step {
                Step::SyncDir(dir) => state.sync_dir(dir)?,
                Step::MarkDeleted(path) => state.mark_deleted(path)?,
                Step::Rename { from, to } => {
                    state.check_write("rename", from, state.files.rename(from, to))?;
                }
            }
            steps.pop_front();
        }
        Ok(())
    }

    /// Leaves the remaining steps to recovery, because the directory is about to get another name.
    pub(crate) fn abandon(&self) {
        self.steps.lock().clear();
    }
}

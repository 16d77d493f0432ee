//! Collects what a log directory has of a partition whose log is not open, and asks the judge about it
//! (`start/judge/directory.rs`).

use std::collections::BTreeMap;
use std::path::Path;

use ottla_types::{PartitionId, PartitionIndex, StrayKind};

use super::{Key, LogDir, removals::READDED};
use crate::error::DiskError;
use crate::files::names;
use crate::start::apply::refuse_swapped;
use crate::start::evidence::Traces;
use crate::start::judge::directory::{self, Contents, Elsewhere, MissingLog};
use crate::upgrade::is_unmigrated;

impl LogDir {
    /// Returns whether the partition's directory holds nothing but its topic id, and no checkpoint
    /// shows that it had records. Returns false if the directory cannot be read.
    pub fn is_unwritten(&self, topic: &str, partition: PartitionIndex) -> bool {
        self.judge_contents(&(topic.to_owned(), partition)) == Contents::Unwritten
    }

    /// Returns whether a checkpoint, a marker or a saved high watermark shows that the log was written in this directory.
    pub fn has_record_of(&self, topic: &str, id: PartitionId) -> bool {
        let key = (topic.to_owned(), id.partition);
        let checkpointed = self.checkpoints.lock().of(&key);
        directory::has_record(&checkpointed, &self.traces_of(id))
    }

    /// Judges a partition that has no directory here. Call it at startup.
    pub fn judge_missing_log(&self, id: PartitionId) -> MissingLog {
        let elsewhere = if self.with_soft_deleted(|logs| logs.contains_key(&id)) {
            Elsewhere::SoftDeleted
        } else if self.failed()
            || is_unmigrated(self.level())
            || self.stray_count_of(StrayKind::WholeLog) > 0
        {
            Elsewhere::Possibly
        } else {
            Elsewhere::Nowhere
        };
        directory::missing_log(&self.traces_of(id), elsewhere)
    }

    pub(super) fn traces_of(&self, id: PartitionId) -> Traces {
        let is_listed = self.checkpoints.lock().written_before.contains(&id);
        Traces {
            is_listed,
            has_marker: self.new_logs.contains(id),
            committed: self.high_watermarks.committed_end(id),
        }
    }

    pub(super) fn judge_contents(&self, key: &Key) -> Contents {
        let (topic, partition) = key;
        let listed = self
            .state
            .files
            .list(&self.partition_path(topic, *partition));
        // Ignore the marker file that a reassignment away and back leaves. Do not ignore the marker
        // of an undelete, because an undeleted log must have a segment.
        let is_marker = |name: &str| name == READDED && !self.was_undeleted(topic, *partition);
        let names = listed.iter().flatten().map(|entry| entry.name.as_str());
        let is_bare = names
            .filter(|name| !is_marker(name))
            .eq([names::PARTITION_METADATA]);
        directory::contents(is_bare, &self.checkpoints.lock().of(key))
    }

    /// Refuses to open an emptied partition directory while another partition's directory holds this
    /// partition's log. The two directories were swapped, and opening this directory would write into the
    /// other partition's place (guarantee `corruption-detected`).
    pub(super) fn ensure_not_swapped(&self, key: &Key) -> Result<(), DiskError> {
        let Some(holder) = self.misplaced.get_or_init(|| self.misplaced()).get(key) else {
            return Ok(());
        };
        let path = self.partition_path(&key.0, key.1);
        Err(refuse_swapped(&path, &format!("its log is in {holder}")))
    }

    /// Finds the logs that are in another partition's directory, with that directory's name.
    fn misplaced(&self) -> BTreeMap<Key, String> {
        let list = |path: &Path| self.state.files.list(path).unwrap_or_default();
        let mut misplaced = BTreeMap::new();
        for dir in list(self.path()) {
            if !names::is_inactive_dir(&dir.name)
                && let Some((topic, partition)) = names::parse_partition_dir(&dir.name)
                && let files = list(&self.path().join(&dir.name))
                && let Some((held, _)) = files
                    .iter()
                    .find_map(|file| names::parse_log_active_file(&file.name))
                && held != partition
            {
                misplaced.insert((topic.to_owned(), held), dir.name.clone());
            }
        }
        misplaced
    }
}

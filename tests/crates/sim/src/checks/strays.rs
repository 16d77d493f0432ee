//! Checks that committed records are kept as strays instead of being destroyed (guarantee
//! `stale-disks-detected`), and that a whole log becomes a stray only if a fault explains it.

use std::path::Path;

use ottla_invariants::{BatchFacts, batch_facts};
use ottla_types::{PartitionId, StrayKind};

use super::Checker;
use crate::disks::Disk;

impl Checker<'_> {
    /// Marks the disks of a node that have gone offline because a file could not be shortened.
    /// Their replicas are rebuilt on another disk, and the old logs become strays when they return.
    pub(super) fn note_refused_truncations(&self, node: usize) {
        let at = &self.nodes[node];
        let Some(broker) = &at.broker else { return };
        for disk in &at.disks {
            let may_refuse = disk.faults.copy_on_write || disk.faults.fail_truncations;
            if at.disks.len() > 1 && may_refuse && disk.is_offline(broker) {
                disk.has_refused_truncation.set(true);
            }
        }
    }

    /// Checks that no whole log is a stray, unless a fault explains it.
    pub(crate) fn check_whole_strays(&mut self) {
        if self.checks.losses.may_have_strays {
            return;
        }
        for node in self.nodes {
            let stray = node
                .disks
                .iter()
                .filter(|disk| !disk.has_refused_truncation.get())
                .flat_map(Disk::paths)
                .find(|path| stray_kind(path) == Some(StrayKind::WholeLog));
            if let Some(path) = stray {
                let message = format!("broker {} kept {}", node.id, path.display());
                self.violated("no-unrequested-deletion", message);
            }
        }
    }

    /// Checks that no batch was destroyed. Call it when all replicas are in sync again.
    pub(crate) fn check_rewound(&mut self) {
        for (id, mut expected) in std::mem::take(&mut self.checks.losses.rewound) {
            let Some(log) = self
                .leader_of(id)
                .and_then(|leader| self.checks.seen.get(&(leader, id)))
            else {
                continue;
            };
            let highest = self
                .checks
                .compaction
                .as_ref()
                .and_then(|compaction| compaction.originals.highest.get(&id));
            let intact_from = log
                .log_start
                .max(self.clients.promises.deleted(id))
                .max(highest.map_or(0, |highest| highest.touched));
            expected.retain(|batch| batch.base >= intact_from);
            if expected.iter().any(|batch| log.holds(batch)) {
                self.trace.reach("records that a leader lacked came back");
            }
            expected.retain(|batch| !log.holds(batch));
            if !expected.is_empty() {
                self.checks
                    .losses
                    .set_aside
                    .entry(id)
                    .or_default()
                    .extend(expected);
            }
        }
        self.check_set_aside();
    }

    fn check_set_aside(&mut self) {
        for (id, expected) in std::mem::take(&mut self.checks.losses.set_aside) {
            // A replica that was reassigned while its broker was down becomes a stray only when the
            // broker returns.
            if self.has_former_replica_with_log(id) {
                self.checks.losses.set_aside.insert(id, expected);
                continue;
            }
            let kept = self.stray_batches();
            match expected.iter().find(|batch| !kept.contains(batch)) {
                Some(batch) => self.violated(
                    "stale-disks-detected",
                    format!("{id}: a replica had the committed {batch:?}, and destroyed it"),
                ),
                None => self
                    .trace
                    .reach("records that a leader lacked were kept as a stray"),
            }
        }
    }

    fn has_former_replica_with_log(&self, id: PartitionId) -> bool {
        let image = self.controllers.image();
        let Some((record, topic)) = image.partition(id).zip(image.topic_name(id.topic_id)) else {
            return false;
        };
        let mut others = self
            .nodes
            .iter()
            .filter(|node| !record.replicas().contains(&node.id));
        others.any(|node| node.find_log(topic, id).is_some())
    }

    fn stray_batches(&self) -> Vec<BatchFacts> {
        let mut batches = Vec::new();
        for disk in self.nodes.iter().flat_map(|node| &node.disks) {
            for path in disk.paths() {
                let name = path.to_string_lossy();
                if name.contains("-stray/") && name.ends_with(".log") {
                    // Ignore the error for a torn batch: the batches before it still count.
                    let _ =
                        batch_facts(&disk.files.content(&path).unwrap_or_default(), &mut batches);
                }
            }
        }
        batches
    }
}

/// Returns the kind of the stray that a file belongs to, if any.
fn stray_kind(file: &Path) -> Option<StrayKind> {
    let id = file
        .parent()?
        .extension()?
        .to_str()?
        .strip_suffix("-stray")?;
    Some(StrayKind::of(id.parse().ok()?))
}

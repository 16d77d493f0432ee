//! Flips bits in record batches, or zeroes them, below the recovery point (guarantee
//! `corruption-detected`).
//!
//! The corruption is undone while invariant checks read the log, so only the broker's own reads can
//! detect it.

use ottla_records::batches;
use ottla_types::PartitionId;

use crate::{
    disks::Disk,
    rng::Rng,
    state::{clients::TOPIC, faults::CorruptBatch},
    world::World,
};

impl World {
    /// Flips a bit in a random batch below the recovery point, if the node has such a batch.
    pub(crate) fn corrupt_records(&mut self, node: usize, rng: &mut Rng) {
        let here = self.checks.seen.keys().filter(|(of, _)| *of == node);
        let here: Vec<PartitionId> = here.map(|(_, id)| *id).collect();
        let mut attempts = 0..8;
        let Some(corrupt) = attempts.find_map(|_| self.pick_batch(node, rng.pick(&here)?, rng))
        else {
            return;
        };
        let at = &mut self.nodes[node];
        if corrupt.inject(&at.disks) {
            let broker = at.id;
            let id = corrupt.id;
            let next = corrupt.next;
            let path = &corrupt.path;
            self.trace.line(self.now, || {
                let file = path.display();
                format!("broker {broker} {id}: the batch before {next} is corrupted in {file}")
            });
            self.trace.reach("records were corrupted");
            at.degraded = true;
            at.had_corruption.insert(id);
            at.corrupt.push(corrupt);
        }
    }

    fn pick_batch(&self, node: usize, id: PartitionId, rng: &mut Rng) -> Option<CorruptBatch> {
        let is_client_topic = self.partitions.contains(&id);
        let topic = if is_client_topic {
            TOPIC
        } else {
            &self.controllers.topic_name(id)?
        };
        let (disk, dir) = self.nodes[node].find_log(topic, id)?;
        let files = &disk.files;
        // After a truncation, the checkpointed recovery point is stale until the next checkpoint.
        if files.content(&dir.join("recovery-floor")).is_some() {
            return None;
        }
        let recovery_point = recovery_point(disk, topic, id)?;
        let start = self.checks.seen.get(&(node, id))?.log_start;
        let mut candidates = Vec::new();
        for path in disk.segments(&dir) {
            let bytes = files.content(&path)?;
            let mut position = 0;
            for (header, batch) in batches(&bytes).map_while(Result::ok) {
                let next = header.next_offset().get();
                if next > start && next <= recovery_point {
                    candidates.push((path.clone(), position, batch.to_vec(), next));
                }
                position += batch.len();
            }
        }
        if candidates.is_empty() {
            return None;
        }
        let (path, position, original, next) = candidates.swap_remove(rng.index(candidates.len()));
        let mut corrupt = original.clone();
        // The CRC leaves out the first 16 bytes, so aim at them often.
        let byte = if rng.chance(300) {
            rng.index(16)
        } else {
            rng.index(corrupt.len())
        };
        corrupt[byte] ^= 1 << rng.below(8);
        if rng.chance(100) {
            corrupt.fill(0);
        }
        Some(CorruptBatch {
            id,
            path: path.strip_prefix(&disk.path).ok()?.to_owned(),
            position,
            original,
            corrupt,
            next,
        })
    }

    /// Runs a check with the node's injected corruption temporarily undone.
    pub(crate) fn without_corruption(&mut self, node: usize, check: impl FnOnce(&mut World)) {
        let at = &mut self.nodes[node];
        let corrupt = std::mem::take(&mut at.corrupt);
        let undone: Vec<bool> = corrupt.iter().map(|bad| bad.undo(&at.disks)).collect();
        self.nodes[node].corrupt = corrupt;
        check(self);
        let at = &self.nodes[node];
        for (bad, undone) in at.corrupt.iter().zip(undone) {
            if undone {
                bad.inject(&at.disks);
            }
        }
    }

    /// Stops tracking repaired batches. Returns whether corruption remains above a log start
    /// offset.
    pub(crate) fn has_corruption(&mut self, node: usize) -> bool {
        if self.nodes[node].has_missing_records() {
            return true;
        }
        let at = &mut self.nodes[node];
        at.corrupt.retain(|bad| bad.is_present(&at.disks));
        at.corrupt.iter().any(|bad| {
            let seen = self.checks.seen.get(&(node, bad.id));
            seen.is_none_or(|seen| seen.log_start < bad.next)
        })
    }
}

/// Reads a partition's recovery point from the checkpoint file.
pub(crate) fn recovery_point(disk: &Disk, topic: &str, id: PartitionId) -> Option<i64> {
    let checkpoint = disk
        .files
        .content(&disk.path.join("recovery-point-offset-checkpoint"))?;
    let text = String::from_utf8(checkpoint).ok()?;
    let entry = format!("{topic} {} ", id.partition);
    let offset = text.lines().find_map(|line| line.strip_prefix(&entry))?;
    offset.parse().ok()
}

//! Records that rot at rest on one disk, below the point from which recovery reads them (P-28, S-2).
//!
//! Invariants look at the log as it was written: while they do, the damage is taken back. So it is
//! found by the broker's own means, or not at all.

use std::path::{Path, PathBuf};

use ottla_coordinator_runtime::groups::OFFSETS_TOPIC;
use ottla_records::batches;
use ottla_storage::testing::MemFiles;
use ottla_types::PartitionId;

use crate::{rng::Rng, topics::TOPIC, world::World};

/// Between a batch's length and its magic: its leader's epoch, the one field that no checksum covers
/// and that nothing beside it tells for sure.
const UNCHECKED: std::ops::Range<usize> = 12..16;

/// A batch that is not what was written.
pub(crate) struct Rotten {
    pub(crate) id: PartitionId,
    path: PathBuf,
    position: usize,
    sound: Vec<u8>,
    rotten: Vec<u8>,
    /// The offset after its last record.
    next: i64,
}

impl Rotten {
    /// Bits flip; false where the batch is no longer.
    fn spoil(&self, files: &MemFiles) -> bool {
        files.swap(&self.path, self.position, &self.sound, &self.rotten)
    }

    fn mend(&self, files: &MemFiles) -> bool {
        files.swap(&self.path, self.position, &self.rotten, &self.sound)
    }

    fn is_there(&self, files: &MemFiles) -> bool {
        self.mend(files) && self.spoil(files)
    }
}

impl World {
    /// Flips some bits of one batch, if this disk has any that recovery would not read.
    pub(crate) fn rot_records(&mut self, node: usize, rng: &mut Rng) {
        let here = self.seen.keys().filter(|(of, _)| *of == node);
        let here: Vec<PartitionId> = here.map(|(_, id)| *id).collect();
        let Some(rotten) = rng
            .pick(&here)
            .and_then(|id| self.some_batch(node, id, rng))
        else {
            return;
        };
        let at = &mut self.nodes[node];
        if rotten.spoil(&at.files) {
            let (broker, id, next, path) = (at.id, rotten.id, rotten.next, &rotten.path);
            self.trace.line(self.now, || {
                let file = path.display();
                format!("broker {broker} {id}: the batch before {next} rots in {file}")
            });
            self.trace.reach("records rotted");
            at.spoiled = true;
            at.had_rot.insert(id);
            at.rotten.push(rotten);
        }
    }

    fn some_batch(&self, node: usize, id: PartitionId, rng: &mut Rng) -> Option<Rotten> {
        let files = &self.nodes[node].files;
        let is_client_topic = self.partitions.contains(&id);
        let topic = if is_client_topic {
            TOPIC
        } else {
            OFFSETS_TOPIC
        };
        let dir = PathBuf::from(format!("/data/{topic}-{}", id.partition));
        // After a truncation the checkpoint speaks of what was cut, until there is a newer one.
        if files.content(&dir.join("recovery-floor")).is_some() {
            return None;
        }
        let recovery_point = recovery_point(files, topic, id)?;
        let mut segments = files.paths(&dir);
        segments.retain(|path| path.extension().is_some_and(|kind| kind == "log"));
        let start = self.seen.get(&(node, id))?.log_start;
        let mut candidates = Vec::new();
        for path in segments {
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
        let (path, position, sound, next) = candidates.swap_remove(rng.index(candidates.len()));
        let mut rotten = sound.clone();
        let mut byte = rng.index(rotten.len() - UNCHECKED.len());
        if byte >= UNCHECKED.start {
            byte += UNCHECKED.len();
        }
        // Next to a gap a wrong base offset cannot be detected (ADR 13).
        if byte < size_of::<i64>() && next <= self.seen.get(&(node, id))?.stored.marks.touched.get()
        {
            return None;
        }
        rotten[byte] ^= 1 << rng.below(8);
        Some(Rotten {
            id,
            path,
            position,
            sound,
            rotten,
            next,
        })
    }

    /// Looks at a node as if nothing had rotted there.
    pub(crate) fn as_written(&mut self, node: usize, look: impl FnOnce(&mut World)) {
        let at = &mut self.nodes[node];
        let rotten = std::mem::take(&mut at.rotten);
        let mended: Vec<bool> = rotten.iter().map(|bad| bad.mend(&at.files)).collect();
        self.nodes[node].rotten = rotten;
        look(self);
        let at = &self.nodes[node];
        for (bad, mended) in at.rotten.iter().zip(mended) {
            if mended {
                bad.spoil(&at.files);
            }
        }
    }

    /// Whether a replica has records that rotted, or had until this moment.
    pub(crate) fn is_rotten(&self, node: usize, id: PartitionId) -> bool {
        self.nodes[node].rotten.iter().any(|bad| bad.id == id)
    }

    /// Forgets what has been replaced, and says whether anybody may still miss the rest.
    pub(crate) fn still_rots(&mut self, node: usize) -> bool {
        let at = &mut self.nodes[node];
        let files = &at.files;
        at.rotten.retain(|bad| bad.is_there(files));
        at.rotten.iter().any(|bad| {
            let seen = self.seen.get(&(node, bad.id));
            seen.is_none_or(|seen| seen.log_start < bad.next)
        })
    }
}

/// Up to where recovery believes a log without reading it.
fn recovery_point(files: &MemFiles, topic: &str, id: PartitionId) -> Option<i64> {
    let checkpoint = files.content(Path::new("/data/recovery-point-offset-checkpoint"))?;
    let text = String::from_utf8(checkpoint).ok()?;
    let entry = format!("{topic} {} ", id.partition);
    let offset = text.lines().find_map(|line| line.strip_prefix(&entry))?;
    offset.parse().ok()
}

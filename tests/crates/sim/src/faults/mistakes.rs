//! Injects an operator's mistakes on one node: removed log files (guarantee
//! `stale-disks-detected`), and a wall clock that is wrong at startup (guarantee
//! `no-early-expiry`).

use std::path::{Path, PathBuf};

use ottla_storage::{
    Files as _,
    testing::{Faults, MemFiles},
};

use super::corruption::recovery_point;
use crate::{cluster::crashes::End, params::Micros, rng::Rng, state::clients::TOPIC, world::World};

const MONTH_MS: i64 = 30 * 86_400_000;

impl World {
    /// Kills a broker and removes records below the recovery point of one of its partitions.
    pub(crate) fn remove_files(&mut self, node: usize, lasts: Micros, rng: &mut Rng) -> Option<()> {
        let id = rng.pick(&self.partitions)?;
        self.end(node, End::Kill, lasts);
        let (disk, dir) = self.nodes[node].find_log(TOPIC, id)?;
        let files = &disk.files;
        // After a truncation, the checkpointed recovery point is stale until the next checkpoint.
        let is_truncated = files.content(&dir.join("recovery-floor")).is_some();
        let point = recovery_point(disk, TOPIC, id).filter(|_| !is_truncated);
        let mut segments = disk.segments(&dir);
        segments.retain(|path| {
            let base = path.to_str().and_then(|path| path.strip_suffix(".log"));
            let base = base.and_then(|base| base.rsplit('/').next()?.parse::<i64>().ok());
            base.is_some() && base < point
        });
        if segments.is_empty() {
            return None;
        }
        let segment = &segments[rng.index(segments.len())];
        let what = match rng.below(6) {
            0 => remove(files, &[dir]),
            1 => remove(files, &segments),
            2 => {
                files.corrupt(segment, Vec::clear);
                format!("the content of {}", segment.display())
            }
            _ => remove(files, std::slice::from_ref(segment)),
        };
        self.trace.line(self.now, || format!("removed {what}"));
        self.trace.reach("log files were removed");
        self.mark_degraded(node);
        self.nodes[node].lost_files = Some(id);
        Some(())
    }

    /// Restarts a broker with a wrong wall clock. Only one broker gets a wrong clock during a run.
    pub(crate) fn restart_with_wrong_clock(&mut self, node: usize, lasts: Micros, rng: &mut Rng) {
        let earlier = self.nodes.iter().position(|node| node.keeps_wrong_clock);
        let node = earlier.unwrap_or(node);
        self.end(node, End::Kill, lasts);
        self.nodes[node].keeps_wrong_clock = true;
        self.nodes[node].wall_offset_ms = if rng.chance(700) { MONTH_MS } else { -MONTH_MS };
    }
}

/// Durably removes files or directories of one directory, and describes them.
pub(crate) fn remove(files: &MemFiles, paths: &[PathBuf]) -> String {
    // The next start injects the faults again.
    files.set_faults(Faults::default());
    for path in paths {
        let removed = files.remove_dir_all(path);
        let parent = path.parent().unwrap_or(Path::new("/"));
        let synced = removed.and_then(|()| files.sync_dir(parent));
        synced.expect("a disk has no faults while its broker is down");
    }
    format!("{paths:?}")
}

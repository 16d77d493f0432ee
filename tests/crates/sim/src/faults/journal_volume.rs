//! Faults of a journal volume, and what an operator does if a broker refuses to start without it.

use std::path::Path;

use ottla_storage::Files as _;

use crate::{cluster::crashes::End, disks::JournalVolume, params::Fault, rng::Rng, world::World};

impl World {
    /// Injects a fault that takes nothing durable from the journal volume, so no record may be lost.
    pub(super) fn disturb_journal_volume(
        &mut self,
        fault: Fault,
        node: usize,
        rng: &mut Rng,
    ) -> Option<()> {
        let volume = self.nodes[node].journal_volume.as_mut()?;
        let disk = &mut volume.disk;
        match rng.below(4) {
            0 => disk.change_faults(|faults| faults.fail_syncs = true),
            1 => disk.change_faults(|faults| faults.fail_writes = true),
            2 => disk.change_faults(|faults| {
                faults.space_left = Some(0);
                faults.copy_on_write = rng.chance(500);
            }),
            _ => {
                volume.is_configured ^= true;
                self.stop_or_kill(node, rng.draw(), fault.lasts / 4);
            }
        }
        Some(())
    }

    /// Replaces the journal volume by an empty one while the broker is down.
    pub(super) fn wipe_journal_volume(&mut self, fault: Fault, node: usize, rng: &mut Rng) {
        // Without fsync, a power loss is a second fault.
        if self.params.page || rng.chance(400) {
            self.stop_or_kill(node, rng.draw(), fault.lasts);
        } else {
            self.end(node, End::PowerCut, fault.lasts);
        }
        self.mark_degraded(node);
        self.nodes[node].journal_volume = Some(JournalVolume::empty(rng));
    }

    /// Follows `docs/operations/hardware.md#a-volume-for-the-journal` after a start was refused
    /// because the journal that `control` names is absent.
    pub(crate) fn restore_or_give_up_journal(&mut self, node: usize, control: &Path) {
        let at = &mut self.nodes[node];
        if let Some(volume) = at
            .journal_volume
            .as_mut()
            .filter(|volume| !volume.is_configured)
        {
            volume.is_configured = true;
            return self.trace.reach("a journal volume was mounted again");
        }
        if !at.degraded {
            let what = format!("broker {} misses a journal that nobody removed", at.id);
            return self.violated("crash-recovery", what);
        }
        for disk in at
            .disks
            .iter()
            .filter(|disk| control.starts_with(&disk.path))
        {
            let _ = disk.files.rename(control, &control.with_extension(""));
            let _ = disk.files.sync_dir(&disk.path);
        }
        self.trace.reach("a lost journal volume was given up");
    }
}

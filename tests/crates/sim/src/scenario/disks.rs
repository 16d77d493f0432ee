//! What a script does to disks and files. A broker's disks have the numbers 0, 1 and so on.

use std::path::{Path, PathBuf};

use ottla_records::batches;
use ottla_storage::testing::{Faults, FileDamage};
use ottla_types::PartitionId;

use super::cluster::{Cluster, node};
use crate::{
    disks::{Disk, JournalVolume},
    mix::FaultKind,
    params::Micros,
    state::faults::CorruptBatch,
};

impl Cluster {
    /// Returns a mounted disk.
    pub fn disk(&self, broker: i32, disk: usize) -> &Disk {
        &self.world.nodes[node(broker)].disks[self.position(broker, disk)]
    }

    /// Lists a broker's files whose path contains `part`, such as `/disk1/t-0/` or `-stray/`.
    pub fn files(&self, broker: i32, part: &str) -> Vec<PathBuf> {
        let mut paths = self.world.nodes[node(broker)].paths();
        paths.retain(|path| path.to_string_lossy().contains(part));
        paths
    }

    /// Returns whether [`Cluster::files`] finds any.
    pub fn has_file(&self, broker: i32, part: &str) -> bool {
        !self.files(broker, part).is_empty()
    }

    /// Replaces the injected faults of a disk. They persist across restarts. Faults that block a
    /// thread do not work in the simulator.
    pub fn set_disk_faults(&mut self, broker: i32, disk: usize, faults: Faults) {
        assert!(!faults.hold_syncs && !faults.hold_writes, "use delay_syncs");
        self.trace(format_args!(
            "gives disk {disk} of broker {broker} {faults:?}"
        ));
        if faults.space_left.is_some() || faults.fail_truncations {
            self.note(FaultKind::DiskFull);
        }
        let position = self.position(broker, disk);
        if faults.fail_syncs || faults.fail_writes {
            self.world.nodes[node(broker)].disks[position].failed_at = Some(self.now());
            self.note(FaultKind::SyncError);
            self.world.nodes[node(broker)].degraded = true;
            self.world.checks.losses.may_have_strays |= self.world.params.disks > 1;
        }
        self.world.nodes[node(broker)].disks[position].change_faults(|old| *old = faults);
    }

    /// Leaves a disk this many free bytes. Producers need 40,000 and replication needs 20,000.
    pub fn fill_disk(&mut self, broker: i32, disk: usize, free_bytes: u64) {
        self.set_disk_faults(
            broker,
            disk,
            Faults {
                space_left: Some(free_bytes),
                ..Faults::default()
            },
        );
    }

    /// Makes every sync of a disk fail with an I/O error.
    pub fn fail_disk(&mut self, broker: i32, disk: usize) {
        self.set_disk_faults(
            broker,
            disk,
            Faults {
                fail_syncs: true,
                ..Faults::default()
            },
        );
    }

    /// Denies a broker the access to a directory or file of its first disk, until
    /// [`Cluster::repair_disk`].
    pub fn deny_access(&mut self, broker: i32, path: &str) {
        self.note(FaultKind::DenyAccess);
        let faults = Faults {
            forbidden: Some(path.into()),
            ..Faults::default()
        };
        self.set_disk_faults(broker, 0, faults);
    }

    /// Makes the syncs of a disk take longer, or hang with [`crate::HUNG`].
    pub fn delay_syncs(&mut self, broker: i32, disk: usize, delay: Micros) {
        self.world
            .delay_syncs(node(broker), Some(self.position(broker, disk)), delay);
    }

    /// Makes the next sync of a broker hang until its process ends. Later syncs still complete.
    pub fn hang_next_sync(&mut self, broker: i32) {
        self.world.nodes[node(broker)].hangs_next_sync = true;
    }

    /// Ends all faults and delays of a disk.
    pub fn repair_disk(&mut self, broker: i32, disk: usize) {
        self.set_disk_faults(broker, disk, Faults::default());
        self.delay_syncs(broker, disk, 0);
    }

    /// Returns a crash-consistent copy of a disk.
    pub fn copy_disk(&mut self, broker: i32, disk: usize) -> Disk {
        self.disk(broker, disk)
            .clone()
            .snapshot(&mut self.world.rng)
    }

    /// Takes a disk out of a stopped broker and out of its `log.dirs`.
    pub fn unmount(&mut self, broker: i32, disk: usize) -> Disk {
        let position = self.position(broker, disk);
        self.tamper(broker);
        let at = &mut self.world.nodes[node(broker)];
        at.sync_delays.remove(position);
        at.disks.remove(position)
    }

    /// Gives a stopped broker a disk, in place of any with its number. It comes last in `log.dirs`.
    pub fn mount(&mut self, broker: i32, disk: Disk) {
        self.tamper(broker);
        let at = &mut self.world.nodes[node(broker)];
        at.disks.retain(|other| other.path != disk.path);
        at.disks.push(disk);
        at.sync_delays = vec![0; at.disks.len()];
    }

    /// Mounts an empty disk.
    pub fn wipe(&mut self, broker: i32, disk: usize) {
        let empty = Disk::empty(disk, &mut self.world.rng);
        self.mount(broker, empty);
    }

    /// Sets or unsets `ottla.journal.dir` for a broker's next start. Like the next three functions, this
    /// needs [`crate::Feature::JournalVolume`].
    pub fn configure_journal_volume(&mut self, broker: i32, is_configured: bool) {
        self.journal_volume(broker).is_configured = is_configured;
    }

    /// Changes the injected faults of a journal volume. They persist across restarts.
    pub fn change_journal_volume_faults(&mut self, broker: i32, change: fn(&mut Faults)) {
        self.note(FaultKind::DisturbJournalVolume);
        self.journal_volume(broker).disk.change_faults(change);
    }

    /// Returns a crash-consistent copy of a journal volume.
    pub fn copy_journal_volume(&mut self, broker: i32) -> Disk {
        let disk = self.journal_volume(broker).disk.clone();
        disk.snapshot(&mut self.world.rng)
    }

    /// Gives a stopped broker a copy of a journal volume, or an empty one.
    pub fn replace_journal_volume(&mut self, broker: i32, copy: Option<Disk>) {
        self.tamper(broker);
        let empty = JournalVolume::empty(&mut self.world.rng);
        self.journal_volume(broker).disk = copy.unwrap_or(empty.disk);
    }

    fn journal_volume(&mut self, broker: i32) -> &mut JournalVolume {
        let volume = self.world.nodes[node(broker)].journal_volume.as_mut();
        volume.expect("the scenario has journal volumes")
    }

    /// Tells the checks that the script changes the files of a stopped broker in a way that the
    /// broker must detect.
    pub fn tamper(&mut self, broker: i32) {
        assert!(
            self.running(broker).is_none(),
            "broker {broker} must be down"
        );
        self.note(FaultKind::Wipe);
        self.world.mark_degraded(node(broker));
        self.world.checks.losses.may_have_strays = true;
    }

    /// Tells the checks that the script removes records from a log in a way that its broker cannot
    /// detect. The replica may then lead, but the committed records of other replicas must come
    /// back or be kept as a stray.
    pub fn allow_rewind(&mut self, broker: i32, id: PartitionId) {
        self.tamper(broker);
        self.world.note_rewound(node(broker), id);
        self.producers.remove(&id);
    }

    /// Flips a bit in the synced batch that has this offset. `byte` counts from the start of the
    /// batch.
    pub fn corrupt(&mut self, broker: i32, id: PartitionId, offset: i64, byte: usize) {
        self.note(FaultKind::CorruptRecords);
        let mut batch = self
            .find_batch(broker, id, offset)
            .expect("the broker has the batch");
        batch.corrupt[byte] ^= 0x20;
        let at = &mut self.world.nodes[node(broker)];
        assert!(batch.inject(&at.disks), "the batch is not synced yet");
        at.degraded = true;
        at.had_corruption.insert(id);
        at.corrupt.push(batch);
    }

    /// Flips the lowest bit of one byte in a file of a stopped broker's first disk.
    pub fn flip_bit(&mut self, broker: i32, path: &Path, at: usize) {
        self.tamper(broker);
        let flip = FileDamage::Flip { at, mask: 1 };
        self.disk(broker, 0).files.damage(path, flip);
        self.world.nodes[node(broker)].on_file_damaged(path, at);
    }

    /// Removes a file from a stopped broker's first disk.
    pub fn remove_file(&mut self, broker: i32, path: &Path) {
        self.tamper(broker);
        self.disk(broker, 0).files.damage(path, FileDamage::Remove);
        self.world.nodes[node(broker)].on_file_damaged(path, 0);
    }

    fn find_batch(&self, broker: i32, id: PartitionId, offset: i64) -> Option<CorruptBatch> {
        let (disk, dir) =
            self.world.nodes[node(broker)].find_log(&self.world.controllers.topic_name(id)?, id)?;
        for path in disk.segments(&dir) {
            let mut position = 0;
            for (header, batch) in batches(&disk.files.content(&path)?).map_while(Result::ok) {
                let next = header.next_offset().get();
                if next > offset {
                    let path = path.strip_prefix(&disk.path).ok()?.to_owned();
                    return Some(CorruptBatch {
                        id,
                        path,
                        position,
                        original: batch.to_vec(),
                        corrupt: batch.to_vec(),
                        next,
                    });
                }
                position += batch.len();
            }
        }
        None
    }

    /// Returns the place of a disk in the broker's `log.dirs`.
    fn position(&self, broker: i32, disk: usize) -> usize {
        let path = format!("/disk{disk}");
        let mut disks = self.world.nodes[node(broker)].disks.iter();
        disks
            .position(|disk| disk.path == Path::new(&path))
            .expect("the disk is mounted")
    }
}

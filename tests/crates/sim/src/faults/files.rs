//! Damages any one file of a broker that is down (guarantee `corruption-detected`).

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use ottla_storage::testing::{FileDamage, last_journal_writes};

use crate::{
    cluster::crashes::End, disks::Disk, params::Micros, rng::Rng, state::clients::TOPIC,
    world::World,
};

impl World {
    /// Ends a broker in one of three ways, and damages one of its files.
    pub(super) fn damage_file(&mut self, node: usize, lasts: Micros, rng: &mut Rng) -> Option<()> {
        // Without fsync, a power loss is a second fault.
        if self.params.page || rng.chance(400) {
            self.stop_or_kill(node, rng.draw(), lasts);
        } else {
            self.end(node, End::PowerCut, lasts);
        }
        let disks = &self.nodes[node].disks;
        let disk = disks[rng.index(disks.len())].clone();
        let path = pick_file(&disk, rng)?;
        let mut bytes = disk.files.content(&path)?;
        // Damage to the last writes of a journal looks like a torn write, so no guarantee covers it.
        let spared = last_journal_writes(&disk.files, &disk.path, &path);
        let end = bytes.iter().rposition(|byte| *byte != 0);
        let at = rng.index(end.map_or(0, |end| end + 1).max(1));
        let kinds = FileDamage::all_at(at, 1 << rng.below(8));
        let damage = rng.pick(&kinds)?;
        if damage
            .apply(&mut bytes)
            .is_some_and(|changed| changed.start < spared.end && spared.start < changed.end)
        {
            return None;
        }
        disk.files.damage(&path, damage);
        let line = || format!("{}: {damage:?}", path.display());
        self.trace.line(self.now, line);
        self.trace.reach("a file was damaged");
        self.nodes[node].on_file_damaged(&path, at);
        self.mark_degraded(node);
        self.checks.losses.may_have_strays |= path.ends_with("partition.metadata");
        let is_in_log = |id: &_| {
            let found = self.nodes[node].find_log(TOPIC, *id);
            found.is_some_and(|(_, dir)| path.starts_with(dir))
        };
        self.nodes[node].lost_files = self.partitions.iter().copied().find(is_in_log);
        Some(())
    }
}

/// Picks a kind of file, and then one of that kind. A uniform choice would mostly hit indexes.
fn pick_file(disk: &Disk, rng: &mut Rng) -> Option<PathBuf> {
    let mut by_kind = BTreeMap::<String, Vec<PathBuf>>::new();
    for path in disk.paths() {
        by_kind.entry(kind_of(&path)).or_default().push(path);
    }
    // A broker rightly refuses to start with a wrong identity.
    by_kind.retain(|kind, _| !["log", "properties"].contains(&kind.as_str()));
    let journal = by_kind.get("wal").filter(|_| rng.chance(300));
    let kinds = Vec::from_iter(by_kind.values());
    let paths = journal.or_else(|| rng.pick(&kinds))?;
    Some(paths[rng.index(paths.len())].clone())
}

/// Returns a file's extension if that is a word, and otherwise its name up to the first number.
fn kind_of(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    match name.rsplit_once('.') {
        Some((_, suffix)) if suffix.bytes().all(|byte| byte.is_ascii_alphabetic()) => {
            suffix.to_owned()
        }
        Some(_) | None => name
            .chars()
            .take_while(|c| *c != '.' && !c.is_ascii_digit())
            .collect(),
    }
}

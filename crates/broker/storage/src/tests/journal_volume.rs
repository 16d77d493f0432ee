//! How a start finds the journal of a log directory on a journal volume (guarantee `crash-recovery`).

use std::path::Path;
use std::sync::Arc;

use ottla_types::{BrokerId, Level};

use super::journal::{append_flushed, paths_with};
use super::journal_damage::keeping_batches;
use super::support::{JOURNAL, NOW, TOPIC, TestLog, id, root};
use crate::files::meta::META;
use crate::files::testing::{Faults, MemFiles};
use crate::{Files as _, JournalVolume, LogConfig, LogDir, LogDirError};

const VOLUME: &str = "/journal";

fn open_volume(files: &MemFiles) -> Arc<JournalVolume> {
    JournalVolume::open(VOLUME.as_ref(), Arc::new(files.clone())).unwrap()
}

fn open_with(files: MemFiles, volume: &Arc<JournalVolume>) -> Result<TestLog, LogDirError> {
    let disk = Arc::new(files.clone());
    let (mut dir, _) = LogDir::open_one_of(1, &root(), BrokerId(1), disk, Some(volume))?;
    dir.enable_journal(JOURNAL);
    dir.raise_level(Level::V4)?;
    let (log, recovery) = dir.open_log(TOPIC, id(), LogConfig::default(), NOW)?;
    Ok(TestLog {
        files,
        dir,
        log,
        recovery,
    })
}

fn open(files: MemFiles) -> Result<TestLog, LogDirError> {
    let volume = open_volume(&files);
    open_with(files, &volume)
}

/// Returns a log, and its disk after a power loss that leaves three batches only in the journal.
fn crashed() -> (TestLog, MemFiles) {
    let mut rig = open(MemFiles::new()).unwrap();
    append_flushed(&mut rig, "acknowledged", 5);
    let files = keeping_batches(&rig, 2);
    (rig, files)
}

fn check_present(files: &MemFiles) -> Result<(), LogDirError> {
    JournalVolume::ensure_present(files, &root(), Some(Path::new(VOLUME)))
}

#[test]
fn the_journal_is_found_replayed_and_removed_after_the_directory_id_has_changed() {
    let (rig, files) = crashed();
    let journal = files.paths(rig.dir.journal_volume_path().unwrap());
    files.lose(&root().join(META));
    check_present(&files).unwrap();
    let volume = open_volume(&files);
    let after = open_with(files, &volume).unwrap();
    assert_ne!(after.dir.directory_id(), rig.dir.directory_id());
    assert_eq!(after.contents(), rig.contents());
    assert!(!after.recovery.damaged_below_durable);
    assert!(volume.unclaimed(&[after.dir.directory_id()]).is_empty());

    after.dir.finish_journal_replay().unwrap();
    assert!(
        !journal.is_empty()
            && journal
                .iter()
                .all(|path| after.files.content(path).is_none())
    );
    let again = open(after.files.after_power_loss(0)).unwrap();
    assert_eq!(again.contents(), rig.contents());
}

#[test]
fn nobody_is_advised_to_give_up_a_journal_that_cannot_be_listed() {
    let (rig, files) = crashed();
    files.lose(&root().join(META));
    files.set_faults(Faults {
        forbidden: rig.dir.journal_volume_path().map(Path::to_owned),
        ..Faults::default()
    });
    for refusal in [check_present(&files).err(), open(files).err()] {
        assert!(matches!(refusal, Some(LogDirError::JournalVolume(_))));
    }
}

#[test]
fn the_logs_of_a_journal_that_is_given_up_as_advised_count_as_damaged() {
    let (rig, files) = crashed();
    for path in files.paths(rig.dir.journal_volume_path().unwrap()) {
        files.lose(&path);
    }
    let Err(LogDirError::JournalAbsent { control, .. }) = check_present(&files) else {
        panic!("the journal is absent");
    };
    assert_eq!(
        paths_with(&files, ".volume"),
        std::slice::from_ref(&control)
    );
    files.rename(&control, &control.with_extension("")).unwrap();
    assert!(open(files).unwrap().recovery.damaged_below_durable);
}

#[test]
fn an_intact_journal_on_the_volume_is_complete_without_its_control_file() {
    let (rig, files) = crashed();
    files.lose(&paths_with(&files, ".volume")[0]);
    let after = open(files).unwrap();
    assert_eq!(after.contents(), rig.contents());
    assert!(!after.recovery.damaged_below_durable);
}

//! The file cache: handles keep their file, and eviction hides no sync error (guarantee
//! `bounded-resources`).

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::support::{NOW, TestLog, config, fill, offset, segment_path};
use crate::files::testing::{Faults, MemFiles};
use crate::files::{CachedFiles, is_removed, write_bytes_at};
use crate::segment::index::{IndexFiles, Indexes, OffsetEntry};
use crate::{Access, File, Files, ReadError, files::names, without_waiting};

fn one_descriptor() -> Faults {
    Faults {
        open_files_max: Some(1),
        ..Faults::default()
    }
}

fn cache() -> (MemFiles, CachedFiles) {
    let disk = MemFiles::new();
    disk.set_faults(one_descriptor());
    disk.create_dir(Path::new("/d")).unwrap();
    (disk.clone(), CachedFiles::new(Arc::new(disk), 1))
}

fn create(files: &dyn Files, path: impl AsRef<Path>, bytes: &[u8]) -> Arc<dyn File> {
    let file = files.open(path.as_ref(), Access::Replace).unwrap();
    write_bytes_at(&*file, bytes, 0).unwrap();
    file
}

fn rename(files: &dyn Files, from: &str, to: &str) {
    files.rename(Path::new(from), Path::new(to)).unwrap();
}

fn read(file: &Arc<dyn File>) -> io::Result<u8> {
    let mut byte = [0];
    file.read_at(&mut byte, 0).map(|_| byte[0])
}

#[test]
fn a_handle_follows_renames_of_its_file_and_directory() {
    let (_, files) = cache();
    let neighbor = create(&files, "/d-1", &[3]);
    let old = create(&files, "/d/a", &[1]);
    let new = create(&files, "/d/a.swap", &[2]);
    rename(&files, "/d/a", "/d/a.deleted");
    rename(&files, "/d/a.swap", "/d/a");
    rename(&files, "/d", "/e");
    assert_eq!([&old, &new, &neighbor].map(|f| read(f).unwrap()), [1, 2, 3]);
    assert_eq!(read(&old.reopen_uncached().unwrap()).unwrap(), 1);
}

#[test]
fn a_handle_never_opens_a_new_file_that_took_the_name_of_its_own() {
    let removals: [fn(&dyn Files); 3] = [
        |files| files.remove_file(Path::new("/d/a")).unwrap(),
        |files| files.remove_dir_all(Path::new("/d")).unwrap(),
        |files| rename(files, "/d/b", "/d/a"),
    ];
    for remove in removals {
        let (_, files) = cache();
        let old = create(&files, "/d/a", &[1]);
        create(&files, "/d/b", &[2]);
        remove(&files);
        files.create_dir(Path::new("/d")).unwrap();
        create(&files, "/d/a", &[3]);
        assert!(is_removed(&read(&old).unwrap_err()));
        // Syncing a removed file must succeed, because a flush may still be in progress.
        old.sync().unwrap();
    }
}

#[test]
fn an_index_that_was_never_read_still_refers_to_its_original_file() {
    let files = Arc::new(cache().1);
    let path = segment_path(Path::new("/d"), 0, names::OFFSET_INDEX);
    let [old, new] = [700, 300].map(|position| OffsetEntry {
        relative: 9,
        position,
    });
    create(&*files, &path, &old.encode());
    let indexes = Indexes::in_files(IndexFiles::new(&*files, "/d".as_ref(), offset(0), ""));
    files.rename(&path, Path::new("/d/aside")).unwrap();
    create(&*files, &path, &new.encode());
    assert_eq!(indexes.last_offset_where(|_| true).unwrap(), Some(old));
}

#[test]
fn readers_keep_their_file_while_another_thread_swaps_names() {
    let (_, files) = cache();
    let handles = [create(&files, "/d/a", &[0]), create(&files, "/d/b", &[1])];
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                for _ in 0..1000 {
                    assert_eq!(handles.each_ref().map(|f| read(f).unwrap()), [0, 1]);
                }
            });
        }
        for _ in 0..1000 {
            for (from, to) in [("/d/a", "/d/c"), ("/d/b", "/d/a"), ("/d/c", "/d/b")] {
                rename(&files, from, to);
            }
        }
    });
}

#[test]
fn a_sync_error_during_eviction_fails_the_next_sync() {
    let (disk, files) = cache();
    let dirty = create(&files, "/d/a", &[1]);
    disk.set_faults(Faults {
        fail_syncs: true,
        ..one_descriptor()
    });
    create(&files, "/d/b", &[2]);
    disk.set_faults(one_descriptor());
    assert!(dirty.sync().is_err());
}

#[test]
fn a_non_blocking_read_does_not_reopen_an_evicted_file() {
    let (_, files) = cache();
    let evicted = create(&files, "/d/a", &[1]);
    create(&files, "/d/b", &[2]);
    let error = without_waiting(|| read(&evicted)).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
    assert!(without_waiting(|| evicted.size()).is_err());
    assert_eq!(read(&evicted).unwrap(), 1);
}

#[test]
fn a_log_works_with_one_descriptor() {
    let mut rig = TestLog::open(cache().0, config());
    let written = fill(&mut rig, 60);
    let reader = rig.log.reader();
    let slice = reader.locate(offset(0), offset(2), 1, true).unwrap();
    rig.log.truncate_to(offset(90)).unwrap();
    let deleted = rig.delete_below(offset(40));
    assert!(!deleted.is_empty());
    rig.flush();
    rig.checkpoint();
    assert_eq!(slice.read().unwrap(), written[0]);
    let found = reader.offset_for_timestamp(NOW.0 + 1, offset(90)).unwrap();
    assert_eq!(found.unwrap().0, offset(41));
    let disk = rig.files.after_power_loss(1);
    disk.set_faults(one_descriptor());
    assert_eq!(TestLog::open(disk, config()).contents(), written[20..45]);
}

#[test]
fn a_segment_that_another_process_removed_is_damage() {
    let mut rig = TestLog::open(cache().0, config());
    fill(&mut rig, 60);
    let path = segment_path(&rig.partition_dir(), 0, names::LOG);
    rig.files.remove_file(&path).unwrap();
    let read = rig.log.reader().read(offset(0), offset(2), 1, true);
    assert!(matches!(read, Err(ReadError::Corrupt { .. })), "{read:?}");
    assert!(rig.log.damage().is_some());
}

#[test]
fn only_a_large_sync_writes_in_steps() {
    let directory = tempfile::tempdir().unwrap();
    let files = CachedFiles::new(Arc::new(crate::OsFiles), 1);
    let file = files
        .open(&directory.path().join("log"), Access::Create)
        .unwrap();
    for (mebibytes, written_back) in [(5, 0), (41, 40)] {
        crate::files::write_bytes_at(&*file, &vec![7; mebibytes << 20], file.size().unwrap())
            .unwrap();
        file.sync().unwrap();
        assert_eq!(files.io_counts().written_back_bytes >> 20, written_back);
    }
}

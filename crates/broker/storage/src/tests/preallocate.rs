//! Tests for segment preallocation.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use ottla_types::BrokerId;

use super::support::{NOW, TOPIC, batch, epoch, id};
use crate::{Log, LogConfig, LogDir, OsFiles};

const SEGMENT_BYTES: u64 = 256 << 10;

fn open(root: &Path, preallocate: bool) -> (LogDir, Log) {
    let config = LogConfig {
        segment_bytes: SEGMENT_BYTES,
        preallocate,
        ..LogConfig::default()
    };
    let (dir, _) = LogDir::open(root, BrokerId(1), Arc::new(OsFiles)).unwrap();
    let (log, _) = dir.open_log(TOPIC, id(), config, NOW).unwrap();
    (dir, log)
}

/// Returns the file size and the allocated bytes of each segment.
fn segments(log: &Log) -> Vec<(u64, u64)> {
    let mut paths: Vec<_> = std::fs::read_dir(log.path())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|suffix| suffix == "log"))
        .collect();
    paths.sort();
    let sizes = |path: &std::path::PathBuf| {
        let found = std::fs::metadata(path).unwrap();
        (found.len(), found.blocks() * 512)
    };
    paths.iter().map(sizes).collect()
}

#[test]
fn segment_is_preallocated_on_first_append_and_trimmed_on_roll() {
    let root = tempfile::tempdir().unwrap();
    let (dir, mut log) = open(root.path(), true);
    assert_eq!(segments(&log), [(0, 0)], "an empty log takes nothing");
    let size = log
        .append_as_leader(batch("first", 1), epoch(0), NOW)
        .unwrap()
        .bytes
        .len() as u64;
    let [(found, allocated)] = segments(&log)[..] else {
        panic!("one segment expected")
    };
    assert_eq!(found, size, "the size is that of what was written");
    assert!(allocated >= SEGMENT_BYTES, "{allocated}");
    while segments(&log).len() < 2 {
        log.append_as_leader(batch("more", 100), epoch(0), NOW)
            .unwrap();
    }
    let [(sealed, kept), (_, allocated)] = segments(&log)[..] else {
        panic!("two segments expected")
    };
    assert!(allocated >= SEGMENT_BYTES, "{allocated}");
    assert!(kept < sealed + (8 << 10), "{kept} for {sealed} bytes");
    let end = log.log_end_offset();
    log.close().unwrap();
    drop(dir);
    let (_dir, log) = open(root.path(), true);
    assert_eq!(log.log_end_offset(), end, "no zeros are taken for records");
    assert!(segments(&log)[1].1 < SEGMENT_BYTES);
}

#[test]
fn a_released_log_keeps_no_preallocated_space() {
    let root = tempfile::tempdir().unwrap();
    let (dir, mut log) = open(root.path(), true);
    log.append_as_leader(batch("first", 1), epoch(0), NOW)
        .unwrap();
    let segment = log.path().join("00000000000000000000.log");
    dir.release_log(log);
    assert!(std::fs::metadata(segment).unwrap().blocks() * 512 < SEGMENT_BYTES);
}

#[test]
fn segment_is_not_preallocated_by_default() {
    let root = tempfile::tempdir().unwrap();
    let (_dir, mut log) = open(root.path(), false);
    log.append_as_leader(batch("first", 1), epoch(0), NOW)
        .unwrap();
    let (_, allocated) = segments(&log)[0];
    assert!(allocated < SEGMENT_BYTES, "{allocated}");
}

//! Damages each file of a log directory in each way, after a stop, a kill and a power loss. The log
//! must then be right in every answer, or say that it is damaged (guarantee `corruption-detected`).

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use ottla_records::BatchHeader;
use ottla_types::BrokerId;

use super::journal::paths_with;
use super::support::{
    NOW, TOPIC, TestLog, batch_at, config, epoch, id, idempotent, offset, root, segment_path,
};
use crate::files::testing::{FailedReads, Faults, FileDamage, MemFiles};
use crate::{Log, LogConfig, LogDir, ReadError, Recovery};

const BATCHES: i32 = 40;

/// Returns a log of several segments and epochs, whose timestamps are out of order. Its last batches
/// are after its checkpoint, and in the journal.
fn written() -> TestLog {
    let mut rig = TestLog::new(config());
    for n in 0..BATCHES {
        let timestamp = NOW.0 + i64::from(n * 10 + if n % 7 == 3 { 45 } else { 0 });
        let batch = batch_at(timestamp, "some value", 2);
        rig.log.append_as_leader(batch, epoch(n / 9), NOW).unwrap();
        rig.flush();
        rig.maintain_journal(0);
        if n == BATCHES - 5 {
            rig.checkpoint();
        }
    }
    let checkpointed = vec![rig.checkpoint_entry(rig.log.log_end_offset())];
    rig.dir.save_high_watermarks(checkpointed).unwrap();
    rig
}

/// Returns the disk after each kind of end.
fn ended() -> [(&'static str, MemFiles); 3] {
    [
        ("stop", written().stop()),
        ("kill", written().files.after_kill()),
        ("power loss", written().files.after_power_loss(1)),
    ]
}

/// Returns an independent copy of a disk on which everything is synced.
pub(super) fn copy_of(files: &MemFiles) -> MemFiles {
    let copy = files.after_power_loss(0);
    for path in files.paths(&root()) {
        use crate::Files as _;
        copy.open(&path, crate::Access::Create).unwrap();
        copy.corrupt(&path, |bytes| *bytes = files.content(&path).unwrap());
    }
    for path in copy.paths(&root()) {
        if files.content(&path).is_none() {
            copy.lose(&path);
        }
    }
    copy
}

/// Returns the batch at each offset, as a consumer that seeks there gets it through `sendfile`.
pub(super) fn serve(log: &Log, at: i64) -> Result<Bytes, ReadError> {
    let reader = log.reader();
    let mut slice = reader.locate(offset(at), log.log_end_offset(), 300, true)?;
    if !slice.is_newest() {
        slice = reader.checked(&slice)?;
    }
    Ok(slice.read().unwrap())
}

/// Opens the log on a damaged disk, unless the damage makes that fail.
pub(super) fn open(files: &MemFiles, config: LogConfig) -> Option<(Log, Recovery)> {
    let (dir, _) = LogDir::open(&root(), BrokerId(1), Arc::new(files.clone())).ok()?;
    dir.open_log(TOPIC, id(), config, NOW).ok()
}

/// Checks one damaged disk against `intact`, and returns what is wrong with it.
fn check(files: &MemFiles, intact: &TestLog) -> Result<(), String> {
    let Some((log, recovery)) = open(files, config()) else {
        return Ok(());
    };
    let end = log.log_end_offset();
    let is_reported = || recovery.damaged_below_durable || log.damage().is_some();
    let wrong = |what: String| (!is_reported()).then_some(what).map_or(Ok(()), Err);
    if end != intact.log.log_end_offset() || log.log_start_offset() != offset(0) {
        wrong(format!("the log is {}..{end}", log.log_start_offset()))?;
    }
    if log.epochs() != intact.log.epochs() {
        wrong(format!("the epochs are {:?}", log.epochs()))?;
    }
    // Look up times first, because a read would reveal the damage that they must find themselves.
    for timestamp in (0..end.get()).map(|at| NOW.0 + at * 5) {
        let lookup = |log: &Log| log.reader().offset_for_timestamp(timestamp, end);
        match lookup(&log) {
            Ok(found) if found == lookup(&intact.log).unwrap() => {}
            Ok(None) if end < intact.log.log_end_offset() => {}
            Ok(found) => return Err(format!("found {found:?} for {timestamp}")),
            Err(error) => wrong(format!("{error} for {timestamp}"))?,
        }
    }
    let contents = intact.contents();
    for at in 0..end.get() {
        let expected = contents[usize::try_from(at / 2).unwrap().min(contents.len())..].concat();
        let copied = log.reader().read(offset(at), end, 300, true);
        for served in [serve(&log, at), copied.map(|(bytes, _)| bytes)] {
            match served {
                Ok(bytes) if !bytes.is_empty() && expected.starts_with(&bytes) => {}
                Ok(bytes) => {
                    return Err(format!("served {:?} at {at}", BatchHeader::parse(&bytes)));
                }
                Err(error) => wrong(format!("{error} at {at}"))?,
            }
        }
    }
    Ok(())
}

#[test]
fn no_damage_to_one_file_gives_a_wrong_answer_in_silence() {
    let intact = written();
    let mut failures = Vec::new();
    for (end, files) in ended() {
        for path in files.paths(&root()) {
            let content = files.content(&path).unwrap();
            let used = content
                .iter()
                .rposition(|byte| *byte != 0)
                .map_or(1, |at| at + 1);
            for damage in damages(&path, &content[..used.min(content.len())]) {
                let damaged = copy_of(&files);
                damaged.damage(&path, damage);
                if let Err(wrong) = check(&damaged, &intact) {
                    failures.push(format!("{end}, {}, {damage:?}: {wrong}", path.display()));
                }
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Returns each kind of damage at some places, and in a segment at each header field that a lookup
/// or a start reads.
fn damages(path: &Path, content: &[u8]) -> Vec<FileDamage> {
    let places = [content.len() / 2, content.len().saturating_sub(2)];
    let mut all = Vec::from_iter(places.into_iter().flat_map(|at| FileDamage::all_at(at, 4)));
    if path.extension().is_some_and(|suffix| suffix == "log") {
        let mut start = 0;
        for (_, batch) in ottla_records::batches(content).map_while(Result::ok) {
            // The last bytes of the base offset, the leader epoch, the last offset delta and the
            // largest timestamp.
            let fields = [(7, 2), (7, 16), (15, 1), (15, 4), (26, 1), (42, 64)];
            all.extend(fields.map(|(at, mask)| FileDamage::Flip {
                at: start + at,
                mask,
            }));
            start += batch.len();
        }
    }
    all
}

#[test]
fn a_start_and_a_lookup_by_time_read_no_sealed_segment_that_they_do_not_need() {
    // The simulated power loss tears all producer snapshots without producers, however old they are.
    for (end, files) in ended().into_iter().take(2) {
        let rig = TestLog::open(copy_of(&files), config());
        let first = segment_path(&rig.partition_dir(), 0, "log");
        for path in paths_with(&files, first.with_extension("").to_str().unwrap()) {
            let files = copy_of(&files);
            let errno = 13;
            files.set_faults(Faults {
                fail_reads: Some(FailedReads { path, errno }),
                ..Faults::default()
            });
            let rig = TestLog::open(files, config());
            assert_eq!(rig.recovery.indexes_rebuilt, 0, "{end}");
            let reader = rig.log.reader();
            let found = reader.offset_for_timestamp(NOW.0 + 300, rig.log.log_end_offset());
            assert_eq!(found.unwrap().unwrap().0, offset(60), "{end}");
        }
    }
}

#[test]
fn a_checkpointed_high_watermark_that_has_grown_is_not_believed() {
    let rig = written();
    rig.dir
        .write_checkpoints(&[rig.checkpoint_entry(offset(10))])
        .unwrap();
    for path in paths_with(&rig.files, "ottla-high-watermarks") {
        rig.files.lose(&path);
    }
    let path = root().join("replication-offset-checkpoint");
    let at = rig.files.content(&path).unwrap().len() - 3;
    rig.files.damage(&path, FileDamage::Flip { at, mask: 4 });
    assert_eq!(rig.kill().recovery.high_watermark, offset(10));
}

#[test]
fn producer_state_is_not_rebuilt_from_a_corrupt_batch_in_silence() {
    // The last bytes of the base offset and of the base sequence.
    for at in [7, 56] {
        let mut rig = TestLog::new(config());
        for producer in 0..10 {
            let batch = idempotent(producer, 0, 0, 2);
            rig.log.append_as_leader(batch, epoch(0), NOW).unwrap();
        }
        let at = at + rig.contents()[..1].concat().len();
        let segment = segment_path(&rig.partition_dir(), 0, "log");
        rig.files.damage(&segment, FileDamage::Flip { at, mask: 1 });
        rig.log.truncate_to(offset(18)).unwrap();
        assert!(rig.log.damage().is_some());
    }
}

#[test]
fn a_truncation_does_not_learn_a_leader_epoch_from_a_corrupt_batch() {
    let mut rig = TestLog::new(config());
    for _ in 0..5 {
        rig.append("some value", 1);
    }
    let epochs = rig.log.epochs().clone();
    let at = rig.contents()[..1].concat().len() + 15;
    let segment = segment_path(&rig.partition_dir(), 0, "log");
    rig.files.damage(&segment, FileDamage::Flip { at, mask: 4 });
    rig.log.truncate_to(offset(4)).unwrap();
    assert_eq!(rig.log.epochs(), &epochs);
    assert!(serve(&rig.log, 1).is_err());
}

#[test]
fn the_segment_list_is_not_written_for_each_of_many_tiny_segments() {
    let mut rig = TestLog::new(LogConfig {
        segment_bytes: 100,
        ..config()
    });
    let list = rig.partition_dir().join(crate::files::names::SEGMENT_LIST);
    let mut sizes = std::collections::BTreeSet::new();
    for _ in 0..1_000 {
        rig.append("one for each segment", 1);
        rig.flush();
        sizes.extend(rig.files.content(&list).map(|content| content.len()));
    }
    assert!(sizes.last() > Some(&30_000));
    assert!(sizes.iter().sum::<usize>() < 1_000 * crate::files::PAGE_BYTES);
}

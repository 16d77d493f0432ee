//! Scrubs the log segments in a local data directory.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use indicatif::ProgressBar;
use ottla_format::{LEVEL_FILE, level_of};
use ottla_records::{BadBatch, BatchError, StreamCheck};
use ottla_storage::inspect::{self, FileKind, SegmentFile};
use ottla_types::{Levels, Offset};
use serde::Serialize;

use super::{bar, verdict};
use crate::{
    arguments::Format,
    failure::{Failure, Outcome},
    output::{print, print_json},
    text::{counted, one_line, show_bytes},
};

const BUFFER_BYTES: usize = 1 << 20;

struct Segment {
    path: PathBuf,
    base_offset: i64,
    size: u64,
    /// Base offset of the partition's next segment, if any.
    end_offset: Option<i64>,
    /// Whether this is the active segment, which may end in a partial batch after a crash.
    is_last: bool,
    /// Whether compaction may have left gaps in the partition's offsets.
    is_compacted: bool,
}

#[derive(Default, Serialize)]
struct Report {
    /// Whether any partition directory was found. A partition that was never written has no
    /// segment.
    #[serde(skip)]
    has_partitions: bool,
    segments: usize,
    bytes: u64,
    batches: u64,
    damaged: Vec<Finding>,
    /// Partial batches at the end of active segments, which the broker truncates at startup.
    torn: Vec<Finding>,
    /// Damaged segments that a broker has quarantined.
    set_aside: Vec<PathBuf>,
    unread: Vec<Unread>,
}

#[derive(Serialize)]
struct Finding {
    path: PathBuf,
    position: u64,
    /// First offset affected by the damage.
    offset: i64,
    error: String,
}

#[derive(Serialize)]
struct Unread {
    path: PathBuf,
    error: String,
}

pub(super) fn scrub(directory: &Path, format: Format) -> Outcome {
    check_level(directory)?;
    let mut report = Report::default();
    let segments = find(directory, &mut report)?;
    if segments.is_empty() && report.set_aside.is_empty() && !report.has_partitions {
        let message = format!("{} holds no logs", directory.display());
        return Err(Failure::not_found(message).hint("pass the directory configured in `log.dirs`"));
    }
    let bar = bar(segments.iter().map(|segment| segment.size).sum());
    for segment in &segments {
        if let Err(error) = check(segment, &mut report, &bar) {
            let path = segment.path.clone();
            let error = error.to_string();
            report.unread.push(Unread { path, error });
        }
    }
    bar.finish_and_clear();
    crate::journal::warn_of_newer_records(segments.iter().map(|segment| segment.path.as_path()));
    match format {
        Format::Json => print_json(&report)?,
        Format::Table => print(&text(&report))?,
    }
    verdict(
        report.damaged.len(),
        report.unread.len(),
        "not all files could be read",
    )
}

/// Fails if a newer version of Ottla wrote `directory` or, for a partition directory, its parent.
/// Intact files in a newer format could be reported as damaged.
fn check_level(directory: &Path) -> Outcome {
    let own = fs::read(directory.join(LEVEL_FILE));
    let file = own.or_else(|_| fs::read(directory.join("..").join(LEVEL_FILE)));
    match level_of(&file.unwrap_or_default()) {
        Some(level) if level > Levels::STABLE.max => Err(Failure::failed(format!(
            "{} was written at ottla.version {level}, by a newer version of Ottla",
            directory.display()
        ))),
        _ => Ok(()),
    }
}

/// Lists the segments in a log directory or in a single partition directory.
fn find(directory: &Path, report: &mut Report) -> Outcome<Vec<Segment>> {
    let entries = fs::read_dir(directory).map_err(|error| {
        let failure = match error.kind() {
            io::ErrorKind::NotFound => Failure::not_found("no such directory"),
            _ => Failure::failed(error.to_string()),
        };
        failure.context(directory.display())
    })?;
    let mut partitions = vec![directory.to_owned()];
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        // The directories of deleted partitions and the controller's store do not count.
        let is_partition = inspect::is_partition_dir(&name.to_string_lossy());
        if is_partition && entry.file_type()?.is_dir() {
            partitions.push(entry.path());
        }
    }
    partitions.sort();
    let mut all = Vec::new();
    for partition in partitions {
        let mut segments = Vec::new();
        let mut is_compacted = false;
        for entry in fs::read_dir(&partition)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            report.has_partitions |= inspect::is_partition_metadata(&name);
            is_compacted |= FileKind::of(&name) == Some(FileKind::CleanerMarks);
            if inspect::is_quarantined(&name) {
                report.set_aside.push(entry.path());
            }
            let Some(base_offset) = inspect::segment_base_offset(&name) else {
                continue;
            };
            segments.push(Segment {
                path: entry.path(),
                base_offset: base_offset.get(),
                size: entry.metadata()?.len(),
                end_offset: None,
                is_last: false,
                is_compacted: false,
            });
        }
        segments.sort_by_key(|segment| segment.base_offset);
        for at in 1..segments.len() {
            segments[at - 1].end_offset = Some(segments[at].base_offset);
        }
        if let Some(last) = segments.last_mut() {
            last.is_last = true;
        }
        all.extend(segments.into_iter().map(|segment| Segment {
            is_compacted,
            ..segment
        }));
    }
    report.set_aside.sort();
    Ok(all)
}

fn check(segment: &Segment, report: &mut Report, bar: &ProgressBar) -> io::Result<()> {
    let file = File::open(&segment.path)?;
    // A running broker may have appended to the file since it was listed, or compacted it.
    let size = file.metadata()?.len();
    let mut file = file.take(size);
    let mut check = StreamCheck::new(segment.base_offset);
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut found = Vec::new();
    loop {
        let read = match file.read(&mut buffer) {
            Ok(0) => break,
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        bar.inc(read as u64);
        report.bytes += read as u64;
        if !check.push(buffer.get(..read).unwrap_or_default(), &mut found) {
            break;
        }
    }
    check.finish(&mut found);
    if let Some(end_offset) = segment.end_offset.filter(|_| size == segment.size) {
        check.end_at(end_offset, &mut found);
    }
    if segment.is_compacted && found.is_empty() {
        found = find_misplaced(segment, file.into_inner())?;
    }
    report.segments += 1;
    report.batches += check.batches();
    for bad in found {
        let is_torn = segment.is_last && matches!(bad.error, BatchError::Short { .. });
        let finding = finding(segment, &bad);
        if is_torn {
            report.torn.push(finding);
        } else {
            report.damaged.push(finding);
        }
    }
    Ok(())
}

/// Compares the batches with the offset index, which alone confirms a base offset next to a gap.
fn find_misplaced(segment: &Segment, file: File) -> io::Result<Vec<BadBatch>> {
    // A broker rebuilds an index that it cannot read.
    let index = fs::read(segment.path.with_extension("index")).unwrap_or_default();
    // If a running broker has replaced the segment, this may be the index of the new one.
    if fs::metadata(&segment.path).map(|now| now.len()).ok() != Some(segment.size) {
        return Ok(Vec::new());
    }
    let misplaced = SegmentFile::new(file, segment.size).misplaced_batches(
        Offset::saturating(segment.base_offset),
        segment.end_offset.map(Offset::saturating),
        &index,
    )?;
    let bad = misplaced.into_iter().map(|batch| BadBatch {
        position: batch.found.position,
        offset: batch.previous_end.get(),
        error: BatchError::Offsets {
            base_offset: batch.found.header.base_offset,
            last_offset_delta: batch.found.header.last_offset_delta,
        },
    });
    Ok(bad.collect())
}

fn finding(segment: &Segment, bad: &BadBatch) -> Finding {
    Finding {
        path: segment.path.clone(),
        position: bad.position,
        offset: bad.offset,
        error: bad.error.to_string(),
    }
}

fn text(report: &Report) -> String {
    let mut text = String::new();
    let shown = |path: &Path| one_line(&path.display().to_string());
    for (kind, findings) in [("damaged", &report.damaged), ("torn end", &report.torn)] {
        for finding in findings {
            text.push_str(&format!(
                "{}: {kind} at byte {}, from offset {}: {}\n",
                shown(&finding.path),
                finding.position,
                finding.offset,
                finding.error
            ));
        }
    }
    for unread in &report.unread {
        text.push_str(&format!("{}: {}\n", shown(&unread.path), unread.error));
    }
    for path in &report.set_aside {
        text.push_str(&format!("{}: quarantined as damaged\n", shown(path)));
    }
    let segments = counted(report.segments, "segment");
    let damaged = report.damaged.len();
    text.push_str(&format!(
        "{segments}, {}, {}: {damaged} damaged\n",
        show_bytes(report.bytes),
        counted(report.batches, "batch")
    ));
    text
}

#[cfg(test)]
mod tests {
    use ottla_records::{BatchBuilder, stamp};
    use ottla_types::{LeaderEpoch, Offset};

    use super::*;
    use crate::failure::Exit;

    /// Writes a segment of three batches with two records each.
    fn segment(directory: &Path, base: i64) -> PathBuf {
        let mut bytes = Vec::new();
        for number in 0..3 {
            let mut builder = BatchBuilder::new(5);
            builder.push(5, None, Some(b"value"), &[]);
            builder.push(6, None, Some(b"value"), &[]);
            let mut batch = builder.build();
            let offset = Offset::saturating(base + 2 * number);
            stamp(&mut batch, offset, LeaderEpoch::ZERO);
            bytes.extend_from_slice(&batch);
        }
        fs::create_dir_all(directory).unwrap();
        let path = directory.join(format!("{base:020}.log"));
        fs::write(&path, bytes).unwrap();
        path
    }

    fn exit(directory: &Path) -> Option<Exit> {
        scrub(directory, Format::Json)
            .err()
            .map(|failure| failure.exit)
    }

    #[test]
    fn corruption_torn_writes_and_missing_logs_are_distinguished() {
        let root = tempfile::tempdir().unwrap();
        assert_eq!(exit(root.path()), Some(Exit::NotFound));
        assert_eq!(exit(&root.path().join("no")), Some(Exit::NotFound));
        let partition = root.path().join("t-0");
        let first = segment(&partition, 0);
        let last = segment(&partition, 6);
        segment(&root.path().join("t-1"), 0);
        // Deleted partitions and unrelated files are ignored.
        fs::create_dir(root.path().join("t-0.0123-delete")).unwrap();
        fs::write(partition.join("notes"), "x").unwrap();
        assert_eq!(exit(root.path()), None);
        assert_eq!(exit(&partition), None, "one partition");
        let mut bytes = fs::read(&last).unwrap();
        bytes.truncate(bytes.len() - 3);
        fs::write(&last, &bytes).unwrap();
        assert_eq!(exit(root.path()), None, "a torn write is not damage");
        let mut report = Report::default();
        let segments = find(root.path(), &mut report).unwrap();
        let mut bytes = fs::read(&first).unwrap();
        bytes[70] ^= 1;
        fs::write(&first, &bytes).unwrap();
        for segment in &segments {
            check(segment, &mut report, &ProgressBar::hidden()).unwrap();
        }
        assert_eq!((report.damaged.len(), report.torn.len()), (1, 1));
        assert_eq!((report.segments, report.batches), (3, 7));
        assert_eq!(report.damaged[0].path, first);
        assert_eq!(exit(root.path()), Some(Exit::Failed));
    }

    #[test]
    fn a_batch_that_has_moved_within_a_compaction_gap_is_damage() {
        let root = tempfile::tempdir().unwrap();
        let partition = root.path().join("t-0");
        let first = segment(&partition, 0);
        segment(&partition, 10);
        let mut bytes = fs::read(&first).unwrap();
        let last = bytes.len() / 3 * 2;
        let entry = [9_u32, u32::try_from(last).unwrap()].map(u32::to_be_bytes);
        fs::write(first.with_extension("index"), entry.concat()).unwrap();
        fs::write(partition.join("cleaner-marks"), "").unwrap();
        for (base_offset, expected) in [(8, None), (6, Some(Exit::Failed))] {
            bytes[last + 7] = base_offset;
            fs::write(&first, &bytes).unwrap();
            assert_eq!(exit(root.path()), expected);
        }
    }

    #[test]
    fn a_directory_written_by_a_newer_version_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let partition = root.path().join("t-0");
        segment(&partition, 0);
        for (levels, expected) in [
            (Levels::STABLE, None),
            (Levels::UNSTABLE, Some(Exit::Failed)),
        ] {
            let file = ottla_format::level_file(levels.max);
            fs::write(root.path().join(LEVEL_FILE), file).unwrap();
            assert_eq!([exit(root.path()), exit(&partition)], [expected; 2]);
        }
    }
}

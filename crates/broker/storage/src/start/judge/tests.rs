//! Runs the judge on every combination of missing, stale and corrupt files of one log, and compares its
//! answers with what really happened to that log.

use ottla_types::{Level, PartitionIndex, TopicId};
use uuid::Uuid;

use super::directory::{self, Contents, Elsewhere, MissingLog, Owner};
use super::*;
use crate::cleaner_marks::CleanerCheckpoint;
use crate::files::SmallFile;
use crate::segment::list::{ListedMarks, SegmentList};
use crate::start::evidence::{Checkpointed, Journaled, Traces};

/// The log began at 0, and retention has raised its start to this offset.
const START: i64 = 10;
/// The base offset of its last segment.
const LAST_SEGMENT: i64 = 30;
/// It was durable and committed up to this offset, and its files said so.
const END: i64 = 40;
/// What a stale file says instead of [`END`].
const EARLIER: i64 = 20;
/// Its end before a truncation to [`EARLIER`], after which it has grown again.
const TRUNCATED: i64 = 50;

fn offset(n: i64) -> Offset {
    Offset::saturating(n)
}

fn epoch_end(n: i64) -> EpochEnd {
    EpochEnd {
        offset: offset(n),
        epoch: None,
    }
}

/// Replaces each of `cases` by one for each of `values`.
fn vary<C: Clone, T: Copy>(
    cases: impl Iterator<Item = C>,
    values: impl AsRef<[T]> + Copy,
    set: impl Fn(&mut C, T) + Copy,
) -> impl Iterator<Item = C> {
    cases.flat_map(move |case| {
        (0..values.as_ref().len()).map(move |at| {
            let mut case = case.clone();
            set(&mut case, values.as_ref()[at]);
            case
        })
    })
}

const SHUTDOWNS: [Shutdown; 4] = [
    Shutdown::Clean,
    Shutdown::Synced,
    Shutdown::Crash,
    Shutdown::Doubted,
];

/// Returns every state of the files that say how far the log reached. A corrupt one reads as missing,
/// except that a corrupt floor reads as 0.
fn all_offset_evidence() -> impl Iterator<Item = Evidence> {
    let ends = [None, Some(EARLIER), Some(END), Some(TRUNCATED)];
    let all = std::iter::once(Evidence::default());
    let all = vary(all, SHUTDOWNS, |e, shutdown| e.recorded.shutdown = shutdown);
    let all = vary(all, ends, |e, end| {
        e.recorded.checkpointed.recovery_point = end.map(offset);
        e.recorded.checkpointed.flushed = end.map(epoch_end);
    });
    let all = vary(all, ends, |e, end| {
        e.recorded.checkpointed.high_watermark = end.map(offset);
    });
    let all = vary(all, [false, true], |e, has_fsync| {
        e.recorded.checkpointed.high_watermark_is_durable = has_fsync;
    });
    let all = vary(all, ends, |e, end| {
        e.recorded.traces.committed = end.map(epoch_end)
    });
    let all = vary(all, [None, Some(0), Some(EARLIER)], |e, floor| {
        e.floor = floor.map(offset)
    });
    let journals = [None, Some((END, false)), Some((END, true)), Some((0, true))];
    let all = vary(all, journals, |e, journal| {
        e.journaled = journal.map_or_else(Journaled::default, |(end, may_have_gaps)| Journaled {
            end_offset: Some(offset(end)),
            durable_end: offset(end),
            may_have_gaps,
        });
    });
    let starts: [&[i64]; 3] = [&[], &[START], &[0, START]];
    let all = vary(all, starts, |e, starts| {
        e.listing.log_starts = starts.iter().copied().map(offset).collect();
    });
    let all = vary(all, [None, Some(0), Some(START)], |e, start| {
        e.recorded.checkpointed.log_start_offset = start.map(offset);
    });
    let all = vary(all, [None, Some(START), Some(LAST_SEGMENT)], |e, base| {
        let name = base.map(|base| (PartitionIndex(0), Some(offset(base))));
        e.listing.active_files.extend(name);
    });
    let all = vary(all, [None, Some(END)], |e, at| {
        e.listing.snapshots.extend(at.map(offset))
    });
    vary(all, [false, true], |e, is_marked| {
        e.listing.has_damage_marker = is_marked
    })
}

/// Returns the offsets that the files still vouch for as durable.
fn vouched(evidence: &Evidence) -> impl Iterator<Item = Offset> {
    let checkpointed = evidence.recorded.checkpointed;
    let mut checkpoints = vec![checkpointed.recovery_point];
    checkpoints.push(evidence.recorded.traces.committed.map(|end| end.offset));
    if checkpointed.high_watermark_is_durable {
        checkpoints.push(checkpointed.high_watermark);
    }
    let floor = evidence.floor;
    let capped = checkpoints
        .into_iter()
        .flatten()
        .map(move |at| floor.map_or(at, |f| f.min(at)));
    capped.chain([evidence.journaled.durable_end])
}

fn has_crashed(evidence: &Evidence) -> bool {
    matches!(
        evidence.recorded.shutdown,
        Shutdown::Crash | Shutdown::Doubted
    ) || evidence.journaled.end_offset.is_some()
}

fn has_outdated_offset(evidence: &Evidence) -> bool {
    vouched(evidence).any(|at| at > offset(END))
}

#[test]
fn no_files_make_a_start_skip_unsynced_batches_or_remove_durable_ones() {
    for evidence in all_offset_evidence() {
        let plan = plan(&evidence);
        let check = |holds: bool, what: &str| assert!(holds, "{what}: {plan:?}\n{evidence:?}");
        check(
            plan.verify_from.is_some() == has_crashed(&evidence),
            "verifies only after a crash",
        );
        if let Some(from) = plan.verify_from {
            let point = evidence.recorded.checkpointed.recovery_point;
            check(
                from <= point.unwrap_or_default(),
                "verifies from the recovery point",
            );
            check(
                evidence.floor.is_none_or(|floor| from <= floor),
                "verifies what was rewritten",
            );
            let is_doubted = evidence.recorded.shutdown == Shutdown::Doubted;
            check(
                !is_doubted || from == Offset::ZERO,
                "verifies all after corruption",
            );
            let unsynced = evidence.listing.active_segment().unwrap_or_default();
            let has_gaps = evidence.journaled.may_have_gaps;
            check(
                !has_gaps || from <= unsynced,
                "verifies what the journal has lost",
            );
            check(
                plan.torn_indexes_from <= Some(unsynced),
                "trusts no unsynced index",
            );
            check(plan.torn_indexes_from.is_some(), "trusts no unsynced index");
        }
        for end in [START, EARLIER, END - 1, END].map(offset) {
            let was_durable = vouched(&evidence).any(|at| at > end);
            let is_known = evidence.recorded.checkpointed.recovery_point.is_some();
            let cut_invalid = cut(&plan, end, Flaw::Invalid);
            check(
                !was_durable || cut_invalid == Cut::Damaged,
                "reports durable batches",
            );
            check(
                is_known || cut_invalid != Cut::Torn,
                "keeps what may have been durable",
            );
            let is_marked = evidence.listing.has_damage_marker;
            check(
                !is_marked || cut_invalid == Cut::Damaged,
                "completes a quarantine",
            );
            check(
                cut(&plan, end, Flaw::Unreadable) == Cut::Damaged,
                "reports a bad sector",
            );
        }
    }
}

#[test]
fn a_log_is_damaged_exactly_if_a_file_shows_that_it_lacks_records() {
    // The first offset, the last segment and the end of what is left of the log.
    let intact = (START, LAST_SEGMENT, END);
    let remains = [
        intact,
        (START, LAST_SEGMENT, END - 1),
        (START, START, LAST_SEGMENT),
        (0, 0, 5),
    ];
    for mut evidence in all_offset_evidence() {
        for (first, last, end) in remains {
            evidence.listing.logs = [first, last].map(offset).into();
            let scanned = Scanned {
                first_offset: offset(first),
                end_offset: offset(end),
                ..Scanned::default()
            };
            let verdict = verdict(&evidence, &plan(&evidence), &scanned);
            let check = |holds: bool, what: &str| {
                assert!(holds, "{what}: {verdict:?}\n{scanned:?}\n{evidence:?}");
            };
            let listing = &evidence.listing;
            let start = verdict.log_start_offset;
            let end = verdict.log_end_offset;
            let is_shown = listing.has_damage_marker
                || vouched(&evidence).any(|at| at > end)
                || match has_crashed(&evidence) {
                    true => listing.active_segment() > Some(offset(last)),
                    false => listing.snapshots.last() > Some(&end),
                };
            check(
                (verdict.condition != Condition::Whole) == is_shown,
                "reports exactly a loss",
            );
            if (first, last, end.get()) == intact && !listing.has_damage_marker {
                let is_whole = verdict.condition == Condition::Whole;
                check(
                    is_whole || has_outdated_offset(&evidence),
                    "accepts an intact log",
                );
            }

            check(
                start <= offset(START),
                "deletes nothing that retention has kept",
            );
            check(
                listing.log_starts.is_empty() || start == offset(START),
                "revives nothing",
            );
            check(
                end == scanned.end_offset.max(start),
                "keeps all valid batches",
            );
            check(
                (start..=end).contains(&verdict.high_watermark),
                "orders its offsets",
            );
            let committed = evidence.recorded.traces.committed.map(|end| end.offset);
            let mut committed = committed.max(evidence.recorded.checkpointed.high_watermark);
            if has_crashed(&evidence) {
                committed = committed.min(evidence.floor.or(committed));
            }
            let committed = committed.unwrap_or_default().clamp(start, end);
            check(
                verdict.high_watermark == committed,
                "exposes exactly what was committed",
            );
        }
    }
}

#[test]
fn a_missing_first_segment_moves_the_log_start_only_of_a_log_without_any_record_of_it() {
    for evidence in all_offset_evidence() {
        let scanned = Scanned {
            first_offset: offset(LAST_SEGMENT),
            end_offset: offset(END),
            ..Scanned::default()
        };
        let verdict = verdict(&evidence, &plan(&evidence), &scanned);
        let is_foreign = evidence.listing.log_starts.is_empty()
            && evidence.listing.active_files.is_empty()
            && evidence.recorded.checkpointed.log_start_offset.is_none();
        assert!(
            is_foreign || verdict.log_start_offset <= offset(START),
            "{evidence:?}"
        );
    }
}

/// The states through which the marks of a log pass: `purged`, and `clean` as well as `touched`.
const COMPACTIONS: [(i64, i64); 4] = [(0, 0), (0, EARLIER), (START, EARLIER), (START, END)];

fn marks_after(steps: usize) -> CleanerMarks {
    let (purged, clean) = COMPACTIONS[steps];
    CleanerMarks {
        purged: offset(purged),
        clean: offset(clean),
        touched: offset(clean),
    }
}

/// A log that has gone through `steps` of [`COMPACTIONS`], and the step that each of its files is from.
#[derive(Clone, Copy, Debug)]
struct Compacted {
    steps: usize,
    file: SmallFile<usize>,
    list: Option<usize>,
    level: Level,
    shutdown: Shutdown,
}

impl Compacted {
    fn all() -> impl Iterator<Item = Compacted> {
        let all = (0..COMPACTIONS.len()).flat_map(|steps| {
            let files = (1..=steps).map(SmallFile::Intact);
            let files = files.chain([SmallFile::Missing, SmallFile::Corrupt]);
            files.flat_map(move |file| {
                (0..=steps)
                    .map(Some)
                    .chain([None])
                    .map(move |list| Compacted {
                        steps,
                        file,
                        list,
                        level: Level::V4,
                        shutdown: Shutdown::Crash,
                    })
            })
        });
        let all = vary(all, [Level::V4, Level::V5], |log, level| log.level = level);
        vary(all, SHUTDOWNS, |log, shutdown| log.shutdown = shutdown)
    }

    fn evidence(self) -> Evidence {
        let mut evidence = Evidence::default();
        evidence.recorded.shutdown = self.shutdown;
        evidence.recorded.traces.is_listed = true;
        evidence.marks = match self.file {
            SmallFile::Missing => SmallFile::Missing,
            SmallFile::Corrupt => SmallFile::Corrupt,
            SmallFile::Intact(step) => SmallFile::Intact(CleanerCheckpoint {
                marks: marks_after(step),
                next_horizon: None,
            }),
        };
        evidence.list = self.list.map(|step| SegmentList {
            marks: ListedMarks::new(marks_after(step), self.level),
            ..SegmentList::default()
        });
        evidence
    }

    /// Judges the log as a start does, and also returns whether that has read the batches.
    fn judge(self) -> (Verdict, bool) {
        let evidence = self.evidence();
        let plan = plan(&evidence);
        let mut scanned = Scanned {
            end_offset: offset(END),
            differs_from_list: self.list != Some(self.steps),
            ..Scanned::default()
        };
        let has_read = needs_batches(&evidence, &plan, &scanned);
        scanned.shows_compaction = has_read && self.steps > 0;
        (verdict(&evidence, &plan, &scanned), has_read)
    }

    /// Returns whether an earlier state of the log, without any stale file, leaves the same evidence.
    fn looks_like_an_earlier_log(self) -> bool {
        let step = match self.file {
            SmallFile::Intact(step) => step,
            SmallFile::Missing if self.list.is_some() => 0,
            // The batches, or the file's corruption, tell the two apart.
            SmallFile::Missing | SmallFile::Corrupt => return false,
        };
        let says = |step| ListedMarks::new(marks_after(step), self.level);
        match self.list {
            None => true,
            Some(list) if self.shutdown == Shutdown::Clean => {
                list == self.steps && says(list) == says(step)
            }
            Some(list) => (0..=step).any(|earlier| says(earlier) == says(list)),
        }
    }
}

#[test]
fn the_marks_admit_every_removal_that_any_evidence_shows() {
    for log in Compacted::all().filter(|log| !log.looks_like_an_earlier_log()) {
        let (verdict, _) = log.judge();
        let marks = verdict.marks.checkpoint().marks;
        let real = marks_after(log.steps);
        assert!(
            !real.exceed(marks) && marks.clean <= real.clean,
            "{log:?}: {marks:?}"
        );
    }
}

#[test]
fn a_log_with_its_latest_marks_keeps_them_and_is_read_only_if_both_files_are_gone() {
    for log in Compacted::all() {
        let latest = match log.steps {
            0 => SmallFile::Missing,
            steps => SmallFile::Intact(steps),
        };
        let may_lag = log.shutdown != Shutdown::Clean;
        if log.file == latest && log.list.is_none_or(|list| list == log.steps || may_lag) {
            let (verdict, has_read) = log.judge();
            assert_eq!(
                verdict.marks.checkpoint().marks,
                marks_after(log.steps),
                "{log:?}"
            );
            assert_eq!(has_read, log.steps == 0 && log.list.is_none(), "{log:?}");
        }
    }
}

#[test]
fn after_a_start_the_list_repeats_the_marks_and_an_accurate_list_is_not_written_again() {
    for log in Compacted::all() {
        let (verdict, _) = log.judge();
        let listed = log.evidence().list.unwrap_or_default().marks;
        let is_accurate = listed == ListedMarks::new(verdict.marks.checkpoint().marks, log.level);
        assert_eq!(verdict.is_list_outdated, !is_accurate, "{log:?}");
    }
}

#[test]
fn no_directory_with_records_is_given_to_another_topic_or_partition() {
    let [own, other] = [1, 2].map(|id| TopicId::new(Uuid::from_u128(id)).unwrap());
    let files = [own, other].map(SmallFile::Intact);
    for file in files
        .into_iter()
        .chain([SmallFile::Missing, SmallFile::Corrupt])
    {
        for has_records in [false, true] {
            let owner = directory::owner(file, has_records, own);
            assert_eq!(owner == Owner::Expected, file == SmallFile::Intact(own));
            assert_eq!(
                owner == Owner::Nobody,
                file == SmallFile::Missing && !has_records
            );
        }
    }
    for named in [&[][..], &[0], &[1], &[2], &[0, 1], &[1, 2]] {
        let listing = Listing {
            active_files: named.iter().map(|at| (PartitionIndex(*at), None)).collect(),
            ..Listing::default()
        };
        let foreign = directory::foreign_partition(&listing, PartitionIndex(1));
        assert_eq!(
            foreign.is_none(),
            named.iter().all(|at| *at == 1),
            "{named:?}"
        );
    }
}

#[test]
fn a_log_counts_as_unwritten_exactly_if_opening_it_would_show_nothing() {
    let offsets = [None, Some(offset(0)), Some(offset(END))];
    let all = std::iter::once(Checkpointed {
        high_watermark_is_durable: true,
        ..Checkpointed::default()
    });
    let all = vary(all, offsets, |c, at| c.recovery_point = at);
    let all = vary(all, offsets, |c, at| c.high_watermark = at);
    for checkpointed in vary(all, offsets, |c, at| c.log_start_offset = at) {
        let mut evidence = Evidence::default();
        evidence.recorded.checkpointed = checkpointed;
        let opened = verdict(&evidence, &plan(&evidence), &Scanned::default());
        let is_empty = opened.condition == Condition::Whole && opened.log_end_offset == offset(0);
        let contents = |is_bare| directory::contents(is_bare, &checkpointed);
        assert_eq!(
            contents(true) == Contents::Unwritten,
            is_empty,
            "{checkpointed:?}"
        );
        assert_eq!(contents(false), Contents::Log);
    }
}

#[test]
fn a_missing_log_is_never_written_without_any_trace_and_vanished_only_with_proof_of_records() {
    let all = std::iter::once(Traces::default());
    let all = vary(all, [false, true], |t, is_listed| t.is_listed = is_listed);
    let all = vary(all, [false, true], |t, has_marker| {
        t.has_marker = has_marker
    });
    for traces in vary(all, [None, Some(0), Some(END)], |t, end| {
        t.committed = end.map(epoch_end)
    }) {
        for elsewhere in [
            Elsewhere::Nowhere,
            Elsewhere::Possibly,
            Elsewhere::SoftDeleted,
        ] {
            let judged = directory::missing_log(&traces, elsewhere);
            // A deletion removes both of these at once, but the saved high watermark only later.
            let is_undeleted = traces.is_listed || traces.has_marker;
            let had_records = traces.is_listed || traces.committed == Some(epoch_end(END));
            assert_eq!(
                [MissingLog::NeverWritten, MissingLog::Vanished].map(|answer| judged == answer),
                [
                    !is_undeleted && elsewhere == Elsewhere::Nowhere,
                    is_undeleted && had_records && elsewhere != Elsewhere::SoftDeleted
                ],
                "{traces:?}, {elsewhere:?}"
            );
        }
    }
}

//! Compares the committed content of a partition with the source's, if the source had compacted
//! some of the records before they were copied.
//!
//! Such a copy may have missed a tombstone or a transaction marker. The fetched batches do not show
//! that, so both logs are read in full.
//!
//! # Invariant
//! The mirror's consistent cut does not move past such records until both logs were found equal
//! (guarantee `consistent-mirror`).

use std::{collections::BTreeMap, hash::RandomState, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

use ottla_client::TopicPartition;
use ottla_metadata::MirrorOptions;
use ottla_mutants::{Mutant, active};
use ottla_records::batches;
use ottla_types::{Offset, PartitionId};

use crate::{
    context::{Context, MirrorError, PROBLEM_DELAY},
    cut::{Limit, Round},
    member,
    protocol::MirrorStatus,
    source::{OffsetKind, Source},
    table::{KeyRange, Table, TableError},
    topics::{COPY_AGAIN, local_name},
};

/// The maximum number of keys in each of the two compared tables, about 100 MiB per table. A
/// partition with more keys is read in several passes.
const ENTRIES_MAX: usize = 2 << 20;
const FETCH_BYTES: i32 = 4 << 20;
/// How many bytes of batches, before decompression, one job decodes. The jobs run on the I/O pool
/// that all partitions share, so each must be short.
const DECODE_BYTES: usize = 64 << 10;
/// How long a pending comparison may hold back the consistent cut of the other compacted topics.
/// The limit applies only once the mirror has its first consistent cut.
const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// After a failed comparison, the next attempt waits this many times as long as the failed attempt
/// took.
const PAUSE_FACTOR: u32 = 4;

/// The log comparisons that the next consistent cut waits for. They run concurrently with the
/// mirror's rounds, so that they delay no other partition.
#[derive(Default)]
pub(crate) struct Comparisons(Mutex<BTreeMap<PartitionId, Comparison>>);

#[derive(Clone)]
struct Comparison {
    id: PartitionId,
    partition: TopicPartition,
    /// The copy's high watermark when the comparison was requested. Compacted records that were
    /// copied beyond this offset need a new comparison.
    copied: Offset,
    /// Since when the partition's consistent cut has waited for this comparison or an earlier one.
    needed_at: Instant,
    not_before: Instant,
    state: State,
}

#[derive(Clone, PartialEq, Eq)]
enum State {
    Due,
    Failed(MirrorError),
    /// The record at this offset is visible to consumers on only one side. A tombstone or marker
    /// that expires during the comparison has the same effect, so the comparison is repeated.
    Suspect(i64),
    /// Two comparisons in a row found a difference at this offset.
    Differs(i64),
    /// Both sides have the same content up to this offset.
    Equal(Offset),
}

impl Comparisons {
    /// Schedules the comparisons that this round needs. Adds their results to the round's limits,
    /// and to `status`.
    pub(crate) fn apply(&self, round: &mut Round<'_>, status: &mut MirrorStatus) {
        let mut all = self.0.lock();
        let has_had_cut = round.image.mirror_cut(round.name).copied_at.is_some();
        all.retain(|id, _| round.view.partitions.contains_key(id));
        for (&id, partition) in round.view.partitions {
            let Some(own) = round.copy.partitions.get(&id) else {
                continue;
            };
            let bounds = round.bounds(id);
            let trusted_end = if has_had_cut {
                bounds.end
            } else {
                bounds.start
            };
            if own.touched <= trusted_end || active(Mutant::CompactedCopyTrusted) {
                all.remove(&id);
                continue;
            }
            let is_covered = all
                .get(&id)
                .is_some_and(|known| own.touched <= known.copied);
            if !is_covered && own.touched <= own.high_watermark {
                let needed_at = all
                    .get(&id)
                    .map_or_else(|| round.cx.now(), |known| known.needed_at);
                all.insert(
                    id,
                    Comparison {
                        needed_at,
                        id,
                        partition: partition.clone(),
                        copied: own.high_watermark,
                        not_before: round.cx.now(),
                        state: State::Due,
                    },
                );
            }
            let name = format!(
                "{}-{}",
                local_name(round.name, &partition.topic),
                partition.partition
            );
            let is_late = has_had_cut
                && all
                    .get(&id)
                    .is_some_and(|known| round.cx.now() > known.needed_at + WAIT_MAX);
            let current = all.get(&id).filter(|known| own.touched <= known.copied);
            let limit = report(&name, current.map(|known| &known.state), is_late, status);
            round.limits.entry(id).or_insert(limit);
        }
    }

    /// Runs the scheduled comparisons, one partition at a time, until the future is dropped.
    pub(crate) async fn run(&self, cx: &Context, options: &MirrorOptions) {
        loop {
            cx.sleep(POLL_INTERVAL).await;
            let mut source = None;
            while let Some(comparison) = self.next(cx.now()) {
                let began = cx.now();
                let result = match source.get_or_insert_with(|| Source::open(cx, options)) {
                    Ok(source) => comparison.run(cx, source).await,
                    Err(error) => Err(error.clone()),
                };
                if let Some(known) = self
                    .0
                    .lock()
                    .get_mut(&comparison.id)
                    .filter(|known| known.copied == comparison.copied)
                {
                    known.state = match result.unwrap_or_else(State::Failed) {
                        State::Suspect(offset) if known.state == State::Suspect(offset) => {
                            State::Differs(offset)
                        }
                        state => state,
                    };
                    let failed_for = if matches!(known.state, State::Failed(_)) {
                        cx.now() - began
                    } else {
                        Duration::ZERO
                    };
                    known.not_before = cx.now() + POLL_INTERVAL + failed_for * PAUSE_FACTOR;
                }
            }
        }
    }

    fn next(&self, now: Instant) -> Option<Comparison> {
        let all = self.0.lock();
        let due = all.values().filter(|known| {
            known.not_before <= now && !matches!(known.state, State::Equal(_) | State::Differs(_))
        });
        due.min_by_key(|known| known.not_before).cloned()
    }
}

/// Adds the state of the comparison of partition `name` to `status`, and returns how that state
/// limits the partition's next consistent cut.
fn report(name: &str, state: Option<&State>, is_late: bool, status: &mut MirrorStatus) -> Limit {
    match state {
        Some(State::Equal(end)) => Limit::NotBefore(*end),
        Some(State::Differs(offset)) => {
            status.problems.push(format!("{name} has missed a deletion or the end of a transaction, which shows at offset {offset}: {COPY_AGAIN}"));
            Limit::Stuck
        }
        Some(State::Failed(error @ MirrorError::Refused(_))) => {
            status.problems.push(format!(
                "{name} cannot be compared with the source: {error}"
            ));
            Limit::Stuck
        }
        _ if is_late => {
            status.problems.push(format!(
                "{name} has no recent cut, because its comparison with the source has not ended yet"
            ));
            Limit::Stuck
        }
        Some(State::Failed(error)) => {
            status.waiting_for = Some(format!("another comparison of {name}: {error}"));
            Limit::NotBefore(Offset::MAX)
        }
        Some(State::Due | State::Suspect(_)) => {
            status
                .waiting_for
                .get_or_insert_with(|| format!("the comparison of {name}"));
            Limit::NotBefore(Offset::MAX)
        }
        None => Limit::NotBefore(Offset::MAX),
    }
}

impl Comparison {
    async fn run(&self, cx: &Context, source: &Source) -> Result<State, MirrorError> {
        let hasher = RandomState::new();
        let mut passes = vec![KeyRange::ALL];
        let mut end = Offset::ZERO;
        while let Some(keys) = passes.pop() {
            let start = source
                .offsets(&[((), self.partition.clone())].into(), OffsetKind::Start)
                .await?[&()];
            let empty = || Table::new(hasher.clone(), keys, start, ENTRIES_MAX);
            if let Some(theirs) = self.load_source(cx, source, empty()).await?
                && let Some(own) = self.load_copy(cx, empty(), theirs.end()).await?
            {
                if let Some(offset) = own.difference(&theirs) {
                    return Ok(State::Suspect(offset));
                }
                end = end.max(theirs.end());
            } else {
                passes.extend(keys.halves());
            }
        }
        Ok(State::Equal(end))
    }

    /// Loads the source's log into `table`, up to its current high watermark, because compaction
    /// may have removed a record in favor of any later record. Returns `None` if the keys do not
    /// fit.
    async fn load_source(
        &self,
        cx: &Context,
        source: &Source,
        mut table: Table,
    ) -> Result<Option<Table>, MirrorError> {
        loop {
            let topic = source.topic(&self.partition.topic).await?;
            let log = source
                .read(&topic, &self.partition, table.end(), FETCH_BYTES)
                .await?;
            if let Some(throttle) = source.options.throttle {
                cx.sleep(Duration::from_millis(
                    log.batches.len() as u64 * 1_000 / throttle.max(1),
                ))
                .await;
            }
            match add(
                cx,
                table,
                log.batches,
                Offset::saturating(log.high_watermark),
            )
            .await?
            {
                Some(more) if more.end().get() < log.high_watermark => table = more,
                done => return Ok(done),
            }
        }
    }

    async fn load_copy(
        &self,
        cx: &Context,
        mut table: Table,
        end: Offset,
    ) -> Result<Option<Table>, MirrorError> {
        let mut read_at = cx.now();
        while table.end() < end {
            match member::read_copy(cx, self.id, table.end()..end).await {
                // Retry for a while: the copy may not have caught up yet, or its leader may be
                // changing.
                Err(_) if cx.now() < read_at + PROBLEM_DELAY => cx.sleep(POLL_INTERVAL).await,
                bytes => {
                    let Some(more) = add(cx, table, bytes?, end).await? else {
                        return Ok(None);
                    };
                    table = more;
                    read_at = cx.now();
                }
            }
        }
        Ok(Some(table))
    }
}

/// Adds `bytes`, the next batches of a log that ends at `end`, to `table`. Returns `None` if the
/// keys do not fit.
async fn add(
    cx: &Context,
    mut table: Table,
    mut bytes: Bytes,
    end: Offset,
) -> Result<Option<Table>, MirrorError> {
    let before = table.end();
    let unreadable = || MirrorError::Interrupted(format!("cannot read offset {before}"));
    while let Some(part) = next_part(&mut bytes) {
        let decode = move || {
            batches(&part)
                .map_while(Result::ok)
                .try_for_each(|(header, batch)| table.apply(&header, batch))
                .map(|()| table)
        };
        table = match cx.broker.on_io_pool(decode).await.ok_or_else(unreadable)? {
            Ok(table) => table,
            Err(TableError::Full) => return Ok(None),
            Err(error) => {
                return Err(MirrorError::Refused(format!(
                    "a batch from offset {before} on is malformed: {error}"
                )));
            }
        };
    }
    let is_stuck = table.end() <= before && before < end;
    if is_stuck {
        return Err(unreadable());
    }
    Ok(Some(table))
}

/// Takes whole batches from the front, until they reach [`DECODE_BYTES`].
fn next_part(bytes: &mut Bytes) -> Option<Bytes> {
    let mut length = 0;
    for (_, batch) in batches(bytes).map_while(Result::ok) {
        length += batch.len();
        if length >= DECODE_BYTES {
            break;
        }
    }
    (length > 0).then(|| bytes.split_to(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_comparison_is_reported_and_stops_holding_back_other_partitions() {
        let mut status = MirrorStatus::default();
        assert!(
            report("t-0", Some(&State::Due), false, &mut status) == Limit::NotBefore(Offset::MAX)
        );
        assert!(status.problems.is_empty() && status.waiting_for.is_some());
        assert!(report("t-0", Some(&State::Due), true, &mut status) == Limit::Stuck);
        assert_eq!(status.problems.len(), 1);
    }
}

//! The model of what the cleaner may remove.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::PartitionId;

use crate::{
    mix::FaultKind,
    models::originals::Originals,
    params::{CompactionParams, MS, Micros, NEVER_MS, Params},
    state::replicas::ReplicaState,
};

/// The latest record of a key within the range that the cleaner has processed.
#[derive(Clone, Copy)]
struct Latest {
    offset: i64,
    is_stored: bool,
}

/// All records as they were appended, and the rules for their removal.
pub(crate) struct Compaction {
    pub(crate) params: CompactionParams,

    pub(crate) originals: Originals,
    /// Whether wall clocks jump in this run, which disables the checks of compaction lag and
    /// tombstone retention.
    pub(crate) clocks_jump: bool,
    /// Whether half of the nodes can have a wrong clock, because the controller has only one broker
    /// beside it. Tombstones may then expire late (guarantee `no-early-expiry`).
    may_expire_late: bool,
    /// Compaction passes and log re-replications counted so far, by node and incarnation.
    pub(crate) counted: BTreeMap<(usize, u32), [u64; 2]>,
}

impl Compaction {
    pub(crate) fn new(params: &Params) -> Option<Compaction> {
        Some(Compaction {
            params: params.compaction.filter(|_| !params.mix.has_recovery())?,

            originals: Originals::default(),
            clocks_jump: params.mix.has(FaultKind::ClockJump),
            may_expire_late: params.mix.has(FaultKind::WrongClockAtStart) && params.brokers == 1,
            counted: BTreeMap::new(),
        })
    }

    /// Returns the store of original batches, set to timestamp new batches with `now`.
    pub(crate) fn originals_at(&mut self, now: Micros) -> &mut Originals {
        self.originals.now = now;
        &mut self.originals
    }

    /// Finds the newest record that compaction wrongly removed or wrongly kept. Returns the
    /// invariant id, the offset and a description.
    pub(crate) fn find_violation(
        &self,
        id: PartitionId,
        seen: &ReplicaState,
        now: Micros,
    ) -> Option<(&'static str, i64, &str)> {
        let marks = seen.stored.marks;
        // Monotonic clocks run up to one percent slow, and delete horizons follow them (guarantee
        // `no-early-expiry`).
        let retention =
            (self.params.config.delete_retention_ms * MS).saturating_sub(now / 100 + 2 * MS);
        let mut stored = seen.stored.offsets.iter().rev().peekable();
        let mut keys: BTreeMap<Option<u64>, Latest> = BTreeMap::new();
        for batch in self.originals.newest_first(id, &seen.batches) {
            for record in batch
                .records
                .iter()
                .rev()
                .take_while(|record| record.offset >= seen.log_start)
            {
                let offset = record.offset;
                let is_stored = stored.next_if_eq(&&offset).is_some();
                if offset >= marks.touched.get() {
                    if is_stored {
                        continue;
                    }
                    return Some((
                        "compaction-keeps-latest",
                        offset,
                        "is missing above the touched offset",
                    ));
                }
                if batch.is_aborted {
                    if is_stored && offset < marks.clean.get() {
                        let message = "is aborted, but is kept below the clean offset";
                        return Some(("compaction-keeps-latest", offset, message));
                    }
                    continue;
                }
                // The dead letter of a deleted record has no key.
                if record.key.is_none() {
                    if is_stored {
                        continue;
                    }
                    let message = "has no key and is missing";
                    return Some(("compaction-keeps-latest", offset, message));
                }
                let later = keys.get(&record.key).copied();
                keys.entry(record.key)
                    .or_insert(Latest { offset, is_stored });
                let (statement, message) = match (is_stored, later) {
                    (false, None) if !record.is_tombstone => (
                        "compaction-keeps-latest",
                        "is the latest of its key and is missing",
                    ),
                    (false, None) if !self.clocks_jump && now < batch.appended + retention => {
                        ("no-early-expiry", "is a tombstone that was removed early")
                    }
                    (false, None) if offset >= marks.purged.get() => (
                        "compaction-keeps-latest",
                        "is a tombstone missing above the purged offset",
                    ),
                    (true, Some(later)) if !later.is_stored => {
                        ("deleted-keys-stay-deleted", "has outlived its tombstone")
                    }
                    (true, Some(later)) if later.offset < marks.clean.get() => (
                        "compaction-keeps-latest",
                        "is superseded below the clean offset",
                    ),
                    _ => continue,
                };
                return Some((statement, offset, message));
            }
        }
        None
    }

    /// Returns the offset of a record that compaction has yet to remove, considering only batches
    /// appended before `until`.
    pub(crate) fn uncleaned(
        &self,
        id: PartitionId,
        seen: &ReplicaState,
        until: Micros,
    ) -> Option<i64> {
        let tombstones_expire =
            self.params.config.delete_retention_ms != NEVER_MS && !self.may_expire_late;
        let batches = self
            .originals
            .newest_first(id, &seen.batches)
            .filter(|batch| batch.appended < until);
        let mut keys = BTreeSet::new();
        batches
            .flat_map(|batch| {
                batch
                    .records
                    .iter()
                    .rev()
                    .map(|record| (batch.is_aborted, record))
            })
            .filter(|(is_aborted, record)| {
                *is_aborted
                    || record.key.is_some_and(|key| {
                        !keys.insert(key) || (record.is_tombstone && tombstones_expire)
                    })
            })
            .map(|(_, record)| record.offset)
            .find(|offset| {
                *offset >= seen.log_start && seen.stored.offsets.binary_search(offset).is_ok()
            })
    }
}

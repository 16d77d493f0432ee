//! What was seen of each replica last; of its log only what is new is read again.

use std::{any::Any, collections::BTreeMap, sync::Weak};

use ottla_broker::driven::ReplicaSnapshot;
use ottla_invariants::{BatchFacts, ReplicaFacts, batch_facts};
use ottla_types::{BrokerId, Offset, PartitionId};

use crate::compaction::{Originals, Stored};

/// A replica as it was seen last.
#[derive(Clone, Debug, Default)]
pub(crate) struct Seen {
    pub(super) life: u32,
    pub(super) generation: u64,
    pub(crate) leads: bool,
    pub(crate) leader_epoch: i32,
    pub(crate) log_start: i64,
    pub(crate) high_watermark: i64,
    pub(crate) log_end: i64,
    pub(crate) flushed: i64,
    /// As leader, so many are in the ISR that it knows.
    pub(super) isr: usize,
    /// The version of the partition's record that says so.
    pub(super) partition_epoch: i32,
    pub(super) epochs: Vec<(i32, i64)>,
    /// In a run with compaction, restored to what was appended.
    pub(crate) batches: Vec<BatchFacts>,
    /// In a run with compaction, what is left of them.
    pub(crate) stored: Stored,
    /// Its log cannot be read just now.
    pub(super) unreadable: bool,
    /// Below, it is known to hold what is committed, and to agree with the others.
    pub(super) held: i64,
    /// Looks at all of it come now and then.
    pub(super) changes: u64,
    /// Nothing is known of what it held before.
    pub(crate) anew: bool,
    pub(super) identity: Option<Weak<dyn Any + Send + Sync>>,
}

impl Seen {
    /// So many leader epochs begin at this offset or later.
    pub(super) fn epochs_from(&self, offset: i64) -> usize {
        let later = self.epochs.iter().filter(|(_, start)| *start >= offset);
        later.count()
    }

    /// It was seen in this life of its process, and could be read.
    pub(crate) fn is_of(&self, life: u32) -> bool {
        self.life == life && !self.unreadable
    }
}

/// All replicas, by node and partition.
pub(crate) type AllSeen = BTreeMap<(usize, PartitionId), Seen>;

/// Nothing has moved since.
pub(super) fn is_same(seen: &Seen, life: u32, replica: &ReplicaSnapshot) -> bool {
    seen.life == life
        && seen.leads == replica.leads
        && seen.leader_epoch == replica.leader_epoch.get()
        && seen.log_start == replica.log_start_offset.get()
        && seen.high_watermark == replica.high_watermark.get()
        && seen.log_end == replica.log_end_offset.get()
        && seen.flushed == replica.flushed_offset.get()
        && !seen.unreadable
        && replica.reader.as_ref().is_some_and(|reader| {
            reader.generation() == seen.generation
                && reader.cleaner_marks() == seen.stored.marks
                && (seen.stored.marks.touched == Offset::ZERO
                    || reader.size_bytes() == seen.stored.size_bytes)
        })
}

/// The replica as it is now; of its log only what is new is read.
pub(super) fn refreshed(
    mut seen: Seen,
    life: u32,
    replica: &ReplicaSnapshot,
    originals: Option<&mut Originals>,
) -> Seen {
    let generation = replica
        .reader
        .as_ref()
        .map_or(0, |reader| reader.generation());
    if seen.life != life || seen.generation != generation || seen.unreadable {
        seen.batches.clear();
        seen.stored.offsets.clear();
        seen.held = 0;
        seen.anew = true;
    } else {
        seen.anew = false;
    }
    seen.changes += 1;
    seen.life = life;
    seen.identity = Some(replica.identity.clone());
    seen.generation = generation;
    seen.leads = replica.leads;
    seen.leader_epoch = replica.leader_epoch.get();
    seen.log_start = replica.log_start_offset.get();
    seen.high_watermark = replica.high_watermark.get();
    seen.log_end = replica.log_end_offset.get();
    seen.flushed = replica.flushed_offset.get();
    seen.isr = replica.isr.len();
    seen.partition_epoch = replica.partition_epoch.get();
    seen.epochs.clear();
    let epochs = replica.epochs.iter();
    seen.epochs
        .extend(epochs.map(|(epoch, start)| (epoch.get(), start.get())));
    let gone = seen
        .batches
        .partition_point(|batch| batch.next <= seen.log_start);
    seen.batches.drain(..gone);
    seen.unreadable = replica.failed
        || !match originals {
            Some(originals) => read_compacted(&mut seen, replica, originals),
            None => read_on(&mut seen, replica, None),
        };
    seen
}

/// Reads what is new, and then everything again if that does not explain the log's size.
fn read_compacted(seen: &mut Seen, replica: &ReplicaSnapshot, originals: &mut Originals) -> bool {
    let Some(reader) = &replica.reader else {
        return false;
    };
    let mut is_readable = read_on(seen, replica, Some(originals));
    seen.stored.is_rewritten = !seen.anew && seen.stored.size_bytes != reader.size_bytes();
    // The removal of a record and a new delete horizon can cancel out, so new marks count too.
    if seen.stored.is_rewritten || seen.stored.marks != reader.cleaner_marks() {
        seen.batches.clear();
        seen.stored.offsets.clear();
        is_readable = read_on(seen, replica, Some(originals));
    }
    seen.stored.marks = reader.cleaner_marks();
    seen.stored.size_bytes = reader.size_bytes();
    is_readable
}

/// Reads batches from where those that are known end.
fn read_on(
    seen: &mut Seen,
    replica: &ReplicaSnapshot,
    mut originals: Option<&mut Originals>,
) -> bool {
    let Some(reader) = &replica.reader else {
        return false;
    };
    loop {
        let next = seen
            .batches
            .last()
            .map_or(seen.log_start, |batch| batch.next);
        if next >= seen.log_end {
            return next == seen.log_end;
        }
        let upper = Offset::saturating(seen.log_end);
        let Ok((bytes, _)) = reader.read(Offset::saturating(next), upper, 1 << 20, true) else {
            return false;
        };
        let known = seen.batches.len();
        seen.stored.size_bytes += bytes.len() as u64;
        let parsed = match &mut originals {
            Some(originals) => originals.restore(
                replica.id,
                next,
                &bytes,
                &mut seen.batches,
                &mut seen.stored.offsets,
            ),
            None => batch_facts(&bytes, &mut seen.batches),
        };
        if parsed.is_err() || seen.batches.len() == known {
            return false;
        }
    }
}

/// As the invariants take it.
pub(super) fn facts_of(seen: &Seen, broker: BrokerId, partition: PartitionId) -> ReplicaFacts<'_> {
    ReplicaFacts {
        broker,
        partition,
        leads: seen.leads,
        leader_epoch: seen.leader_epoch,
        log_start: seen.log_start,
        last_stable: seen.high_watermark,
        high_watermark: seen.high_watermark,
        log_end: seen.log_end,
        flushed: seen.flushed,
        epochs: &seen.epochs,
        batches: &seen.batches,
    }
}

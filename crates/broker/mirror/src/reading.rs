//! Reads a consistent set of end offsets from the source: a state that a crash of the source could
//! have left (guarantee `consistent-mirror`).
//!
//! The end offsets are read in the order of [`Step`], and the transaction log's end offsets are
//! read again at the end. The source's coordinators cannot be paused, so the end offset of a
//! transaction log partition is usable only if no transaction commit began or ended in that
//! partition meanwhile.

use std::collections::BTreeSet;

use tokio::time::Instant;

use ottla_coordinator::cut::Step;
use ottla_metadata::Bounds;
use ottla_types::{Offset, PartitionId, WallClockMs};

use crate::{
    context::{Context, MirrorError},
    member,
    protocol::Snapshot,
    source::{OffsetKind, Offsets, Partitions, Source, step_of},
};

const ATTEMPTS_MAX: usize = 12;

/// The source's offsets at one point in time. They become the consistent cut once the copy has
/// reached them.
pub(crate) struct Reading {
    pub(crate) time: WallClockMs,
    pub(crate) began_at: Instant,
    pub(crate) ended_at: Instant,
    starts: Offsets,
    stables: Offsets,
    /// The last attempt to read the end offsets or, after [`Reading::settle`], the attempt that
    /// overlapped the fewest transaction commits.
    attempt: Attempt,
    state: State,
}

struct Attempt {
    ends: Offsets,
    /// The end offsets of the transaction log, read again after those of all other partitions.
    after: Offsets,
}

enum State {
    /// The copy of the transaction log has not caught up yet, so it is unknown which attempts
    /// overlapped a transaction commit.
    Unsettled { earlier: Vec<Attempt> },
    /// The best attempt is chosen. The transaction log partitions in `committing` had a transaction
    /// commit during that attempt.
    Settled { committing: BTreeSet<PartitionId> },
}

impl Reading {
    pub(crate) async fn take(
        cx: &Context,
        source: &Source,
        all: &Partitions,
    ) -> Result<Reading, MirrorError> {
        let image = cx.broker.image();
        let time = cx.broker.time().timestamp;
        let began_at = cx.now();
        let [transactions, groups, records, mut last] = Step::ALL.map(|step| {
            let mut own = all.clone();
            own.retain(|_, partition| step_of(&image, &partition.topic) == step);
            own
        });
        last.extend(transactions.clone());
        let starts = source.offsets(all, OffsetKind::Start).await?;
        let stables = source.offsets(all, OffsetKind::Stable).await?;
        let mut before = source.offsets(&transactions, OffsetKind::End).await?;
        let mut earlier = Vec::new();
        loop {
            let mut ends = source.offsets(&groups, OffsetKind::End).await?;
            ends.extend(source.offsets(&records, OffsetKind::End).await?);
            let mut after = source.offsets(&last, OffsetKind::End).await?;
            ends.extend(after.iter().chain(&before));
            after.retain(|id, _| transactions.contains_key(id));
            let is_quiet = std::mem::replace(&mut before, after.clone()) == after;
            let attempt = Attempt { ends, after };
            if is_quiet {
                earlier.clear();
            }
            if is_quiet || earlier.len() + 1 == ATTEMPTS_MAX {
                return Ok(Reading {
                    time,
                    began_at,
                    ended_at: cx.now(),
                    starts,
                    stables,
                    attempt,
                    state: State::Unsettled { earlier },
                });
            }
            earlier.push(attempt);
        }
    }

    /// Chooses the attempt during which the fewest transaction log partitions had a commit,
    /// preferring the latest. Does nothing until the copy of the transaction log has caught up.
    pub(crate) async fn settle(
        &mut self,
        cx: &Context,
        copy: &Snapshot,
    ) -> Result<(), MirrorError> {
        let State::Unsettled { earlier } = &mut self.state else {
            return Ok(());
        };
        if !self
            .attempt
            .after
            .iter()
            .all(|(id, end)| copy.has(*id, *end, self.ended_at))
        {
            return Ok(());
        }
        let mut committing = self.attempt.committing(cx).await?;
        while let Some(attempt) = earlier.pop().filter(|_| !committing.is_empty()) {
            let own = attempt.committing(cx).await?;
            if own.len() < committing.len() {
                self.attempt = attempt;
                committing = own;
            }
        }
        self.state = State::Settled { committing };
        Ok(())
    }

    /// Returns a partition's end offset in this reading. `None` if the partition was not read, or
    /// is a transaction log partition that may have had a commit during the reading.
    pub(crate) fn end(&self, id: PartitionId) -> Option<Offset> {
        let counts = match &self.state {
            State::Unsettled { .. } => !self.attempt.after.contains_key(&id),
            State::Settled { committing } => !committing.contains(&id),
        };
        self.attempt.ends.get(&id).copied().filter(|_| counts)
    }

    /// Returns the offset below which a transaction log partition has the records of all
    /// transactions in this reading. `None` until the copy has those records.
    pub(crate) fn transactions_end(&self, id: PartitionId) -> Option<Offset> {
        self.attempt
            .after
            .get(&id)
            .copied()
            .filter(|_| matches!(self.state, State::Settled { .. }))
    }

    /// Returns a partition's bounds after it advances from `old` to this reading. No offset moves
    /// backwards.
    pub(crate) fn bounds(&self, id: PartitionId, old: Bounds) -> Bounds {
        let later = |read: &Offsets, old: Offset| read.get(&id).map_or(old, |read| old.max(*read));
        Bounds {
            start: later(&self.starts, old.start),
            stable: later(&self.stables, old.stable),
            end: later(&self.attempt.ends, old.end),
        }
    }
}

impl Attempt {
    /// Returns the transaction log partitions in which a commit began or ended during this attempt.
    async fn committing(&self, cx: &Context) -> Result<BTreeSet<PartitionId>, MirrorError> {
        let mut found = BTreeSet::new();
        for (&id, &after) in &self.after {
            member::scan_transactions(cx, id, self.ends[&id]..after, |transaction| {
                found.extend((transaction.state.decision() == Some(true)).then_some(id))
            })
            .await?;
        }
        Ok(found)
    }
}

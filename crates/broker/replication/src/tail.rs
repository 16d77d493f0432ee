//! Decides what becomes of the records that a follower has and its leader lacks (guarantee
//! `safe-truncation`).
//!
//! # Invariant
//! Records are discarded only with evidence that they were never acknowledged with acks=all: the
//! first leader without them was elected from an ISR that was still running. A high watermark below
//! the records is no such evidence, because a follower learns it late and saves it later still.

use std::ops::Range;

use ottla_types::{LeaderEpoch, Offset, StrayKind};

use crate::lineage::{self, EpochStart};

/// The leader's description of its log, sent to a follower whose log has diverged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderLog {
    /// The leader epoch of the leader's last record, or `None` if its log is empty.
    pub last_epoch: Option<LeaderEpoch>,
    pub log_end_offset: Offset,
    /// The first epoch in the leader's log after the epoch of the follower's last record. The
    /// leader of that epoch was the first that lacked the follower's records.
    pub next_epoch: Option<LeaderEpoch>,
}

/// An outage of a partition: a leader change in which the new leader did not take over from within
/// a running ISR. The follower has not been in the ISR since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outage {
    /// The first leader epoch after the outage.
    pub ended_in: LeaderEpoch,
    /// The number of replicas that have been in the ISR since the outage, with a log from before
    /// it.
    pub witnesses: usize,
}

impl Outage {
    /// Returns whether the leader of `epoch` is known to have been elected from a running ISR,
    /// before this outage. That is unknown if leader epochs were skipped since, as after a quorum
    /// recovery, because the controllers may have forgotten an earlier outage.
    fn vouches_for(self, epoch: LeaderEpoch) -> bool {
        self.ended_in.follows_by_elections(epoch)
    }

    /// Returns whether the controllers have forgotten no election between `epoch` and the outage.
    fn is_known_since(self, epoch: LeaderEpoch) -> bool {
        self.ended_in <= epoch || self.vouches_for(epoch)
    }
}

/// What the metadata says about the elections that led to the current leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Elections {
    pub outage: Option<Outage>,
    /// The leader epoch of the last election that was allowed to lose committed records.
    pub last_unclean_epoch: Option<LeaderEpoch>,
    /// Whether the leader was elected automatically for having the longest log, and not by an
    /// operator's request.
    pub is_longest_log: bool,
}

impl Elections {
    /// Returns the kind of stray for records that a follower truncates after `outage`. They count
    /// as a possible loss if the leader was elected for having the longest log, or if fewer than
    /// two logs from before the outage confirm that the records are absent.
    #[must_use]
    pub fn stray_kind(self, outage: Outage) -> StrayKind {
        if outage.witnesses < 2 || self.is_longest_log {
            StrayKind::PossibleLoss
        } else {
            StrayKind::Truncated
        }
    }

    /// Like [`Elections::stray_kind`], for a follower whose saved high watermark shows that the leader
    /// has every committed record. `last_epoch` is the leader epoch of one of its last records. After
    /// any crash, records that were still in flight exist on some replicas only, which is no loss,
    /// unless the election after the outage was not clean
    /// (docs/internals/replication.md#crash-or-loss).
    #[must_use]
    pub fn kind_of_uncommitted(self, outage: Outage, last_epoch: Option<LeaderEpoch>) -> StrayKind {
        if !self.is_longest_log && last_epoch.is_some_and(|last| outage.is_known_since(last)) {
            StrayKind::Truncated
        } else {
            self.stray_kind(outage)
        }
    }
}

/// A follower's log, with the offset `from` at which it diverges from the leader's log.
#[derive(Clone, Debug)]
pub struct Tail<'a> {
    pub epochs: &'a [EpochStart],
    /// From the log start offset to the log end offset.
    pub log: Range<Offset>,
    pub high_watermark: Offset,
    /// The high watermark as saved shortly before the outage. `None` if the release that
    /// ran then did not save it.
    pub saved_high_watermark: Option<Offset>,
    pub from: Offset,
}

/// What a follower does with a [`Tail`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// Truncate: the records were not committed.
    Discard,
    /// Keep the records, which are committed, and ask the controller to replace the stale leader
    /// (guarantee `safe-truncation`).
    RemoveLeader,
    /// Keep the records and ask the controller for the leadership, because this log contains all of
    /// the leader's.
    LogComparison { leader_end: Offset },
    /// Copy the records to a stray of this kind, then truncate.
    SetAside(StrayKind),
}

impl Tail<'_> {
    /// Returns the verdict. `leader` is `None` if the leader has not described its log.
    #[must_use]
    pub fn judge(&self, elections: Elections, leader: Option<LeaderLog>) -> Verdict {
        let committed = self.log.start..self.high_watermark;
        let unclean = elections.last_unclean_epoch;
        if lineage::loses_committed_records(self.epochs, committed, self.from, unclean) {
            return Verdict::RemoveLeader;
        }
        let from = self.from.max(self.log.start);
        let next_epoch = leader.and_then(|leader| leader.next_epoch);
        let outage = elections
            .outage
            .filter(|outage| !next_epoch.is_some_and(|next| outage.vouches_for(next)));
        if from >= self.log.end || (outage.is_none() && from >= self.high_watermark) {
            return Verdict::Discard;
        }
        let last_epoch = lineage::last_record_epoch(self.epochs, self.log.start, self.log.end);
        let is_given_up = last_epoch < unclean && !elections.is_longest_log;
        let Some(outage) = outage.filter(|_| !is_given_up) else {
            return Verdict::SetAside(StrayKind::Truncated);
        };
        if let Some(leader) = leader.filter(|leader| self.contains(leader)) {
            Verdict::LogComparison {
                leader_end: leader.log_end_offset,
            }
        } else if self.is_below_log_start(unclean) {
            Verdict::RemoveLeader
        } else {
            Verdict::SetAside(self.stray_kind(elections, outage, last_epoch))
        }
    }

    /// Returns the kind of stray for this tail. It is a possible loss if the saved high watermark shows
    /// one of its records as committed.
    fn stray_kind(
        &self,
        elections: Elections,
        outage: Outage,
        last_epoch: Option<LeaderEpoch>,
    ) -> StrayKind {
        match self.saved_high_watermark {
            Some(committed) if self.from < committed => StrayKind::PossibleLoss,
            Some(_) => elections.kind_of_uncommitted(outage, last_epoch),
            None => elections.stray_kind(outage),
        }
    }

    /// Returns whether the leader lacks offsets that this log has already deleted. Only committed
    /// records are deleted, so that shows a stale leader even if the saved high watermark does not.
    fn is_below_log_start(&self, last_unclean_epoch: Option<LeaderEpoch>) -> bool {
        let first_epoch =
            lineage::epoch_at(self.epochs, self.log.start).filter(|_| !self.log.is_empty());
        self.from < self.log.start && first_epoch.is_some() && first_epoch >= last_unclean_epoch
    }

    fn contains(&self, leader: &LeaderLog) -> bool {
        // A leader's log whose records were all deleted has no last epoch, so it cannot be
        // compared.
        let is_comparable = leader.last_epoch.is_some() || leader.log_end_offset == Offset::ZERO;
        is_comparable
            && lineage::contains(
                self.epochs,
                self.log.clone(),
                leader.last_epoch,
                leader.log_end_offset,
            )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use StrayKind::{PossibleLoss, Truncated};

    /// Decides what a follower does with offsets 5 to 9 of a log that was written in epoch 1.
    fn judge(high_watermark: i64, elections: Elections, leader: LeaderLog) -> Verdict {
        let tail = Tail {
            epochs: &[(LeaderEpoch::saturating(1), Offset::ZERO)],
            log: Offset::ZERO..Offset::saturating(10),
            high_watermark: Offset::saturating(high_watermark),
            saved_high_watermark: None,
            from: Offset::saturating(5),
        };
        tail.judge(elections, Some(leader))
    }

    fn leader(last_epoch: i32, end: i64, next_epoch: i32) -> LeaderLog {
        LeaderLog {
            last_epoch: LeaderEpoch::new(last_epoch),
            log_end_offset: Offset::saturating(end),
            next_epoch: LeaderEpoch::new(next_epoch),
        }
    }

    fn outage_until_epoch_4(witnesses: usize) -> Elections {
        let ended_in = LeaderEpoch::saturating(4);
        Elections {
            outage: Some(Outage {
                ended_in,
                witnesses,
            }),
            ..Elections::default()
        }
    }

    #[test]
    fn a_leader_that_lacks_deleted_offsets_is_stale() {
        let at = Offset::saturating;
        let tail = Tail {
            epochs: &[(LeaderEpoch::saturating(1), at(20))],
            log: at(20)..at(30),
            high_watermark: at(20),
            saved_high_watermark: None,
            from: at(5),
        };
        let judge = |elections| tail.judge(elections, Some(leader(4, 8, 4)));
        assert_eq!(judge(outage_until_epoch_4(1)), Verdict::RemoveLeader);
        let unclean = Elections {
            last_unclean_epoch: LeaderEpoch::new(4),
            ..outage_until_epoch_4(1)
        };
        assert_eq!(judge(unclean), Verdict::SetAside(Truncated));
    }

    #[test]
    fn a_follower_discards_records_only_after_an_election_from_a_running_isr() {
        assert_eq!(
            judge(0, Elections::default(), leader(1, 5, 2)),
            Verdict::Discard
        );
        assert_eq!(
            judge(0, outage_until_epoch_4(1), leader(4, 20, 2)),
            Verdict::Discard
        );
        assert_eq!(
            judge(6, outage_until_epoch_4(1), leader(4, 20, 2)),
            Verdict::RemoveLeader
        );
    }

    #[test]
    fn after_an_outage_the_longer_log_wins_and_a_diverged_one_is_kept() {
        let leader_end = Offset::saturating(5);
        for (witnesses, leader, expected) in [
            (2, leader(1, 5, 4), Verdict::LogComparison { leader_end }),
            (1, leader(-1, 5, 4), Verdict::SetAside(PossibleLoss)),
            (1, leader(4, 6, 4), Verdict::SetAside(PossibleLoss)),
            (2, leader(4, 6, 4), Verdict::SetAside(Truncated)),
        ] {
            assert_eq!(judge(0, outage_until_epoch_4(witnesses), leader), expected);
        }
    }

    #[test]
    fn the_saved_high_watermark_distinguishes_lost_records_from_records_in_flight() {
        for (saved, expected) in [(5, Truncated), (6, PossibleLoss)] {
            let tail = Tail {
                epochs: &[(LeaderEpoch::saturating(1), Offset::ZERO)],
                log: Offset::ZERO..Offset::saturating(10),
                high_watermark: Offset::ZERO,
                saved_high_watermark: Offset::new(saved),
                from: Offset::saturating(5),
            };
            for witnesses in [1, 2] {
                let verdict = tail.judge(outage_until_epoch_4(witnesses), Some(leader(4, 6, 4)));
                assert_eq!(verdict, Verdict::SetAside(expected));
            }
        }
    }

    #[test]
    fn an_unclean_election_is_not_reversed_and_the_truncated_records_become_a_stray() {
        let mut elections = outage_until_epoch_4(2);
        elections.last_unclean_epoch = LeaderEpoch::new(4);
        assert_eq!(
            judge(10, elections, leader(1, 5, 4)),
            Verdict::SetAside(Truncated)
        );
        elections.is_longest_log = true;
        assert_eq!(
            judge(0, elections, leader(4, 6, 4)),
            Verdict::SetAside(PossibleLoss)
        );
    }

    #[test]
    fn a_follower_assumes_that_recovered_controllers_may_have_forgotten_an_outage() {
        let epoch = LeaderEpoch::new(3);
        let leader = LeaderLog {
            last_epoch: epoch,
            log_end_offset: Offset::saturating(7),
            next_epoch: epoch,
        };
        let kept = Verdict::SetAside(PossibleLoss);
        for (ended_in, expected) in [(4, Verdict::Discard), (10_002, kept), (1_000_002, kept)] {
            let outage = Some(Outage {
                ended_in: LeaderEpoch::saturating(ended_in),
                witnesses: 1,
            });
            assert_eq!(
                judge(
                    0,
                    Elections {
                        outage,
                        ..Elections::default()
                    },
                    leader
                ),
                expected
            );
        }
    }
}

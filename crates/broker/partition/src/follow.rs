//! The follower's side of the replica stream: subscribing, acknowledging, and pausing on a full
//! disk.

use tracing::warn;

use ottla_mutants::{Mutant, active};
use ottla_replication::{Effect, FrameHeader, FrameKind, Replica, lineage, reset::BACK_OFF_MS};
use ottla_storage::{AppendError, Log};
use ottla_types::{BrokerId, ConfirmationRound, LeaderEpoch, Offset, SubscriptionId};

use crate::{context::Context, env::Env, stream::Progress};

/// A follower's state on the replica stream: the offsets received from its leader, and the changes
/// that the next acknowledgement must report.
#[derive(Default)]
pub(crate) struct FollowerState {
    /// The leader whose replica stream this partition holds a reference on.
    leader: Option<BrokerId>,
    /// The highest high watermark and log start offset received on the latest subscription.
    leader_offsets: Option<FrameHeader>,
    /// The latest leadership confirmation round received on this subscription.
    confirm_seen: ConfirmationRound,
    /// Whether to send an acknowledgement to the leader at the end of this shard round.
    ack_due: bool,
    /// Whether replication is paused because an append found the disk full.
    no_space: bool,
    /// Whether the disk was demoted at the last tick or report. A change is reported to the leader.
    is_demoted: bool,
}

impl FollowerState {
    pub(crate) fn leader(&self) -> Option<BrokerId> {
        self.leader
    }

    pub(crate) fn follows(&self, leader: BrokerId) -> bool {
        self.leader == Some(leader)
    }

    /// Switches this partition to the replica stream of `leader`, and releases its previous stream.
    pub(crate) fn follow(
        &mut self,
        env: &dyn Env,
        leader: Option<BrokerId>,
        replica: &mut Replica,
        effects: &mut Vec<Effect>,
    ) {
        if self.leader == leader {
            return;
        }
        if let Some(old) = self.leader.take() {
            env.release_stream(old);
        }
        if let Some(new) = leader {
            env.acquire_stream(new);
            let subscribed = replica.follower().is_some_and(|f| f.is_subscribed());
            if !subscribed && env.is_stream_up(new) {
                replica.on_stream_up(new, effects);
            }
        }
        self.leader = leader;
    }

    /// Asks `leader` for the records from the log end offset on. `persisted_start` is the durable
    /// log start offset.
    pub(crate) fn subscribe(
        &mut self,
        cx: Context<'_>,
        leader: BrokerId,
        leader_epoch: LeaderEpoch,
        subscription: SubscriptionId,
        persisted_start: Offset,
    ) {
        self.confirm_seen = ConfirmationRound::default();
        let offsets = cx.replica.offsets();
        let last_epoch = lineage::last_record_epoch(
            cx.log.epochs(),
            offsets.log_start_offset,
            offsets.log_end_offset,
        );
        let progress = self.progress(cx, leader_epoch, subscription, persisted_start);
        let needs_producers = cx.log.get().is_some_and(Log::needs_producers);
        cx.env
            .subscribe(leader, progress, last_epoch, needs_producers);
    }

    /// Describes the log to the leader. Remembers the disk's demotion as reported, so that the next
    /// tick also notices one that has ended by then.
    ///
    /// # Panics
    /// If the replica has missed a truncation, so that the leader would count removed records as
    /// replicated.
    fn progress(
        &mut self,
        cx: Context<'_>,
        leader_epoch: LeaderEpoch,
        subscription: SubscriptionId,
        persisted_start: Offset,
    ) -> Progress {
        let offsets = cx.replica.offsets();
        if let Some(end) = cx.log.get().map(Log::log_end_offset) {
            assert!(
                offsets.log_end_offset <= end,
                "{}: the follower would acknowledge {offsets:?}, but its log ends at {end}",
                cx.log.id()
            );
        }
        self.is_demoted = cx.log.disk().is_demoted();
        Progress {
            id: cx.log.id(),
            leader_epoch,
            subscription,
            log_end_offset: offsets.log_end_offset,
            flushed_offset: offsets.flushed_offset,
            log_start_offset: persisted_start,
            no_space: self.no_space,
            stalled: self.is_demoted,
        }
    }

    /// Records a confirmation round received from the leader, to be echoed in the next
    /// acknowledgement.
    pub(crate) fn on_confirmation_round(&mut self, round: ConfirmationRound) {
        if round > self.confirm_seen {
            self.confirm_seen = round;
            self.ack_due = true;
        }
    }

    /// Returns `header` with the highest high watermark and log start offset received on its
    /// subscription. The leader may send these offsets before the records that they cover, and does
    /// not resend them.
    pub(crate) fn merge_offsets(&mut self, header: &FrameHeader) -> FrameHeader {
        let previous = self.leader_offsets.take().filter(|previous| {
            previous.leader_epoch == header.leader_epoch
                && previous.subscription == header.subscription
        });
        let previous = previous.unwrap_or(*header);
        let header = FrameHeader {
            high_watermark: header.high_watermark.max(previous.high_watermark),
            log_start_offset: header.log_start_offset.max(previous.log_start_offset),
            ..*header
        };
        self.leader_offsets = Some(header);
        header
    }

    /// Schedules an acknowledgement to the leader for the end of this shard round.
    pub(crate) fn request_ack(&mut self) {
        self.ack_due = true;
    }

    /// Reports this follower's progress to the leader, at most once per shard round.
    pub(crate) fn send_ack(
        &mut self,
        cx: Context<'_>,
        persisted_start: Offset,
        serves_from: Option<Offset>,
    ) {
        if !std::mem::take(&mut self.ack_due) {
            return;
        }
        let Some(follower) = cx.replica.follower() else {
            return;
        };
        let Some(leader) = self.leader else {
            return;
        };
        if !follower.is_subscribed() && !self.no_space {
            return;
        }
        let mut progress = self.progress(
            cx,
            follower.leader_epoch(),
            follower.subscription(),
            persisted_start,
        );
        if active(Mutant::ReportBeforeFlush) {
            progress.flushed_offset = progress.log_end_offset;
        }
        cx.env
            .acknowledge(leader, progress, self.confirm_seen, serves_from);
    }

    /// Handles a failed append of the leader's records. Returns the milliseconds after which to
    /// subscribe again, or `None` if the replica is offline.
    pub(crate) fn on_append_failed(&mut self, cx: Context<'_>, error: &AppendError) -> Option<u64> {
        let (topic, partition) = cx.log.name();
        match error {
            AppendError::NoSpace => {
                self.pause(cx);
                Some(BACK_OFF_MS)
            }
            AppendError::TooManyFiles | AppendError::Busy => {
                warn!(%topic, %partition, %error, "follower append failed");
                Some(BACK_OFF_MS)
            }
            AppendError::Io(_) => None,
            AppendError::Corrupt(_)
            | AppendError::BatchTooLarge { .. }
            | AppendError::OutOfOrder { .. }
            | AppendError::EpochRegressed { .. }
            | AppendError::OffsetsExhausted => {
                warn!(%topic, %partition, %error, "rejected invalid records from the leader");
                cx.env.metrics().corrupt_batches.inc();
                Some(0)
            }
        }
    }

    /// Pauses replication until the disk has free space, and notifies the leader so that it can
    /// shrink the ISR.
    pub(crate) fn pause(&mut self, cx: Context<'_>) {
        if !self.no_space {
            let (topic, partition) = cx.log.name();
            warn!(%topic, %partition, "no space to replicate");
        }
        cx.env.metrics().no_space_rejections.inc();
        self.no_space = true;
        self.ack_due = true;
    }

    /// Returns whether replication is paused because an append found the disk full.
    pub(crate) fn is_paused(&self) -> bool {
        self.no_space
    }

    /// Returns whether the log start offset in an ignored frame applies, because replication is
    /// paused. Deleting records may be the only way to free space (guarantee
    /// `full-disk-tolerance`).
    pub(crate) fn deletes_while_paused(&self, replica: &Replica, frame: &FrameHeader) -> bool {
        let is_current = replica.follower().is_some_and(|follower| {
            frame.leader_epoch == follower.leader_epoch()
                && frame.subscription == follower.subscription()
        });
        // Data frames also carry the log start offset, and replace any queued offset-only frame.
        let has_log_start = matches!(frame.kind, FrameKind::Offsets | FrameKind::Data { .. });
        self.no_space && is_current && has_log_start
    }

    pub(crate) fn on_became_leader(&mut self) {
        self.no_space = false;
    }

    /// Returns whether the disk was demoted at the last tick or report.
    pub(crate) fn was_demoted(&self) -> bool {
        self.is_demoted
    }

    /// Resumes replication if the disk has space again, and schedules an acknowledgement if the
    /// disk's demotion has begun or ended.
    pub(crate) fn on_tick(&mut self, cx: Context<'_>) {
        let disk = cx.log.disk();
        if self.no_space && !disk.is_blocked(cx.metadata.replica_writer()) {
            self.no_space = false;
            self.ack_due = true;
        }
        if self.is_demoted != disk.is_demoted() {
            self.is_demoted = disk.is_demoted();
            self.ack_due = true;
        }
    }
}

//! The leader state machine: follower progress, the ISR and the high watermark.
//!
//! # Invariants
//! * `high_watermark` never decreases within a leader epoch (guarantee `monotonic-offsets`) and
//!   never exceeds the log end offset.
//! * Every member of the maximal ISR stores every record below `high_watermark` (guarantee
//!   `acked-means-replicated`).
//! * The high watermark does not advance while the ISR is below `min.insync.replicas` (guarantee
//!   `acked-means-replicated`).
//! * A replica cannot join the ISR until it has applied every acknowledged DeleteRecords (guarantee
//!   `monotonic-offsets`).

use std::collections::BTreeSet;

use ottla_mutants::{Mutant, active};
use ottla_types::{
    BrokerEpoch, BrokerId, FlushMode, LeaderEpoch, MonotonicMs, Offset, PartitionEpoch,
};

use crate::{
    Assignment, BrokerMap, Effect, Fitness, FollowerReport, IsrResponse, LogOffsets, Registered,
    ReportRejected, Settings,
    age::AppendTimes,
    isr::{Isr, IsrDelta},
};

mod low_watermark;
mod proposals;

/// The high watermark waits for a follower outside the ISR that lags by at most this time, so that
/// the follower can catch up and join. This also bounds the delay that a stuck follower causes.
const NEARLY_CAUGHT_UP_MS: u64 = 300;

/// The leader's record of one follower's progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Follower {
    /// The broker epoch in the follower's latest report.
    incarnation: Option<BrokerEpoch>,
    /// The offsets that the follower reported in this leader epoch and broker epoch.
    stored: Option<Stored>,
    connected: bool,
    no_space: bool,
    /// Whether the follower's disk is demoted.
    stalled: bool,
    /// Whether a replication throttle has delayed records for this follower since its latest
    /// report.
    throttled: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Stored {
    log_end_offset: Offset,
    flushed_offset: Offset,
    /// `None` if the follower does not report its log start offset.
    log_start_offset: Option<Offset>,
}

/// The state of a replica that leads in one leader epoch: the progress of its followers, the ISR
/// and the high watermark.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Leader {
    local: BrokerId,
    leader_epoch: LeaderEpoch,
    epoch_start_offset: Offset,
    settings: Settings,
    /// The effective flush mode. After a switch to `Fsync` it stays `PageCache` until the ISR has
    /// flushed up to the high watermark.
    flush_mode: FlushMode,
    replicas: Vec<BrokerId>,
    registered: BrokerMap<Registered>,
    isr: Isr,
    followers: BrokerMap<Follower>,
    offsets: LogOffsets,
    high_watermark: Offset,
    append_times: AppendTimes,
    /// Whether this uncleanly elected leader has yet to report its recovery to the controller.
    recovering: bool,
    /// The highest low watermark returned to a DeleteRecords client.
    acked_low_watermark: Offset,
}

impl Leader {
    pub(crate) fn new(
        now: MonotonicMs,
        local: BrokerId,
        assignment: &Assignment,
        settings: Settings,
        offsets: LogOffsets,
        high_watermark: Offset,
    ) -> Leader {
        assert!(
            high_watermark <= offsets.log_end_offset,
            "a new leader's high watermark {high_watermark} is beyond its log: {offsets:?}"
        );
        let mut leader = Leader {
            local,
            leader_epoch: assignment.leader_epoch,
            epoch_start_offset: offsets.log_end_offset,
            settings,
            flush_mode: settings.flush_mode,
            replicas: Vec::new(),
            registered: BrokerMap::default(),
            isr: Isr::new(&assignment.isr, assignment.partition_epoch),
            followers: BrokerMap::default(),
            offsets,
            high_watermark,
            append_times: AppendTimes::new(now),
            recovering: assignment.recovering,
            acked_low_watermark: offsets.log_start_offset,
        };
        leader.set_replicas(assignment);
        leader
    }

    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// Returns the first offset of the current leader epoch.
    pub fn epoch_start_offset(&self) -> Offset {
        self.epoch_start_offset
    }

    /// Returns the first offset that is not known to be committed.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the ISR as the controller has committed it, in ascending order.
    pub fn isr(&self) -> &[BrokerId] {
        self.isr.committed()
    }

    /// Returns the committed ISR plus the replicas that a pending proposal may add (KIP-497).
    pub fn maximal_isr(&self) -> BTreeSet<BrokerId> {
        self.isr.maximal().collect()
    }

    pub fn replicas(&self) -> &[BrokerId] {
        &self.replicas
    }

    pub fn partition_epoch(&self) -> PartitionEpoch {
        self.isr.partition_epoch()
    }

    /// Returns the effective flush mode, which decides whether replication waits for fsync.
    pub fn flush_mode(&self) -> FlushMode {
        self.flush_mode
    }

    /// Returns `min.insync.replicas`, capped by the number of assigned replicas.
    pub fn min_isr(&self) -> usize {
        self.settings
            .min_insync_replicas
            .min(self.replicas.len())
            .max(1)
    }

    /// Returns whether the committed ISR is large enough for acks=all (guarantee
    /// `acked-means-replicated`).
    pub fn has_min_isr(&self) -> bool {
        self.isr.committed().len() >= self.min_isr()
    }

    /// Returns whether every ISR member has the whole log, so that none can time out as lagging.
    pub fn is_isr_caught_up(&self) -> bool {
        let stored = |member| self.stored(member).unwrap_or(Offset::ZERO);
        let mut followers = self.isr.maximal().filter(|member| *member != self.local);
        followers.all(|member| stored(member) >= self.offsets.log_end_offset)
    }

    /// Returns a replica that has not reported in this leader epoch. It may have uncommitted records
    /// of an earlier leader, which this log lacks.
    pub fn unreported_replica(&self) -> Option<BrokerId> {
        let has_reported = |broker: &BrokerId| {
            let follower = self.followers.get(broker);
            *broker == self.local || follower.is_some_and(|follower| follower.stored.is_some())
        };
        let mut replicas = self.replicas.iter().copied();
        replicas.find(|broker| !has_reported(broker))
    }

    pub fn registered(&self, broker: BrokerId) -> Option<Registered> {
        self.registered.get(&broker).copied()
    }

    /// Applies a change to the partition's metadata or to a broker registration within this leader
    /// epoch.
    pub(crate) fn on_assignment(
        &mut self,
        now: MonotonicMs,
        assignment: &Assignment,
        effects: &mut Vec<Effect>,
    ) {
        let delta = self
            .isr
            .on_committed(assignment.partition_epoch, &assignment.isr);
        self.recovering &= assignment.recovering;
        self.set_replicas(assignment);
        self.on_isr_changed(now, delta, effects);
    }

    /// Stores new settings without advancing the high watermark, because the same metadata update
    /// may end this leadership.
    pub(crate) fn on_settings(&mut self, settings: Settings) {
        self.settings = settings;
        if settings.flush_mode == FlushMode::PageCache {
            self.flush_mode = FlushMode::PageCache;
        }
    }

    fn set_replicas(&mut self, assignment: &Assignment) {
        self.replicas.clone_from(&assignment.replicas);
        self.registered
            .retain(|broker, _| assignment.registered.contains_key(broker));
        for (broker, registered) in &assignment.registered {
            self.registered.insert(*broker, *registered);
        }
        let replicas = &self.replicas;
        self.followers.retain(|broker, _| replicas.contains(broker));
    }

    /// Updates the local log offsets after an append, a flush or a segment deletion.
    pub(crate) fn on_log(
        &mut self,
        now: MonotonicMs,
        offsets: LogOffsets,
        effects: &mut Vec<Effect>,
    ) {
        if offsets.log_end_offset > self.offsets.log_end_offset {
            self.append_times.appended(now, self.offsets.log_end_offset);
        }
        self.offsets = offsets;
        self.advance(now, effects);
    }

    /// Records a follower's replication progress.
    ///
    /// # Errors
    /// Returns an error, and changes nothing, if the report is stale or invalid (guarantee
    /// `epoch-fencing`).
    pub(crate) fn on_report(
        &mut self,
        now: MonotonicMs,
        report: FollowerReport,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ReportRejected> {
        if report.leader_epoch != self.leader_epoch && !active(Mutant::EpochNotChecked) {
            return Err(ReportRejected::WrongEpoch);
        }
        if !self.replicas.contains(&report.broker_id) || report.broker_id == self.local {
            return Err(ReportRejected::NotAReplica);
        }
        if report.log_end_offset > self.offsets.log_end_offset {
            return Err(ReportRejected::BeyondLogEnd);
        }
        let follower = self.followers.get_or_default(report.broker_id);
        match follower.incarnation {
            Some(known) if report.incarnation < known => {
                return Err(ReportRejected::StaleIncarnation);
            }
            Some(known) if report.incarnation == known => {}
            Some(_) | None => {
                // The follower restarted and may have lost data, so discard its earlier progress.
                follower.incarnation = Some(report.incarnation);
                let keep = active(Mutant::IncarnationNotChecked);
                follower.stored = follower.stored.filter(|_| keep);
            }
        }
        follower.connected = true;
        follower.no_space = report.no_space;
        follower.stalled = report.stalled;
        follower.throttled = false;
        // Reports can be reordered. Offsets only grow within one incarnation and epoch, so keep the
        // maximum.
        let known = follower.stored.unwrap_or(Stored {
            log_end_offset: Offset::ZERO,
            flushed_offset: Offset::ZERO,
            log_start_offset: None,
        });
        follower.stored = Some(Stored {
            log_end_offset: known.log_end_offset.max(report.log_end_offset),
            flushed_offset: known
                .flushed_offset
                .max(report.flushed_offset.min(report.log_end_offset)),
            log_start_offset: known.log_start_offset.max(report.log_start_offset),
        });
        self.advance(now, effects);
        Ok(())
    }

    pub(crate) fn on_disconnected(
        &mut self,
        now: MonotonicMs,
        broker: BrokerId,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(follower) = self.followers.get_mut(&broker) {
            follower.connected = false;
            self.advance(now, effects);
        }
    }

    pub(crate) fn on_throttled(
        &mut self,
        now: MonotonicMs,
        broker: BrokerId,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(follower) = self.followers.get_mut(&broker) {
            follower.throttled = true;
            self.advance(now, effects);
        }
    }

    pub(crate) fn on_isr_response(
        &mut self,
        now: MonotonicMs,
        proposed_on: PartitionEpoch,
        response: &IsrResponse,
        effects: &mut Vec<Effect>,
    ) {
        match response {
            IsrResponse::Committed {
                partition_epoch,
                isr,
            } => {
                self.recovering = false;
                let delta = self.isr.on_committed(*partition_epoch, isr);
                self.on_isr_changed(now, delta, effects);
            }
            _ if proposed_on != self.isr.partition_epoch() => {}
            IsrResponse::Rejected => self.isr.on_rejected(now, &self.registered),
            IsrResponse::Outdated => self.isr.on_outdated(now),
            IsrResponse::Unknown => self.isr.on_unknown(now),
        }
    }

    /// Proposes removing lagging followers from the ISR and resends proposals that are due.
    pub(crate) fn on_tick(&mut self, now: MonotonicMs, effects: &mut Vec<Effect>) {
        self.append_times.forget_below(self.oldest_needed());
        if let Some(isr) = self.isr.retry(now) {
            effects.push(self.proposal(isr));
        }
        self.advance(now, effects);
    }

    /// Returns when `on_tick` must run for a delayed ISR proposal.
    pub(crate) fn next_deadline(&self, now: MonotonicMs) -> Option<MonotonicMs> {
        self.isr.next_deadline(now)
    }

    fn on_isr_changed(&mut self, now: MonotonicMs, delta: IsrDelta, effects: &mut Vec<Effect>) {
        if !delta.is_empty() {
            effects.push(Effect::IsrChanged {
                joined: delta.joined,
                left: delta.left,
            });
        }
        self.advance(now, effects);
    }

    /// Proposes ISR changes, then advances the high watermark. In this order, a follower that has
    /// just caught up enters the maximal ISR before the high watermark moves ahead again.
    fn advance(&mut self, now: MonotonicMs, effects: &mut Vec<Effect>) {
        self.complete_flush_mode_switch();
        self.propose(now, effects);
        self.advance_high_watermark(now, effects);
    }

    /// Completes a switch to flush mode `Fsync` once the ISR has flushed up to the high watermark.
    /// Until then, committed records may exist only in page caches (guarantee
    /// `acked-means-replicated`).
    fn complete_flush_mode_switch(&mut self) {
        if self.flush_mode == self.settings.flush_mode {
            return;
        }
        let flushed = self.isr.maximal().all(|member| {
            self.stored_in(member, FlushMode::Fsync)
                .is_some_and(|at| at >= self.high_watermark)
        });
        if flushed {
            self.flush_mode = self.settings.flush_mode;
        }
    }

    fn advance_high_watermark(&mut self, now: MonotonicMs, effects: &mut Vec<Effect>) {
        if !self.has_min_isr() {
            return;
        }
        // Use the configured flush mode, not the effective one. Otherwise, under constant load, the
        // flushed offsets would never reach the high watermark and a switch to `Fsync` would never
        // complete.
        let mode = self.settings.flush_mode;
        let mut reached = self.offsets.log_end_offset;
        for member in self.isr.maximal() {
            match self.stored_in(member, mode) {
                Some(stored) if stored > self.high_watermark => reached = reached.min(stored),
                Some(_) | None => return,
            }
        }
        for (broker, follower) in self.followers.iter() {
            if self.is_joining(now, *broker, follower) {
                reached = reached.min(self.stored_in(*broker, mode).unwrap_or(reached));
            }
        }
        if reached > self.high_watermark {
            // A reassignment can remove the leader from the ISR before its epoch ends.
            let stored = self.stored_in(self.local, mode);
            assert!(
                Some(reached) <= stored || !self.maximal_isr().contains(&self.local),
                "the records below {reached} would be acknowledged, but the leader has stored only {stored:?}"
            );
            self.high_watermark = reached;
            effects.push(Effect::HighWatermark(reached));
        }
    }

    /// Returns a replica's flushed offset or log end offset, depending on the effective flush mode.
    /// Returns `None` if the replica has not reported under its current broker epoch.
    fn stored(&self, broker: BrokerId) -> Option<Offset> {
        self.stored_in(broker, self.flush_mode)
    }

    fn stored_in(&self, broker: BrokerId, mode: FlushMode) -> Option<Offset> {
        let (log_end_offset, flushed_offset) = if broker == self.local {
            (self.offsets.log_end_offset, self.offsets.flushed_offset)
        } else {
            let stored = self.reported(broker)?;
            (stored.log_end_offset, stored.flushed_offset)
        };
        Some(match mode {
            FlushMode::Fsync => flushed_offset,
            FlushMode::PageCache => log_end_offset,
        })
    }

    /// Returns the offsets that a follower reported under its current broker epoch.
    fn reported(&self, broker: BrokerId) -> Option<Stored> {
        let follower = self.followers.get(&broker)?;
        let registered = self.registered.get(&broker)?;
        if follower.incarnation != Some(registered.epoch) {
            return None;
        }
        follower.stored
    }

    /// Returns whether a follower outside the ISR is eligible and so nearly caught up that the high
    /// watermark should wait for it.
    fn is_joining(&self, now: MonotonicMs, broker: BrokerId, follower: &Follower) -> bool {
        // Only wait for a follower whose lag in time is known. The append times of records from
        // before this epoch, or from before the replica was added, are not.
        let has_append_time =
            |at| at >= self.epoch_start_offset && !self.append_times.has_forgotten(at);
        !self.isr.in_maximal(broker)
            && !follower.throttled
            && self.stored(broker).is_some_and(has_append_time)
            && self.may_join(broker, follower)
            && self.unconfirmed_ms(now, broker) <= self.joining_lag_ms_max(broker)
    }

    /// Returns the lag up to which the high watermark waits for a follower outside the ISR. The
    /// limit is higher for a demoted follower, which joins only when the ISR needs it and may be
    /// too slow to ever get within the normal limit (guarantee `slow-nodes-demoted`).
    fn joining_lag_ms_max(&self, broker: BrokerId) -> u64 {
        match self.fitness(broker) {
            Fitness::Fit => NEARLY_CAUGHT_UP_MS,
            Fitness::Demoted | Fitness::DemotedButNeeded => {
                NEARLY_CAUGHT_UP_MS.max(self.settings.replica_lag_time_ms_max / 2)
            }
        }
    }

    fn may_join(&self, broker: BrokerId, follower: &Follower) -> bool {
        follower.connected
            && !follower.no_space
            && (!self.is_slow(broker) || self.isr.committed().len() < self.members_needed())
            && self
                .reported(broker)
                .is_some_and(|stored| self.has_applied_deletions(stored))
            && self
                .registered
                .get(&broker)
                .is_some_and(|registered| registered.eligible)
    }

    /// Returns whether a replica is a demoted follower, which is kept out of the ISR while enough
    /// other members remain.
    fn is_slow(&self, broker: BrokerId) -> bool {
        broker != self.local && self.fitness(broker) == Fitness::Demoted
    }

    /// Returns whether a replica is demoted. The follower's own report counts too, because it
    /// arrives before the metadata shows the demotion.
    fn fitness(&self, broker: BrokerId) -> Fitness {
        let is_stalled = |follower: &Follower| follower.stalled;
        let registered = self.registered.get(&broker);
        match registered.map_or(Fitness::Fit, |registered| registered.fitness) {
            Fitness::Fit if self.followers.get(&broker).is_some_and(is_stalled) => Fitness::Demoted,
            fitness => fitness,
        }
    }

    /// Returns the minimum ISR size that the removal of demoted followers must leave (guarantee
    /// `slow-nodes-demoted`).
    fn members_needed(&self) -> usize {
        self.settings.min_insync_replicas.max(2)
    }

    /// Returns the age of the oldest record that the follower has not acknowledged, or zero if it
    /// is caught up.
    fn unconfirmed_ms(&self, now: MonotonicMs, broker: BrokerId) -> u64 {
        let stored = self.stored(broker).unwrap_or(Offset::ZERO);
        if stored >= self.offsets.log_end_offset {
            return 0;
        }
        now.ms_since(self.append_times.appended_at(stored))
    }

    /// Returns the slowest follower's offset. Append times below it can be dropped.
    fn oldest_needed(&self) -> Offset {
        let members = self.replicas.iter().filter(|broker| **broker != self.local);
        let stored = members.map(|broker| self.stored(*broker).unwrap_or(Offset::ZERO));
        stored.min().unwrap_or(self.offsets.log_end_offset)
    }
}

#[cfg(test)]
mod tests;

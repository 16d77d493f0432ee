//! Adapts the pure group state machine to the runtime's [`StateMachine`] trait.

use std::{collections::BTreeMap, convert::Infallible, fmt::Display};

use bytes::Bytes;

use ottla_coordinator::{
    ClassicState, Coordinator, CoordinatorError, Effect, GroupError, GroupType, MembershipState,
    Now, OffsetsRecord, PersistToken, Reply, StateBudget,
};
use ottla_ledger::Tenant;
use ottla_metadata::Image;
use ottla_types::{LeaderEpoch, MonotonicMs, ProducerId};

use crate::{
    config::RuntimeConfig,
    machine::{Context, Entry, StateMachine},
};

use super::{config::GroupsConfig, topics::ImageTopics};

/// Counts of the groups and offsets that this broker coordinates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupMetrics {
    pub groups: usize,
    pub preparing_rebalance: usize,
    pub completing_rebalance: usize,
    pub stable: usize,
    pub dead: usize,
    pub empty: usize,
    pub offsets: usize,
    pub by_state: BTreeMap<(GroupType, MembershipState), usize>,
}

impl StateMachine for Coordinator {
    const NAME: &'static str = "groups";
    const CHECKPOINT_FORMAT: ottla_format::Format = ottla_format::GROUP_CHECKPOINT;
    /// A session must not time out on a coordinator that has been replaced, because the member may
    /// be sending its heartbeats to the new coordinator (guarantee `groups-stabilize`).
    const CONFIRMS_TIMERS: bool = true;

    type Config = GroupsConfig;
    type Record = OffsetsRecord;
    type Reply = Reply;
    type Error = GroupError;
    type Outbound = Infallible;
    type Completion = Infallible;
    type Metrics = GroupMetrics;

    fn runtime_config(config: &GroupsConfig) -> RuntimeConfig {
        config.runtime()
    }

    fn new(config: &GroupsConfig, budget: StateBudget) -> Coordinator {
        Coordinator::with_budget(config.rules(), budget)
    }

    fn set_caller(&mut self, caller: Option<Tenant>) {
        Coordinator::set_caller(self, caller);
    }

    /// Returns true for the errors that stop a consumer or make it drop its partitions (guarantee
    /// `groups-stabilize`).
    fn is_fatal(error: &GroupError) -> bool {
        matches!(
            error,
            GroupError::UnreleasedInstanceId
                | GroupError::GroupIdNotFound
                | GroupError::NotUpgradable
                | GroupError::FencedInstanceId
                | GroupError::FencedMemberEpoch
                | GroupError::UnknownMemberId
        )
    }

    fn encode(record: &OffsetsRecord) -> Option<(Bytes, Option<Bytes>)> {
        record.encode().ok()
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<OffsetsRecord>, impl Display> {
        OffsetsRecord::decode(key, value)
    }

    fn apply(&mut self, now: Now, entry: Entry<OffsetsRecord>) {
        match entry {
            Entry::Record(record) => Coordinator::apply(self, now, record),
            Entry::Transactional(producer, record) => {
                self.apply_transactional(now, producer, record)
            }
            Entry::Marker(producer, marker) => self.end_transaction(now, producer, marker.commit),
        }
    }

    fn snapshot_after(&self, after: Option<&str>) -> Option<(&str, Vec<OffsetsRecord>)> {
        self.committed().records_after(after)
    }

    fn open_transactions(&self) -> impl Iterator<Item = (ProducerId, &OffsetsRecord)> {
        self.committed().open_records()
    }

    fn awaits_marker(&self) -> bool {
        self.committed().has_pending_offsets()
    }

    fn set_batch_bytes_max(&mut self, bytes: usize) {
        self.set_group_bytes_max(bytes);
    }

    fn activate(&mut self, cx: Context<'_>, epoch: LeaderEpoch) {
        self.activate_shares(cx.now, epoch);
        Coordinator::activate(self, cx.now);
        // Topics may have been deleted while the partition had no coordinator.
        self.on_topics_changed(&ImageTopics(cx.image));
        self.reassign(cx.now, cx.image.index, &ImageTopics(cx.image));
    }

    fn deactivate(&mut self) {
        Coordinator::deactivate(self);
    }

    fn take_effects(&mut self) -> Vec<Effect<OffsetsRecord, Reply>> {
        Coordinator::take_effects(self)
    }

    fn report(&mut self, config: &GroupsConfig) {
        for notice in self.take_notices() {
            super::events::record(&config.events, notice);
        }
    }

    fn on_persisted(
        &mut self,
        cx: Context<'_>,
        token: PersistToken,
        result: Result<(), CoordinatorError>,
    ) {
        Coordinator::on_persisted(self, cx.now, token, result.map_err(GroupError::from));
    }

    fn next_deadline(&self) -> Option<MonotonicMs> {
        Coordinator::next_deadline(self)
    }

    fn on_time(&mut self, cx: Context<'_>) {
        Coordinator::on_time(self, cx.now);
    }

    fn on_stall(&mut self, ms: u64) {
        self.extend_sessions(ms);
    }

    fn expire(&mut self, cx: Context<'_>) {
        Coordinator::expire(self, cx.now, &ImageTopics(cx.image));
    }

    fn is_affected(old: &Image, new: &Image) -> bool {
        let [old_sizes, new_sizes] = [old, new].map(|image| {
            image
                .topics
                .iter()
                .map(|(id, topic)| (id, topic.partitions.len()))
        });
        old_sizes.ne(new_sizes)
            || old.acls != new.acls
            || old
                .soft_deleted_topics
                .keys()
                .ne(new.soft_deleted_topics.keys())
    }

    fn on_metadata(&mut self, cx: Context<'_>, old: &Image) {
        let mut known = old.topics.keys().chain(old.soft_deleted_topics.keys());
        let new = cx.image;
        if known.any(|id| !new.topics.contains_key(id) && !new.soft_deleted_topics.contains_key(id))
        {
            self.on_topics_changed(&ImageTopics(cx.image));
        }
        self.reassign(cx.now, cx.image.index, &ImageTopics(cx.image));
    }

    fn add_metrics(&self, _: Now, metrics: &mut GroupMetrics) {
        metrics.offsets += self.committed().offset_count();
        for group in self.memberships() {
            *metrics
                .by_state
                .entry((group.header().group_type, group.state()))
                .or_default() += 1;
        }
        for state in self.states() {
            metrics.groups += 1;
            match state {
                ClassicState::Empty => metrics.empty += 1,
                ClassicState::PreparingRebalance => metrics.preparing_rebalance += 1,
                ClassicState::CompletingRebalance => metrics.completing_rebalance += 1,
                ClassicState::Stable => metrics.stable += 1,
                ClassicState::Dead => metrics.dead += 1,
            }
        }
    }
}

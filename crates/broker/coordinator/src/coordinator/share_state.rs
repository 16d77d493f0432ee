//! Stores share partitions for their leaders, and administers share group offsets (KIP-932).
//!
//! A share group's members and its share partitions are stored in the same log, so an offset change
//! is atomic with the check that the group is empty.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use ottla_types::{LeaderEpoch, Offset, PartitionId, TopicId};

use crate::{
    GroupError, GroupType, Now, OffsetsRecord, PersistToken, Reply, ReplyToken,
    committed::costs,
    memory::Cost,
    outbox::Purpose,
    share::{
        SyncItem, SyncResult, SyncShareState,
        store::{Committed, ShareWrite, ShareWrites},
    },
};

use super::{Coordinator, Topics};

impl Coordinator {
    /// Starts a new series of state epochs. Call this with every [`Coordinator::activate`].
    pub fn activate_shares(&mut self, now: Now, coordinator_epoch: LeaderEpoch) {
        self.share_writes = ShareWrites::new(coordinator_epoch, now.monotonic);
    }

    /// Loads and stores share partitions. The reply is emitted once they are committed.
    pub fn sync_shares(&mut self, request: SyncShareState, topics: &dyn Topics, token: ReplyToken) {
        // Create a share partition only if the group has members. A share session can outlive its
        // member, and must not recreate offsets that were deleted since.
        let has_members =
            self.check_empty_share_group(&request.group_id) == Err(GroupError::NonEmptyGroup);
        let group_id = &request.group_id;
        let growth = |(id, item): &(PartitionId, SyncItem)| match item {
            SyncItem::Load(..) if has_members => self.share_growth(group_id, *id, 0),
            SyncItem::Load(..) => Cost::default(),
            SyncItem::Store(state) => self.share_growth(group_id, *id, state.runs_bytes()),
        };
        let growths = Vec::from_iter(request.items.iter().map(growth));
        let admitted = self.admit_write(group_id, growths.iter().copied().sum(), 0);
        let write = self.write_shares(group_id, Some(token), |write| {
            let items = request.items.into_iter().zip(growths);
            let results = items.map(|((id, item), growth)| {
                if admitted.is_ok() || growth == Cost::default() {
                    write.sync(id, item, has_members, topics)
                } else {
                    SyncResult::Fenced
                }
            });
            Reply::SyncShares(Ok(results.collect()))
        });
        if let (Some(write), Ok(reservation)) = (write, admitted) {
            self.reserve(group_id, write, reservation);
        }
    }

    /// Returns, for each share partition of a group, the highest start offset that it may resume
    /// from. Failed writes count too, because the next load repeats them.
    pub fn highest_share_offsets(&self, group_id: &str) -> BTreeMap<PartitionId, Offset> {
        let committed = self
            .committed
            .group(group_id)
            .into_iter()
            .flat_map(|group| &group.shares);
        let mut highest = BTreeMap::new();
        for (id, state) in committed.chain(self.share_writes.uncommitted(group_id)) {
            let offset = highest.entry(*id).or_insert(state.start_offset);
            *offset = state.start_offset.max(*offset);
        }
        highest
    }

    fn share_growth(&self, group_id: &str, id: PartitionId, runs_bytes: usize) -> Cost {
        let stored = self.committed.group(group_id);
        let old = stored.and_then(|group| group.shares.get(&id));
        let old = old.map(|state| costs::share(group_id, state.runs_bytes()));
        costs::share(group_id, runs_bytes) - old.unwrap_or_default()
    }

    /// Sets start offsets in an empty share group, which is created if it is missing. `None`
    /// deletes a partition's state, so that `share.auto.offset.reset` applies again.
    pub fn alter_share_offsets(
        &mut self,
        now: Now,
        group_id: &str,
        offsets: &BTreeMap<PartitionId, Option<Offset>>,
        topics: &dyn Topics,
        token: ReplyToken,
    ) {
        if offsets.is_empty() && !group_id.is_empty() && !self.groups.contains_key(group_id) {
            return self.outbox.reply(token, Reply::AlterShares(Ok(())));
        }
        // As for a consumer group, reject offsets beyond a pending truncation of the log.
        let truncation_of = |id: &PartitionId| {
            topics.pending_truncation(topics.topic_name(id.topic_id)?, id.partition)
        };
        let is_beyond_truncation = offsets
            .iter()
            .any(|(id, offset)| truncation_of(id).is_some_and(|end| *offset > Some(end)));
        if is_beyond_truncation {
            return self.outbox.reply(
                token,
                Reply::AlterShares(Err(GroupError::IllegalGeneration)),
            );
        }
        self.set_shares(now, group_id, offsets, &BTreeMap::new(), topics, token);
    }

    /// Like [`Coordinator::alter_share_offsets`], but also sets the delivery state of the records
    /// after each start offset, which `runs` holds in encoded form.
    pub fn set_shares(
        &mut self,
        now: Now,
        group_id: &str,
        offsets: &BTreeMap<PartitionId, Option<Offset>>,
        runs: &BTreeMap<PartitionId, Bytes>,
        topics: &dyn Topics,
        token: ReplyToken,
    ) {
        let runs_of = |id: &PartitionId| runs.get(id).cloned().unwrap_or_default();
        let set = offsets.iter().filter(|(_, offset)| offset.is_some());
        let growth = set
            .map(|(id, _)| self.share_growth(group_id, *id, runs_of(id).len()))
            .sum();
        let mut result = self.check_empty_share_group(group_id);
        if let Ok(()) | Err(GroupError::GroupIdNotFound) = result {
            result = self.admit(group_id, growth).and(result);
        }
        if result == Err(GroupError::GroupIdNotFound) {
            result = self
                .membership_for_join(now, group_id, GroupType::Share, topics)
                .map(|membership| {
                    self.install(now, group_id, membership);
                    self.schedule(group_id);
                });
        }
        let write = self.write_shares(group_id, Some(token), |write| {
            Reply::AlterShares(result.map(|()| {
                write.delete(|id| offsets.get(&id) == Some(&None));
                for (id, offset) in offsets
                    .iter()
                    .filter_map(|(id, offset)| Some((*id, (*offset)?)))
                {
                    write.reset(id, offset, runs_of(&id), topics);
                }
            }))
        });
        if let Some(write) = write {
            self.reserve(group_id, write, growth);
        }
    }

    /// Deletes the state of topics in an empty share group. The reply lists the topics that had
    /// state.
    pub fn delete_share_offsets(
        &mut self,
        group_id: &str,
        topics: &BTreeSet<TopicId>,
        token: ReplyToken,
    ) {
        let result = self.check_empty_share_group(group_id);
        self.write_shares(group_id, Some(token), |write| {
            Reply::DeleteShares(result.map(|()| write.delete(|id| topics.contains(&id.topic_id))))
        });
    }

    pub(super) fn delete_orphaned_shares(&mut self, topics: &dyn Topics) {
        let is_orphan = |id: PartitionId| {
            topics.is_deleted(
                topics.topic_name(id.topic_id).unwrap_or_default(),
                id.topic_id,
            )
        };
        let groups = self
            .committed
            .groups()
            .filter(|(_, group)| group.shares.keys().copied().any(is_orphan));
        for group_id in groups.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.write_shares(&group_id, None, |write| {
                Reply::DeleteShares(Ok(write.delete(is_orphan)))
            });
        }
    }

    /// Returns the tombstones for all share partitions of a group that is being deleted.
    pub(super) fn share_tombstones(&mut self, group_id: &str) -> Vec<OffsetsRecord> {
        let mut write = self.begin_share_write(group_id);
        write.delete(|_| true);
        write
            .finish()
            .1
            .into_iter()
            .map(OffsetsRecord::Share)
            .collect()
    }

    fn check_empty_share_group(&self, group_id: &str) -> Result<(), GroupError> {
        let is_empty = self
            .membership(group_id, GroupType::Share)?
            .members()
            .is_empty();
        is_empty.then_some(()).ok_or(GroupError::NonEmptyGroup)
    }

    /// Persists the records that `build` adds, if any, and then sends the reply that it returns.
    fn write_shares(
        &mut self,
        group_id: &str,
        token: Option<ReplyToken>,
        build: impl FnOnce(&mut ShareWrite<'_>) -> Reply,
    ) -> Option<PersistToken> {
        let mut write = self.begin_share_write(group_id);
        let reply = token.zip(Some(build(&mut write)));
        let (write, records) = write.finish();
        if records.is_empty() {
            if let Some((token, reply)) = reply {
                self.outbox.reply(token, reply);
            }
            return None;
        }
        let purpose = Purpose::Shares {
            group_id: group_id.to_owned(),
            write,
            reply,
        };
        let records = records.into_iter().map(OffsetsRecord::Share).collect();
        Some(self.outbox.persist(records, purpose))
    }

    fn begin_share_write<'a>(&'a mut self, group_id: &'a str) -> ShareWrite<'a> {
        static NONE: Committed = Committed::new();
        let committed = self
            .committed
            .group(group_id)
            .map_or(&NONE, |group| &group.shares);
        self.share_writes.begin(group_id, committed)
    }
}

//! The calls of the group coordinator that concern share partitions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use ottla_coordinator::{
    Coordinator, Reply, ReplyToken,
    share::{ShareState, SyncResult, SyncShareState},
};
use ottla_types::{Offset, PartitionId, TopicId};

use super::{calls::Outcome, topics::ImageTopics};
use crate::{
    call::{Call, Served},
    deferred,
    machine::Context,
};

impl Call<Coordinator> for SyncShareState {
    type Response = Vec<SyncResult>;
    const CONFIRM_LEADERSHIP: bool = true;

    fn key(&self) -> &str {
        &self.group_id
    }

    fn serve(self, groups: &mut Coordinator, cx: Context<'_>, token: ReplyToken) -> Outcome<Self> {
        groups.sync_shares(self, &ImageTopics(cx.image), token);
        deferred!(Reply::SyncShares)
    }
}

/// Returns the committed share partitions of the group with this id. An unknown group has none.
pub struct DescribeShareOffsets(pub String);

impl Call<Coordinator> for DescribeShareOffsets {
    type Response = BTreeMap<PartitionId, ShareState>;
    const CONFIRM_LEADERSHIP: bool = true;

    fn key(&self) -> &str {
        &self.0
    }

    fn serve(self, groups: &mut Coordinator, _: Context<'_>, _: ReplyToken) -> Outcome<Self> {
        let group = groups.committed().group(&self.0);
        Served::Done(Ok(group
            .map(|group| group.shares.clone())
            .unwrap_or_default()))
    }
}

/// Asks for [`Coordinator::highest_share_offsets`] of the group with this id.
pub struct HighestShareOffsets(pub String);

impl Call<Coordinator> for HighestShareOffsets {
    type Response = BTreeMap<PartitionId, Offset>;
    const CONFIRM_LEADERSHIP: bool = true;

    fn key(&self) -> &str {
        &self.0
    }

    fn serve(self, groups: &mut Coordinator, _: Context<'_>, _: ReplyToken) -> Outcome<Self> {
        Served::Done(Ok(groups.highest_share_offsets(&self.0)))
    }
}

/// Sets start offsets in a share group without members, and discards their in-flight state.
pub struct AlterShareOffsets {
    /// The group, which is created if it does not exist.
    pub group_id: String,
    /// The new start offsets; `None` makes `share.auto.offset.reset` apply again.
    pub offsets: BTreeMap<PartitionId, Option<Offset>>,
}

impl Call<Coordinator> for AlterShareOffsets {
    type Response = ();
    const CONFIRM_LEADERSHIP: bool = true;

    fn key(&self) -> &str {
        &self.group_id
    }

    fn serve(self, groups: &mut Coordinator, cx: Context<'_>, token: ReplyToken) -> Outcome<Self> {
        groups.alter_share_offsets(
            cx.now,
            &self.group_id,
            &self.offsets,
            &ImageTopics(cx.image),
            token,
        );
        deferred!(Reply::AlterShares)
    }
}

/// Sets the start offsets of a share group for a mirror, like [`AlterShareOffsets`]. The second
/// field holds, per partition, the encoded delivery state of the records after the start offset.
pub struct MirroredShares(pub AlterShareOffsets, pub BTreeMap<PartitionId, Bytes>);

impl Call<Coordinator> for MirroredShares {
    type Response = ();
    const CONFIRM_LEADERSHIP: bool = true;

    fn key(&self) -> &str {
        &self.0.group_id
    }

    fn serve(self, groups: &mut Coordinator, cx: Context<'_>, token: ReplyToken) -> Outcome<Self> {
        let offsets = &self.0.offsets;
        let runs = &self.1;
        let topics = ImageTopics(cx.image);
        groups.set_shares(cx.now, &self.0.group_id, offsets, runs, &topics, token);
        deferred!(Reply::AlterShares)
    }
}

/// Deletes the state of topics in a share group without members, and returns the topics that had
/// any state.
pub struct DeleteShareOffsets {
    pub group_id: String,
    pub topics: BTreeSet<TopicId>,
}

impl Call<Coordinator> for DeleteShareOffsets {
    type Response = BTreeSet<TopicId>;
    const CONFIRM_LEADERSHIP: bool = true;

    fn key(&self) -> &str {
        &self.group_id
    }

    fn serve(self, groups: &mut Coordinator, _: Context<'_>, token: ReplyToken) -> Outcome<Self> {
        groups.delete_share_offsets(&self.group_id, &self.topics, token);
        deferred!(Reply::DeleteShares)
    }
}

//! The calls of the group coordinator, one [`Call`] implementation per operation.

use ottla_coordinator::{
    Assigned, CommitKind, CommitRequest, CommittedTopic, Coordinator, DeletedOffset,
    FetchOffsetsRequest, FetchedTopic, GroupDescription, GroupError, GroupType, HeartbeatRequest,
    JOIN_EPOCH, JoinRequest, Joined, LeaveRequest, MemberHeartbeat, Membership, Reply, ReplyToken,
    SyncRequest, Synced, TopicHeartbeat, check_group_id,
    streams::{DescriptionUpdate, StreamsAssigned, StreamsRequest},
};
use ottla_types::PartitionIndex;

use crate::{
    batch::WriteTransaction,
    call::{Call, Served},
    deferred,
    machine::Context,
};

use super::topics::ImageTopics;

pub(super) type Outcome<C> = Served<Coordinator, <C as Call<Coordinator>>::Response>;

/// Joins a group. The response arrives when the join phase ends and the generation is committed.
pub struct JoinGroup {
    pub request: JoinRequest,
    /// The unique suffix of the member id, if the coordinator has to generate one.
    pub id_suffix: String,
}

impl JoinGroup {
    /// Creates the call with a random member id suffix.
    pub fn new(request: JoinRequest) -> JoinGroup {
        let id_suffix = uuid::Uuid::new_v4().to_string();
        JoinGroup { request, id_suffix }
    }
}

impl Call<Coordinator> for JoinGroup {
    type Response = Joined;
    const CONFIRM_LEADERSHIP: bool = true;

    fn key(&self) -> &str {
        &self.request.group_id
    }

    fn validate(&self) -> Result<(), GroupError> {
        check_group_id(self.key())
    }

    fn serve(self, groups: &mut Coordinator, cx: Context<'_>, token: ReplyToken) -> Outcome<Self> {
        groups.join(
            cx.now,
            &self.request,
            &self.id_suffix,
            &ImageTopics(cx.image),
            token,
        );
        deferred!(Reply::Join)
    }
}

impl Call<Coordinator> for SyncRequest {
    type Response = Synced;
    const CONFIRM_LEADERSHIP: bool = true;

    fn key(&self) -> &str {
        &self.group_id
    }

    fn validate(&self) -> Result<(), GroupError> {
        check_group_id(self.key())
    }

    fn serve(self, groups: &mut Coordinator, cx: Context<'_>, token: ReplyToken) -> Outcome<Self> {
        groups.sync(cx.now, &self, &ImageTopics(cx.image), token);
        deferred!(Reply::Sync)
    }
}

impl Call<Coordinator> for HeartbeatRequest {
    type Response = ();
    const CONFIRM_LEADERSHIP: bool = true;

    fn key(&self) -> &str {
        &self.group_id
    }

    fn validate(&self) -> Result<(), GroupError> {
        check_group_id(self.key())
    }

    /// Accepts heartbeats while loading, because clients treat `COORDINATOR_LOAD_IN_PROGRESS` on a
    /// heartbeat as fatal. An unknown member is rejected on its next heartbeat.
    fn response_while_loading(&self) -> Option<()> {
        Some(())
    }

    fn serve(self, groups: &mut Coordinator, cx: Context<'_>, _: ReplyToken) -> Outcome<Self> {
        Served::Done(groups.heartbeat(cx.now, &self))
    }
}

impl Call<Coordinator> for LeaveRequest {
    type Response = Vec<Result<(), GroupError>>;
    const CONFIRM_LEADERSHIP: bool = false;

    fn key(&self) -> &str {
        &self.group_id
    }

    fn validate(&self) -> Result<(), GroupError> {
        check_group_id(self.key())
    }

    fn serve(self, groups: &mut Coordinator, cx: Context<'_>, _: ReplyToken) -> Outcome<Self> {
        Served::Done(groups.leave(cx.now, &self))
    }
}

impl Call<Coordinator> for CommitRequest {
    type Response = Vec<CommittedTopic>;
    const CONFIRM_LEADERSHIP: bool = false;

    fn key(&self) -> &str {
        &self.group_id
    }

    fn serve(self, groups: &mut Coordinator, cx: Context<'_>, token: ReplyToken) -> Outcome<Self> {
        groups.commit_offsets(
            cx.now,
            &self,
            CommitKind::Plain,
            &ImageTopics(cx.image),
            token,
        );
        deferred!(Reply::Commit)
    }
}

/// Commits offsets that a mirror copies from its source cluster. In a group that has members, only
/// a [`CommitKind::Rewind`] is accepted.
pub struct MirroredCommit(pub CommitRequest, pub CommitKind);

impl Call<Coordinator> for MirroredCommit {
    type Response = Vec<CommittedTopic>;
    const CONFIRM_LEADERSHIP: bool = false;

    fn key(&self) -> &str {
        &self.0.group_id
    }

    fn serve(self, groups: &mut Coordinator, cx: Context<'_>, token: ReplyToken) -> Outcome<Self> {
        let topics = ImageTopics(cx.image);
        groups.commit_offsets(cx.now, &self.0, self.1, &topics, token);
        deferred!(Reply::Commit)
    }
}

/// Commits offsets in a transaction. They stay pending until the transaction's marker (guarantee
/// `atomic-transactions`).
pub struct TxnCommit {
    pub request: CommitRequest,
    /// The transaction, which must include the group's offsets partition.
    pub transaction: WriteTransaction,
}

impl Call<Coordinator> for TxnCommit {
    type Response = Vec<CommittedTopic>;
    const CONFIRM_LEADERSHIP: bool = false;

    fn key(&self) -> &str {
        &self.request.group_id
    }

    fn transaction(&self) -> Option<WriteTransaction> {
        Some(self.transaction)
    }

    fn serve(self, groups: &mut Coordinator, cx: Context<'_>, token: ReplyToken) -> Outcome<Self> {
        let topics = ImageTopics(cx.image);
        groups.commit_offsets(
            cx.now,
            &self.request,
            CommitKind::Transactional,
            &topics,
            token,
        );
        deferred!(Reply::Commit)
    }
}

impl Call<Coordinator> for FetchOffsetsRequest {
    type Response = Vec<FetchedTopic>;
    const CONFIRM_LEADERSHIP: bool = true;

    fn key(&self) -> &str {
        &self.group_id
    }

    fn serve(self, groups: &mut Coordinator, cx: Context<'_>, _: ReplyToken) -> Outcome<Self> {
        Served::Done(groups.resume_offsets(&self, &ImageTopics(cx.image)))
    }
}

impl Call<Coordinator> for TopicHeartbeat {
    type Response = Assigned;
    const CONFIRM_LEADERSHIP: bool = true;

    fn reports_no_change(response: &Assigned) -> bool {
        response.units.is_none() && response.epoch > JOIN_EPOCH
    }

    fn key(&self) -> &str {
        &self.member.group_id
    }

    fn serve(self, groups: &mut Coordinator, cx: Context<'_>, token: ReplyToken) -> Outcome<Self> {
        groups.topic_heartbeat(cx.now, &self, &ImageTopics(cx.image), token);
        deferred!(Reply::Assigned)
    }
}

/// A StreamsGroupHeartbeat request (KIP-1071).
pub struct StreamsHeartbeat {
    /// The heartbeat fields that all group types share. The tasks that the member owns are in
    /// `request` instead.
    pub member: MemberHeartbeat,
    pub request: StreamsRequest,
}

impl Call<Coordinator> for StreamsHeartbeat {
    type Response = StreamsAssigned;
    const CONFIRM_LEADERSHIP: bool = true;

    fn key(&self) -> &str {
        &self.member.group_id
    }

    fn serve(self, groups: &mut Coordinator, cx: Context<'_>, token: ReplyToken) -> Outcome<Self> {
        groups.streams_heartbeat(
            cx.now,
            &self.member,
            &self.request,
            &ImageTopics(cx.image),
            token,
        );
        deferred!(Reply::Streams)
    }
}

/// Returns a copy of a consumer, share or streams group, or fails with `GroupIdNotFound`.
pub struct DescribeMembership {
    pub group_id: String,
    /// The type that the group must have.
    pub group_type: GroupType,
}

impl Call<Coordinator> for DescribeMembership {
    type Response = Membership;
    const CONFIRM_LEADERSHIP: bool = false;

    fn key(&self) -> &str {
        &self.group_id
    }

    fn serve(self, groups: &mut Coordinator, _: Context<'_>, _: ReplyToken) -> Outcome<Self> {
        Served::Done(groups.membership(&self.group_id, self.group_type).cloned())
    }
}

/// Describes the classic group with this id, or fails with `GroupIdNotFound`.
pub struct DescribeGroup(pub String);

impl Call<Coordinator> for DescribeGroup {
    type Response = GroupDescription;
    const CONFIRM_LEADERSHIP: bool = false;

    fn key(&self) -> &str {
        &self.0
    }

    fn serve(self, groups: &mut Coordinator, _: Context<'_>, _: ReplyToken) -> Outcome<Self> {
        Served::Done(groups.describe(&self.0))
    }
}

/// Deletes the empty group with this id and all its offsets.
pub struct DeleteGroup(pub String);

impl Call<Coordinator> for DeleteGroup {
    type Response = ();
    const CONFIRM_LEADERSHIP: bool = false;

    fn key(&self) -> &str {
        &self.0
    }

    fn serve(self, groups: &mut Coordinator, cx: Context<'_>, token: ReplyToken) -> Outcome<Self> {
        groups.delete_group(cx.now, &self.0, token);
        deferred!(Reply::DeleteGroup)
    }
}

/// Deletes a group's committed offsets for topics that no member subscribes to (KIP-496).
pub struct DeleteOffsets {
    pub group_id: String,
    pub topics: Vec<(String, Vec<PartitionIndex>)>,
}

impl Call<Coordinator> for DeleteOffsets {
    type Response = Vec<DeletedOffset>;
    const CONFIRM_LEADERSHIP: bool = false;

    fn key(&self) -> &str {
        &self.group_id
    }

    fn validate(&self) -> Result<(), GroupError> {
        check_group_id(self.key())
    }

    fn serve(self, groups: &mut Coordinator, cx: Context<'_>, token: ReplyToken) -> Outcome<Self> {
        groups.delete_offsets(&self.group_id, &self.topics, &ImageTopics(cx.image), token);
        deferred!(Reply::DeleteOffsets)
    }
}

impl Call<Coordinator> for DescriptionUpdate {
    type Response = ();
    const CONFIRM_LEADERSHIP: bool = false;

    fn key(&self) -> &str {
        &self.group_id
    }

    fn serve(self, groups: &mut Coordinator, _: Context<'_>, _: ReplyToken) -> Outcome<Self> {
        Served::Done(groups.update_description(self))
    }
}

//! Collects the group coordinator's effects and tracks its in-flight writes.

use std::collections::BTreeSet;

use ottla_types::TopicId;

use crate::{
    Assigned, Effect, GenerationId, GroupError, Notice, PersistToken, Rebalance, ReplyToken,
    record::OffsetsRecord,
    request::{CommittedTopic, Joined, Synced},
    share::SyncResult,
    streams::StreamsAssigned,
};

/// The topic, partition and result for one entry of an OffsetDelete request.
pub type DeletedOffset = (String, ottla_types::PartitionIndex, Result<(), GroupError>);

/// A deferred response to a group request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Join(Result<Joined, GroupError>),
    Sync(Result<Synced, GroupError>),
    Assigned(Result<Assigned, GroupError>),
    Streams(Result<StreamsAssigned, GroupError>),
    Commit(Result<Vec<CommittedTopic>, GroupError>),
    DeleteGroup(Result<(), GroupError>),
    SyncShares(Result<Vec<SyncResult>, GroupError>),
    AlterShares(Result<(), GroupError>),
    /// The response to DeleteShareGroupOffsets: the topics that had offsets.
    DeleteShares(Result<BTreeSet<TopicId>, GroupError>),
    DeleteOffsets(Result<Vec<DeletedOffset>, GroupError>),
}

impl Reply {
    /// Returns the error response to the same request.
    pub(crate) fn failed(&self, error: GroupError) -> Reply {
        match self {
            Reply::Join(_) => Reply::Join(Err(error)),
            Reply::Sync(_) => Reply::Sync(Err(error)),
            Reply::Assigned(_) => Reply::Assigned(Err(error)),
            Reply::Streams(_) => Reply::Streams(Err(error)),
            Reply::Commit(_) => Reply::Commit(Err(error)),
            Reply::DeleteGroup(_) => Reply::DeleteGroup(Err(error)),
            Reply::SyncShares(_) => Reply::SyncShares(Err(error)),
            Reply::AlterShares(_) => Reply::AlterShares(Err(error)),
            Reply::DeleteShares(_) => Reply::DeleteShares(Err(error)),
            Reply::DeleteOffsets(_) => Reply::DeleteOffsets(Err(error)),
        }
    }
}

/// The reason for an in-flight write, which determines what happens when it completes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A new generation, written before the JoinGroup responses are sent (guarantee
    /// `one-owner-per-partition`).
    Generation {
        group_id: String,
        generation: GenerationId,
    },
    /// A generation's assignment, written before the SyncGroup responses are sent.
    Assignment {
        group_id: String,
        generation: GenerationId,
    },
    /// The new member id of a restarted static member.
    StaticMember { token: ReplyToken, joined: Joined },
    /// A generation without members. No request waits for this write.
    EmptyGeneration,
    /// The changed members of a consumer, share or streams group. The group keeps the responses
    /// that wait for this write.
    Membership { group_id: String },
    /// Share partitions, with the reply to send on success.
    Shares {
        group_id: String,
        write: u64,
        reply: Option<(ReplyToken, Reply)>,
    },
    /// A group's owner. No request waits for this write.
    Owner { group_id: String },
    Commit {
        group_id: String,
        token: ReplyToken,
        response: Vec<CommittedTopic>,
    },
    DeleteGroup {
        group_id: String,
        token: Option<ReplyToken>,
    },
    DeleteOffsets {
        token: ReplyToken,
        response: Vec<DeletedOffset>,
    },
    /// Tombstones for expired offsets or deleted topics. No request waits for this write.
    Housekeeping,
}

/// The effects not yet taken by the runtime, and the purpose of each in-flight write.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    effects: Vec<Effect<OffsetsRecord, Reply>>,
    pending: std::collections::BTreeMap<PersistToken, Purpose>,
    next_token: u64,
    /// The rebalances not yet taken by the runtime, with their group ids.
    pub(crate) rebalances: Vec<(String, Rebalance)>,
    /// The offset reset events of in-flight writes. Each moves to `notices` if its write commits.
    pub(crate) resets: std::collections::BTreeMap<PersistToken, Notice>,
    pub(crate) notices: Vec<Notice>,
}

impl Outbox {
    pub(crate) fn reply(&mut self, token: ReplyToken, reply: Reply) {
        self.effects.push(Effect::Reply(token, reply));
    }

    pub(crate) fn join(&mut self, token: ReplyToken, result: Result<Joined, GroupError>) {
        self.reply(token, Reply::Join(result));
    }

    pub(crate) fn sync(&mut self, token: ReplyToken, result: Result<Synced, GroupError>) {
        self.reply(token, Reply::Sync(result));
    }

    pub(crate) fn persist(
        &mut self,
        records: Vec<OffsetsRecord>,
        purpose: Purpose,
    ) -> PersistToken {
        self.next_token += 1;
        let token = PersistToken(self.next_token);
        self.pending.insert(token, purpose);
        self.effects.push(Effect::Persist(token, records));
        token
    }

    pub(crate) fn take_pending(&mut self, token: PersistToken) -> Option<Purpose> {
        self.pending.remove(&token)
    }

    /// Cancels all pending writes and returns their purposes, oldest first. Results that arrive for
    /// them later are ignored.
    pub(crate) fn drop_pending(&mut self) -> Vec<Purpose> {
        self.resets.clear();
        self.effects
            .retain(|effect| matches!(effect, Effect::Reply(..)));
        std::mem::take(&mut self.pending).into_values().collect()
    }

    pub(crate) fn take_effects(&mut self) -> Vec<Effect<OffsetsRecord, Reply>> {
        std::mem::take(&mut self.effects)
    }
}

//! Pure state machines for consumer groups and for transactions ([`transaction`]), and the record
//! formats of their internal topics.
//!
//! Inputs carry their time, and outputs are [`Effect`]s. This crate has no clock, randomness or
//! I/O: `ottla-coordinator-runtime` writes the records and delivers the responses.
//!
//! # Invariants
//! * A response that depends on a record waits until that record is committed (guarantees
//!   `committed-offsets-survive`, `one-owner-per-partition`).
//! * Requests from an old generation, an unknown member or a fenced instance change nothing
//!   (guarantee `one-owner-per-partition`).
//! * Offsets are fetched from committed state only, so uncommitted state can be discarded
//!   (guarantee `committed-offsets-survive`).
//!
//! Start at [`Coordinator`], which serves one offsets partition, then read `group.rs`. A group runs
//! the state machine of `classic.rs`, or that of `membership.rs` (consumer, share, streams).

mod assignor;
mod classic;
mod codec;
mod committed;
mod config;
mod coordinator;
pub mod cut;
mod effect;
mod error;
mod generation;
mod group;
mod group_state;
mod member_state;
mod membership;
mod memory;
mod notice;
mod offset;
mod outbox;
mod pending;
mod placement;
mod record;
mod request;
pub mod share;
mod source_state;
mod subscription;
mod topics;
pub mod transaction;

pub use codec::{DecodeError, EncodeError};
pub use committed::{CommittedGroup, CommittedState};
pub use config::{Assignor, ConsumerRules, GroupRules};
pub use coordinator::{Coordinator, check_group_id};
pub use effect::{CoordinatorError, Effect, Now, PersistToken, ReplyToken};
pub use error::GroupError;
pub use generation::GenerationId;
pub use group_state::{ClassicState, MembershipState};
pub use member_state::{MemberState, TopicIds};
pub use membership::{
    Assigned, ClassicProfile, Header, JOIN_EPOCH, LEAVE_EPOCH, Member, MemberHeartbeat,
    MemberSettings, Membership, Pattern, Profile, Role, STATIC_LEAVE_EPOCH, Subscription,
    TopicHeartbeat, Unit, Units, streams,
};
pub use memory::StateBudget;
pub use notice::{GroupChange, Notice, OldOffset, Rebalance, RebalanceCause};
pub use offset::CommittedOffset;
pub use ottla_types::{GroupState, GroupType};
pub use outbox::{DeletedOffset, Reply};
pub use placement::partition_for_group;
pub use record::{
    GroupMetadataValue, GroupOwner, MemberMetadata, MembershipKey, OffsetCommitValue, OffsetsRecord,
};
pub use request::{
    CommitKind, CommitPartition, CommitRequest, CommitTopic, CommittedTopic, DescribedMember,
    FetchOffsetsRequest, FetchedOffset, FetchedTopic, GroupDescription, GroupListing,
    HeartbeatRequest, JoinRequest, Joined, JoinedMember, LeaveRequest, LeavingMember, Protocol,
    SyncRequest, Synced,
};
pub use source_state::{Inputs, OffsetKey, ReplayError, SourceState, StateTopic};
pub use subscription::subscribed_topics;
pub use topics::{Topics, Truncation};

#[cfg(test)]
mod scenarios;

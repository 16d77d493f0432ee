//! Ids, epochs, offsets, times, retry delays, topic names and the names of states, shared by all
//! other crates.
//!
//! Each kind of number in the Kafka protocol has its own type, so that swapping two does not
//! compile. Widths match the wire and disk formats. Sentinels such as `-1` become an `Option` when
//! they are decoded.

#![warn(missing_docs)]

use ottla_workspace_hack as _;

mod admin;
mod backoff;
mod causes;
mod diagnosis;
mod epoch;
mod event;
mod fencing;
mod flush;
mod group;
mod id;
mod level;
mod name;
mod offset;
mod regex_cost;
mod scram;
mod stray;
mod time;
mod topic_name;
mod transaction;

pub use admin::{
    BrokerCondition, BrokerFlag, DegradationKind, DemotionCause, LinkState, MirrorAction,
    MirrorStage, MoveState, PromotionMode, SaturatedResource,
};
pub use backoff::Backoff;
pub use causes::with_causes;
pub use diagnosis::{Cause, GroupStatus};
pub use epoch::{BrokerEpoch, LeaderEpoch, PartitionEpoch, ProducerEpoch};
pub use event::{EventClass, EventKind, Severity};
pub use fencing::{ConfirmationRound, LogGeneration, StreamNumber, SubscriptionId};
pub use flush::FlushMode;
pub use group::{GroupState, GroupType, REPLAY_GROUP_PREFIX};
pub use id::{BrokerId, ParseTopicIdError, PartitionId, PartitionIndex, ProducerId, TopicId};
pub use level::{Level, Levels, UnsupportedLevel};
pub use name::{Named, Reported, UnknownName};
pub use offset::Offset;
pub use regex_cost::folded_classes;
pub use scram::{ScramCredential, ScramMechanism, ScramUser, ScramUsers, SecretBytes};
pub use stray::StrayKind;
pub use time::{
    CLOCK_TOLERANCE_MS, ClockReading, ClusterTime, MonotonicMs, TimeBounds, WallClockMs,
    restart_grace_ms,
};
pub use topic_name::{TopicNameError, validate_topic_name};
pub use transaction::TxnState;

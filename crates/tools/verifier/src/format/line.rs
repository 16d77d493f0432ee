//! One event of a history file: a flat JSON object whose fields depend on the operation.

use std::{borrow::Cow, collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::{Place, Polled, SendRecord};

/// One event line of a history file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Line<'a> {
    /// The time of the event in monotonic nanoseconds.
    pub time: u64,
    /// The client that the event belongs to.
    #[serde(borrow)]
    pub process: Cow<'a, str>,
    /// Whether the line starts an operation or reports its outcome.
    pub kind: Kind,
    /// The type of operation or event.
    pub op: Op,
    /// The id that pairs an operation's invocation line with its completion line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The error of an operation that did not succeed.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub error: Option<Cow<'a, str>>,
    /// The records of a `send` operation.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub sends: Option<Vec<SendRecord<'a>>>,
    /// Whether the broker deduplicates retries of this send (default: true).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idempotent: Option<bool>,
    /// Records read, in the order of delivery.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub polls: Option<Vec<Polled<'a>>>,
    /// The partitions that were assigned or revoked during the poll.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub rebalanced: Option<Vec<Place<'a>>>,
    /// The partitions that the operation is about.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub partitions: Option<Vec<Place<'a>>>,
    /// The topics of a `subscribe` event.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub topics: Option<Vec<Cow<'a, str>>>,
    /// The consumer group id.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub group: Option<Cow<'a, str>>,
    /// The kind of offset that a `list-offsets` operation requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spec: Option<Spec>,
    /// A change in a group member's partition assignment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<Change>,
    /// The action that an admin operation performs on a resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<Action>,
    /// The name of the resource (such as a topic or group) of an admin operation.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub name: Option<Cow<'a, str>>,
    /// Whether the described resource exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
    /// The configs that were set or described; `null` means the default value.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub configs: Option<BTreeMap<Cow<'a, str>, Option<Cow<'a, str>>>>,
    /// The fault's name, as planned in the header.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub fault: Option<Cow<'a, str>>,
    /// Whether the fault starts, is probed or stops.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<Phase>,
    /// The fault's target. Concurrent faults with the same name need distinct targets.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub target: Option<Cow<'a, str>>,
    /// Whether a probe confirmed that the fault is in effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_force: Option<bool>,
    /// A free-text observation about a fault or cluster event.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub seen: Option<Cow<'a, str>>,
    /// The cluster event that was observed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<EventName>,
}

/// Defines a fieldless enum that is serialized and displayed with the given names.
macro_rules! words {
    ($(#[$about:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident = $word:literal,)+ }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum $name {
            $($(#[$doc])* #[serde(rename = $word)] $variant,)+
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str(match self { $(Self::$variant => $word,)+ })
            }
        }
    };
}

words! {
    /// Whether a history line starts an operation or reports its outcome.
    #[derive(Default)]
    Kind {
        /// The line records the start of an operation.
        Invoke = "invoke",
        /// The operation succeeded.
        Ok = "ok",
        /// The operation definitely did not take effect and never will.
        Fail = "fail",
        /// The operation's outcome is unknown. Single-line events also use this kind.
        #[default]
        Info = "info",
    }
}

words! {
    /// The type of client operation or event in a history line.
    #[derive(Default)]
    Op {
        /// A producer sends records.
        Send = "send",
        /// A consumer polls for records.
        Poll = "poll",
        /// A share consumer acquires the records in `partitions`. The invocation must be recorded
        /// before the fetch is sent.
        SharePoll = "share-poll",
        /// A share consumer accepts or rejects the records in `partitions`.
        ShareFinish = "share-finish",
        /// A producer begins a transaction.
        BeginTransaction = "begin-transaction",
        /// A producer commits its transaction.
        CommitTransaction = "commit-transaction",
        /// A producer gives up its transaction without requesting a commit.
        AbortTransaction = "abort-transaction",
        /// A consumer is manually assigned a set of partitions.
        Assign = "assign",
        /// The consumer joins a group.
        Subscribe = "subscribe",
        /// The consumer moves its position.
        Seek = "seek",
        /// A client commits a group's offsets.
        CommitOffset = "commit-offset",
        /// A client fetches a group's committed offsets.
        CommittedOffset = "committed-offset",
        /// A client sends a ListOffsets request.
        ListOffsets = "list-offsets",
        /// A new consumer reads the logs from start to end after the workload.
        FinalRead = "final-read",
        /// An admin client creates, deletes, configures or describes a resource.
        Admin = "admin",
        /// A client process exited or crashed.
        CrashClient = "crash-client",
        /// A group member gained or lost partitions.
        Ownership = "ownership",
        /// A fault starts, is probed or stops.
        Fault = "fault",
        /// A cluster event, such as a leader change, was observed.
        #[default]
        Event = "event",
    }
}

words! {
    /// The kind of offset that a ListOffsets request queries.
    Spec {
        /// The end offset visible to consumers.
        Latest = "latest",
        /// The log start offset.
        Earliest = "earliest",
        /// The first offset at or after a time.
        Timestamp = "timestamp",
    }
}

words! {
    /// A change in a group member's partition assignment.
    Change {
        /// The partitions were assigned to the member.
        Assigned = "assigned",
        /// The member gave up the partitions in a rebalance.
        Revoked = "revoked",
        /// The member learned that it had already lost the partitions.
        Lost = "lost",
    }
}

words! {
    /// The action that an admin operation performs on a resource.
    Action {
        /// The resource is created.
        Create = "create",
        /// The resource is deleted.
        Delete = "delete",
        /// The resource's configs are altered.
        Configure = "configure",
        /// The resource's existence and configs are read.
        Describe = "describe",
    }
}

words! {
    /// The phase of an injected fault.
    Phase {
        /// The fault begins.
        Start = "start",
        /// A probe checks whether the fault is in effect.
        Probe = "probe",
        /// The fault is removed.
        Stop = "stop",
    }
}

words! {
    /// A cluster event that a run can be required to exercise.
    EventName {
        /// A partition is led by another broker or in a new epoch.
        LeaderChange = "leader-change",
        /// A replica left an ISR.
        IsrShrink = "isr-shrink",
        /// A replica joined an ISR.
        IsrGrowth = "isr-growth",
        /// A replica truncated its log.
        Truncation = "truncation",
        /// A group's coordinator moved to another broker.
        CoordinatorMove = "coordinator-move",
    }
}

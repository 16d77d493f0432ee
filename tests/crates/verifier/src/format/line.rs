//! One event as it stands in the file: a flat object, whose fields depend on its operation.

use std::{borrow::Cow, collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::{Place, Polled, SendRecord};

/// One line of a history.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Line<'a> {
    /// Monotonic nanoseconds.
    pub time: u64,
    /// The client that the event belongs to.
    #[serde(borrow)]
    pub process: Cow<'a, str>,
    /// Where in its operation the event stands.
    pub kind: Kind,
    /// What was asked for.
    pub op: Op,
    /// Joins the lines of one operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Why it did not succeed.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub error: Option<Cow<'a, str>>,
    /// Records sent.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub sends: Option<Vec<SendRecord<'a>>>,
    /// Whether a retry of the send is recognized (default: true).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idempotent: Option<bool>,
    /// Records read, in the order of delivery.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub polls: Option<Vec<Polled<'a>>>,
    /// Partitions that came or went while the poll ran.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub rebalanced: Option<Vec<Place<'a>>>,
    /// The partitions that the operation is about.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub partitions: Option<Vec<Place<'a>>>,
    /// The topics subscribed to.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub topics: Option<Vec<Cow<'a, str>>>,
    /// The consumer group.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub group: Option<Cow<'a, str>>,
    /// Which offset was asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spec: Option<Spec>,
    /// What a member learned about partitions of its group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<Change>,
    /// What is done to a name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<Action>,
    /// The topic, group or whatever else is administered.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub name: Option<Cow<'a, str>>,
    /// Whether a described name exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
    /// Configs set (`null`: back to the default), or described.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub configs: Option<BTreeMap<Cow<'a, str>, Option<Cow<'a, str>>>>,
    /// The fault's name, as planned in the header.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub fault: Option<Cow<'a, str>>,
    /// Whether it starts, is looked at, or stops.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<Phase>,
    /// Who it is done to; two faults of one name at once need two targets.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub target: Option<Cow<'a, str>>,
    /// What a probe found: whether the fault is real.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_force: Option<bool>,
    /// What was seen, in words.
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    pub seen: Option<Cow<'a, str>>,
    /// An event of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<EventName>,
}

/// A fieldless enum that the file spells in kebab-case.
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
    /// Where in its operation an event stands.
    #[derive(Default)]
    Kind {
        /// It begins.
        Invoke = "invoke",
        /// It is done.
        Ok = "ok",
        /// It is surely not done, and never will be.
        Fail = "fail",
        /// Its outcome is unknown; also the kind of all events of one line.
        #[default]
        Info = "info",
    }
}

words! {
    /// What a client asked for, or what happened.
    #[derive(Default)]
    Op {
        /// Records are sent.
        Send = "send",
        /// Records are asked for.
        Poll = "poll",
        /// The consumer reads these partitions from now on.
        Assign = "assign",
        /// The consumer joins a group.
        Subscribe = "subscribe",
        /// The consumer moves its position.
        Seek = "seek",
        /// A group's positions are stored.
        CommitOffset = "commit-offset",
        /// A group's positions are asked for.
        CommittedOffset = "committed-offset",
        /// Ends or beginnings of logs are asked for.
        ListOffsets = "list-offsets",
        /// A fresh client reads everything up to a known end.
        FinalRead = "final-read",
        /// A name is created, deleted, configured or described.
        Admin = "admin",
        /// A client has ended.
        CrashClient = "crash-client",
        /// A member of a group got partitions or gave them up.
        Ownership = "ownership",
        /// A fault starts, is probed or stops.
        Fault = "fault",
        /// Something happened inside the cluster.
        #[default]
        Event = "event",
    }
}

words! {
    /// Which offset is asked for.
    Spec {
        /// The end that consumers see.
        Latest = "latest",
        /// The first offset that can be read.
        Earliest = "earliest",
        /// The first offset at or after a time.
        Timestamp = "timestamp",
    }
}

words! {
    /// What a member learned about partitions of its group.
    Change {
        /// They are its own.
        Assigned = "assigned",
        /// It gives them up.
        Revoked = "revoked",
        /// They were taken from it some time ago.
        Lost = "lost",
    }
}

words! {
    /// What is done to a name.
    Action {
        /// It comes into being.
        Create = "create",
        /// It goes.
        Delete = "delete",
        /// Configs are set.
        Configure = "configure",
        /// Its existence and configs are read.
        Describe = "describe",
    }
}

words! {
    /// Where a fault stands.
    Phase {
        /// It begins.
        Start = "start",
        /// It is looked at.
        Probe = "probe",
        /// It ends.
        Stop = "stop",
    }
}

words! {
    /// An event of the cluster that a run may have to show.
    EventName {
        /// A partition is led by another broker or in a new epoch.
        LeaderChange = "leader-change",
        /// A replica left an ISR.
        IsrShrink = "isr-shrink",
        /// A replica joined an ISR.
        IsrGrowth = "isr-growth",
        /// A replica cut its log.
        Truncation = "truncation",
        /// A group is served by another broker.
        CoordinatorMove = "coordinator-move",
    }
}

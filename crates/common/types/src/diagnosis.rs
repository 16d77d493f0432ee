//! The statuses and causes in the diagnosis of a group
//! (docs/internals/coordinators.md#diagnosis-of-groups).

use crate::name::names;

/// How a group is doing, from the best status to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupStatus {
    /// The group has read everything, or its offsets advance.
    Ok,
    /// No consumer is running. That is normal between the runs of a batch job.
    Idle,
    /// The brokers have too little evidence, or the user may not see it.
    Unknown,
    /// The group consumes or could consume, but probably not as its owner intends.
    Warning,
    /// Records wait, and will go on waiting until something changes.
    Stuck,
}

names!(GroupStatus {
    Ok = "ok",
    Idle = "idle",
    Unknown = "unknown",
    Warning = "warning",
    Stuck = "stuck",
});

/// Why a group has the status `warning` or `stuck`. `docs/guide/groups.md#why-is-my-consumer-stuck`
/// gives the evidence for each cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A consumer lacks an ACL.
    AccessDenied,
    /// Two running processes have one `group.instance.id`.
    DuplicateInstanceId,
    /// The coordinator does not admit a consumer because of its settings.
    JoinRefused,
    /// A subscribed topic does not exist.
    MissingTopic,
    /// A subscribed partition has no leader.
    OfflinePartition,
    /// Retention or a deletion removed records before the group read them.
    OffsetLost,
    /// The group's offset is beyond the end of the log.
    OffsetBeyondEnd,
    /// A handler hangs, or is slower than `max.poll.interval.ms` or a share group's lock.
    SlowHandler,
    /// Consumers begin at the same record again and again.
    CrashLoop,
    /// A client keeps joining, leaving or subscribing.
    EndlessRebalances,
    /// Fetches keep failing, for example on a damaged log.
    FetchRefused,
    /// A quota delays the fetches.
    Throttled,
    /// An open transaction holds back the consumer.
    OpenTransaction,
    /// Nobody asks for the records of a subscribed partition.
    NotFetching,
    /// One partition gets more records than one consumer can handle.
    HotPartition,
    /// Records arrive faster than the group consumes them.
    FallingBehind,
    /// A new group has skipped the existing records, and none has come since.
    StartedAtLatest,
    /// The group has more members than partitions.
    IdleMembers,
}

names!(Cause {
    AccessDenied = "access-denied",
    DuplicateInstanceId = "duplicate-instance-id",
    JoinRefused = "join-refused",
    MissingTopic = "missing-topic",
    OfflinePartition = "offline-partition",
    OffsetLost = "offset-lost",
    OffsetBeyondEnd = "offset-beyond-end",
    SlowHandler = "slow-handler",
    CrashLoop = "crash-loop",
    EndlessRebalances = "endless-rebalances",
    FetchRefused = "fetch-refused",
    Throttled = "throttled",
    OpenTransaction = "open-transaction",
    NotFetching = "not-fetching",
    HotPartition = "hot-partition",
    FallingBehind = "falling-behind",
    StartedAtLatest = "started-at-latest",
    IdleMembers = "idle-members",
});

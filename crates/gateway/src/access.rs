//! The authorized-operations bit fields in Metadata and Describe responses (KIP-430).
//!
//! Without an authorizer, every operation that a resource type supports is allowed, as in Kafka.

/// The value reported when the client did not request authorized operations.
pub(crate) const NOT_REQUESTED: i32 = i32::MIN;

const READ: i32 = 1 << 3;
const WRITE: i32 = 1 << 4;
const CREATE: i32 = 1 << 5;
const DELETE: i32 = 1 << 6;
const ALTER: i32 = 1 << 7;
const DESCRIBE: i32 = 1 << 8;
const CLUSTER_ACTION: i32 = 1 << 9;
const DESCRIBE_CONFIGS: i32 = 1 << 10;
const ALTER_CONFIGS: i32 = 1 << 11;
const IDEMPOTENT_WRITE: i32 = 1 << 12;

/// Returns the authorized-operations bit field for a topic.
pub(crate) const fn topic_operations(requested: bool) -> i32 {
    let all = READ | WRITE | CREATE | DELETE | ALTER | DESCRIBE | DESCRIBE_CONFIGS | ALTER_CONFIGS;
    if requested { all } else { NOT_REQUESTED }
}

/// Returns the authorized-operations bit field for the cluster.
pub(crate) const fn cluster_operations(requested: bool) -> i32 {
    let all = CREATE
        | CLUSTER_ACTION
        | DESCRIBE_CONFIGS
        | ALTER_CONFIGS
        | IDEMPOTENT_WRITE
        | ALTER
        | DESCRIBE;
    if requested { all } else { NOT_REQUESTED }
}

/// Returns the authorized-operations bit field for a group.
pub(crate) const fn group_operations(requested: bool) -> i32 {
    if requested {
        READ | DESCRIBE | DELETE | DESCRIBE_CONFIGS | ALTER_CONFIGS
    } else {
        NOT_REQUESTED
    }
}

//! Topics and their partitions: creation, deletion, leaders and replicas.

pub(crate) mod alter_partition_reassignments;
pub(crate) mod auto_create;
pub(crate) mod create_partitions;
pub(crate) mod create_topics;
pub(crate) mod delete_records;
pub(crate) mod delete_topics;
pub(crate) mod describe_topic_partitions;
pub(crate) mod elect_leaders;
pub(crate) mod list_partition_reassignments;
mod mutation_quota;
pub(crate) mod restore;
pub(crate) mod strays;
pub(crate) mod undelete;

//! Shards of partitions, replica streams, the link to the controller.
//!
//! A produce enters at [`BrokerHandle::produce`], goes to the shard that owns the partition
//! (`shard.rs`), is appended (`partition/produce.rs`), pushed to followers (`partition/lead.rs`) and
//! flushed, and is answered when the replication machine moves the high watermark. A fetch
//! (`fetch.rs`) reads published views and files and needs no shard.
//!
//! # Invariants
//! * A partition's state belongs to one thread; what others see of it is an immutable view.
//! * Nothing here knows Kafka's wire types; errors say whether a write may still happen.
//! * Controllers are reached by gRPC only, also in the same process.

mod admission;
mod api;
mod assembly;
mod cleaner;
mod clock;
mod completion;
mod config;
mod confirm;
mod deletions;
mod disk;
pub mod driven;
mod env;
mod fetch;
mod handle;
mod lane;
mod lifecycle;
mod link_host;
mod mailbox;
mod maintenance;
mod metrics;
mod offsets;
mod partition;
mod recovery;
mod rejected;
mod replica_fetcher;
mod replica_stream;
mod retention_clock;
mod scrub_status;
mod scrubber;
mod shard;
mod stall;
mod strays;
#[cfg(test)]
mod testing;
mod used_counters;
mod view;
mod vital;
mod worker_pool;

pub use api::{
    AbortedTransaction, Acks, BrokerState, DeleteRecordsError, DescribeProducersError, FetchAnswer,
    FetchError, FetchPartition, FetchRequest, FetchedPartition, FetchedRecords, FoundOffset,
    Isolation, LeaderHint, ListOffsetsError, LogDirInfo, NotServed, OffsetQuery, ProduceEntry,
    ProduceError, Produced, Reader, ReplicaRole, ReplicaStatus,
};
pub use assembly::StartError;
pub use completion::ProduceAnswer;
pub use config::{
    BrokerConfig, CleanerSettings, CleanerSettingsOf, TopicSettings, TopicSettingsOf,
    default_threads,
};
pub use confirm::CONFIRMATION_WAIT;
pub use handle::BrokerHandle;
pub use lifecycle::Broker;
pub use metrics::{BrokerMetrics, CleanerGauges, Counter, CounterValues, MetricsSnapshot};
pub use ottla_link::{ControllerError, QuorumDescription, QuorumReplica, check_cluster};
pub use ottla_storage::{ActiveProducer, LogConfig, LogSlice, Stray};
pub use rejected::BatchTarget;
pub use scrub_status::{DamagedReplica, ScrubStatus};
pub use strays::StrayError;
pub use vital::vital;
pub use worker_pool::panics_are_caught;

//! The broker's data path: partitions, the shard threads that own them, and replica streams.
//!
//! A produce request enters at [`BrokerHandle::produce`] and goes through a mailbox to the owning
//! shard (`shard.rs`). The shard appends it (`partition/as_leader.rs`), pushes it to the followers
//! (`partition/lead.rs`), flushes it, and responds when the high watermark has passed it. A fetch
//! (`fetch.rs`) reads published views and segment files without involving the shard.
//!
//! # Invariants
//! * One thread owns a partition's state. Other threads see only immutable views.
//! * This crate does not use Kafka's wire types. Its errors state whether a write may still take
//!   effect.
//! * Sibling modules have no import cycle. `cargo xtask modules` prints the layers of the top-level
//!   ones.

mod admission;
mod api;
mod append_condition;
mod assembly;
mod bypass;
mod cleaner;
mod clock;
mod clock_monitor;
mod cluster_configs;
mod cluster_jobs;
mod completion;
mod config;
mod confirm;
mod controller_host;
mod degradations;
mod deletions;
mod disk;
mod disk_balance;
mod disk_choice;
mod disk_faults;
pub mod driven;
mod env;
mod fair_queue;
mod fetch;
mod flush_task;
mod gauges;
mod handle;
mod journal;
mod lane;
mod lifecycle;
mod log_dirs;
mod log_limits;
mod mailbox;
mod maintenance;
mod metrics;
mod moves;
mod offsets;
mod outgoing;
mod partition;
mod probes;
mod produce_future;
mod recovery;
mod rejected;
mod remote;
mod replica_errors;
mod replica_fetcher;
mod replica_stream;
mod role_log;
mod scrub_status;
mod scrubber;
mod settings;
mod shard;
mod soft_deleted;
mod statistics;
mod strays;
#[cfg(test)]
mod testing;
mod throttle;
mod used_counters;
mod view;
mod whole_log;
mod window;
mod worker_pool;

pub use api::{
    Acks, BrokerState, ClientRack, CopyError, DeleteRecordsError, DescribeProducersError, Download,
    FetchError, FetchPartition, FetchRequest, FetchResult, FetchSource, FetchedPartition,
    FetchedRecords, FoundOffset, Isolation, LeaderHint, ListOffsetsError, LogDirInfo, NotServed,
    OffsetQuery, ProduceEntry, ProduceError, Produced, Pulled, Reader, ReplicaRole, ReplicaStatus,
};
pub use append_condition::{AppendCondition, VerificationGuard};
pub use assembly::StartError;
pub use clock::{Clock, Elapsed};
pub use cluster_configs::ClusterConfigs;
pub use cluster_jobs::cluster_job_broker;
pub use config::{BrokerConfig, LogDirConfig, TuneLog, default_threads};
pub use confirm::{CONFIRMATION_WAIT, Leadership};
pub use fetch::ranges::{LeaderLog, LogWatch, RangeRead};
pub use handle::BrokerHandle;
pub use lifecycle::Broker;
pub use log_dirs::{FutureReplica, MoveError};
pub use metrics::{
    BrokerMetrics, CleanerGauges, Counter, CounterValues, MetricsSnapshot, TopicCounters,
    TopicMetrics,
};
pub use ottla_controller_client::{
    Connectors, ControllerError, MetadataCache, QuorumDescription, QuorumReplica, SilentLeader,
    Staleness, UnregisteredClient, check_cluster,
};
pub use ottla_storage::{
    AbortedTransaction, ActiveProducer, LogConfig, LogSlice, Stray, without_waiting,
};
pub use produce_future::ProduceFuture;
pub use rejected::BatchTarget;
pub use remote::{ChangeRemoteError, LedLog};
pub use scrub_status::{DamagedReplica, ScrubStatus};
pub use settings::TopicSettings;
pub use statistics::ReplicaGauges;
pub use strays::StrayError;
pub use view::{RemoteState, Verification};

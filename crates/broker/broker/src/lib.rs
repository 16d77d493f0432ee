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

mod api;
mod runtime;
mod published;
mod replication;
mod background;
mod send_queue;
mod production;
mod assembly;
mod config;
mod disk;
pub mod driven;
mod fetch;
mod handle;
mod mailbox;
mod partition;
mod shard;
#[cfg(test)]
mod testing;

pub use api::{
    Acks, BrokerState, ClientRack, CopyError, DeleteRecordsError, DescribeProducersError, Download,
    FetchError, FetchPartition, FetchRequest, FetchResult, FetchSource, FetchedPartition,
    FetchedRecords, FoundOffset, Isolation, LeaderHint, ListOffsetsError, LogDirInfo, NotServed,
    OffsetQuery, ProduceEntry, ProduceError, Produced, Pulled, Reader, ReplicaRole, ReplicaStatus,
};
pub use api::append_condition::{AppendCondition, VerificationGuard};
pub use assembly::StartError;
pub use runtime::clock::{Clock, Elapsed};
pub use config::cluster_configs::ClusterConfigs;
pub use handle::cluster_jobs::cluster_job_broker;
pub use config::{BrokerConfig, LogDirConfig, TuneLog, default_threads};
pub use handle::confirm::{CONFIRMATION_WAIT, Leadership};
pub use fetch::ranges::{LeaderLog, LogWatch, RangeRead};
pub use handle::BrokerHandle;
pub use production::Broker;
pub use handle::log_dirs::{FutureReplica, MoveError};
pub use published::metrics::{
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
pub use handle::produce_future::ProduceFuture;
pub use mailbox::rejected::BatchTarget;
pub use handle::remote::{ChangeRemoteError, LedLog};
pub use published::scrub_status::{DamagedReplica, ScrubStatus};
pub use config::settings::TopicSettings;
pub use handle::statistics::ReplicaGauges;
pub use background::strays::StrayError;
pub use published::view::{RemoteState, Verification};

//! The broker's data path: the shard threads that own the partitions, replica streams and fetches.
//!
//! A *shard* is an event loop that exclusively owns a set of partitions. In each *round* it handles
//! all messages in its mailbox, and then publishes an immutable *view* of each changed partition.
//!
//! # Where to start
//! A produce request enters at [`BrokerHandle::produce`] and goes through a mailbox to the owning
//! shard (`shard.rs`). The partition (`ottla-partition`) appends it, pushes it to the followers,
//! flushes it, and responds when the high watermark has passed it. A fetch
//! (`fetch.rs`) reads published views and segment files without involving the shard.
//!
//! # Modules
//! Each module imports only modules that are listed below it.
//!
//! | module | subject |
//! |---|---|
//! | `production`, [`driven`] | running a broker: on threads and tokio, or in the simulator |
//! | `assembly` | building the components, log recovery, startup and shutdown |
//! | `background` | health probes, disk faults, moves between disks, scrubbing and cleanup |
//! | `shard` | the event loop, the creation and removal of its partitions, and their services |
//! | `log_limits` | the limits on the producers and segments of all logs together |
//! | `fetch` | consumers' reads, from the page cache, the disks or the bucket |
//! | `handle` | [`BrokerHandle`], through which the rest of the process calls the broker |
//! | `replication` | the gRPC streams between leaders and followers, and their throttles |
//! | `disk` | a log directory's free space, journal syncs and I/O scheduling |
//! | `mailbox` | the shards' input queues |
//! | `send_queue` | the output queues and flow control of the replica streams |
//! | `published` | the registry of partition views, metrics and other state that any thread can read |
//! | `policy` | what mirrors, restores and the bucket mean for a replica |
//! | `config` | the broker's configuration, and each topic's effective settings |
//! | `api` | request, response and error types |
//! | `runtime` | the clock and thread pools |
//!
//! # Invariants
//! * One thread owns a partition's state. Other threads see only immutable views.
//! * This crate does not use Kafka's wire types. Its errors state whether a write may still take
//!   effect.
//! * Sibling modules have no import cycle. `cargo xtask modules` prints the top-level imports.

mod api;
mod assembly;
mod background;
mod config;
mod disk;
pub mod driven;
mod fetch;
mod handle;
mod log_limits;
mod mailbox;
mod policy;
mod production;
mod published;
mod replication;
mod runtime;
mod send_queue;
mod shard;
#[cfg(test)]
mod testing;

pub use api::remote::{Decoding, Found, RemoteBatches, RemoteReader, RemoteSource, TimeSearch};
pub use api::{
    BrokerState, ClientRack, DescribeProducersError, FetchError, FetchPartition, FetchRequest,
    FetchResult, FetchSource, FetchedPartition, FetchedRecords, FoundOffset, Isolation,
    ListOffsetsError, LogDirInfo, OffsetQuery, ProduceEntry, Reader,
};
pub use assembly::StartError;
pub use background::strays::StrayError;
pub use config::authorizers::{MissingAuthorizer, brokers_without_authorizer, check_authorizer};
pub use config::cluster_configs::ClusterConfigs;
pub use config::settings::TopicSettings;
pub use config::{BrokerConfig, LogDirConfig, TuneLog};
pub use fetch::quiet::QuietPartitions;
pub use fetch::ranges::{LeaderLog, LogWatch, RangeRead};
pub use handle::BrokerHandle;
pub use handle::cluster_jobs::cluster_job_broker;
pub use handle::confirm::CONFIRMATION_WAIT;
pub use handle::log_dirs::{FutureReplica, MoveError};
pub use handle::produce::{KAFKA_BROKER_SESSION, Leadership};
pub use handle::remote::{ChangeRemoteError, LedLog};
pub use handle::statistics::ReplicaGauges;
pub use ottla_controller_client::{
    Connectors, ControllerError, MetadataCache, Precondition, QuorumDescription, QuorumReplica,
    SilentLeader, Staleness, UnregisteredClient, check_cluster,
};
pub use ottla_partition::{
    Acks, AppendCondition, BatchTarget, CopyError, DeleteRecordsError, Import, LeaderHint,
    NotServed, ProduceError, Produced, Pulled, ReplicaRole, ReplicaStatus, VerificationGuard,
};
pub use ottla_storage::{
    AbortedTransaction, ActiveProducer, JournalVolumeProblem, LogConfig, LogSlice, Stray,
    without_waiting,
};
pub use policy::{RemoteState, Verification};
pub use production::Broker;
pub use published::metrics::{
    BrokerMetrics, CleanerGauges, Counter, CounterValues, MetricsSnapshot, TopicCounters,
    TopicMetrics,
};
pub use published::scrub_status::{DamagedReplica, ScrubStatus};
pub use runtime::clock::{Clock, Elapsed};

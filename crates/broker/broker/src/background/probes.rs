//! Probes the latency of this broker's disks, shards and network links. Heartbeats carry the
//! results to the controller, which compares them with those of the other brokers (guarantee
//! `slow-nodes-demoted`, docs/internals/replication.md#slow-nodes).

mod disks;
mod links;
mod load;
mod shards;

pub(crate) use {disks::watch_disk, links::watch_links, load::watch_load, shards::watch_shard};

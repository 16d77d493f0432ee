//! Tests of the runtime with groups on an in-memory cluster: rebalances, failovers and failed
//! appends.

mod client;
mod cluster;
mod failover;
mod hosting;
mod outbound;
mod steps;
mod txn_offsets;

//! Runs coordinators: state machines whose state is stored in a replicated internal topic.
//!
//! The runtime keeps one [`StateMachine`] per local replica of the topic. On a follower it replays
//! committed records, which makes the follower a warm standby. On the leader it also serves
//! [`Call`]s, batches their records, and responds once those are committed.
//!
//! [`Runtime`] is the sans-IO core: it takes [`Event`]s and returns [`Work`]. [`Service`] drives it
//! on tokio, and callers use its [`Handle`]. [`groups`] and [`transactions`] are its instances.
//! [`share`] serves share consumers, whose state the group coordinator stores.
//!
//! # Invariants
//! * A partition serves only in the leader epoch in which it was activated, and only after all
//!   records of earlier epochs were applied (guarantee `committed-offsets-survive`).
//! * A response that grants something without writing a record waits for a leadership confirmation
//!   that started after the request arrived (guarantees `epoch-fencing`, `durable-metadata`).
//! * Only committed records are applied, in log order.
//! * Every call gets exactly one response.

mod batch;
mod call;
mod checkpoint;
mod clone;
mod config;
pub mod groups;
mod handle;
mod machine;
mod partition;
mod peer_service;
mod peers;
mod replay_read;
mod runtime;
mod service;
pub mod share;
mod topic;
pub mod transactions;
mod work;

pub use batch::WriteTransaction;
pub use call::{Call, PendingResponse, Request, Served};
pub use checkpoint::{DiskJob, DiskResult};
pub use config::{RuntimeConfig, TopicSpec};
pub use handle::{Handle, Rows};
pub use machine::{Context, Entry, StateMachine};
pub use peer_service::{Serve, ServeEncoded, peer_routes};
pub use peers::PeerStreams;
pub use replay_read::{ReplayRead, ReplayResult};
pub use runtime::{ActivePartition, Runtime};
pub use service::Service;
pub use work::{Event, Ticket, Work};

#[cfg(test)]
mod tests;

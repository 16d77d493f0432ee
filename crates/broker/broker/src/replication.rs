//! The gRPC streams over which leaders push records to their followers.
//!
//! `replica_stream.rs` is the leader's end and `replica_fetcher.rs` the follower's. Both only move
//! messages between the network and the shards' mailboxes. What to send and what to append is
//! decided in `partition`, with the state machine of `ottla-replication`.

pub(crate) mod outgoing;
pub(crate) mod replica_fetcher;
pub(crate) mod replica_stream;
pub(crate) mod throttle;

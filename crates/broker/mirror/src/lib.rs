//! Copies another cluster through the client protocol, and promotes the copy
//! (docs/internals/copies.md#mirrors).
//!
//! Every broker fetches the mirrored partitions that it leads (`pull.rs`). One broker also runs
//! each mirror's control loop, in rounds (`runner.rs`). It follows the source's topics and
//! settings, commits consistent cuts, imports the groups' offsets as of the last consistent cut,
//! and carries out a promotion. A consistent cut is one end offset per partition, chosen so that
//! every transaction is whole or absent.
//!
//! Every task uses the broker's clock and a [`Host`], so the simulator runs the same code.
//!
//! # Invariants
//! * The source is only read.
//! * No setting is copied that is less durable than this cluster's default.
//! * Log start offsets and group offsets follow the source only as far as the last consistent cut,
//!   to which a forced promotion returns (guarantee `consistent-mirror`).
//!
//! Start with [`Mirrors`].

mod client;
mod comparison;
mod context;
mod cut;
mod durability;
mod enforcement;
mod gaps;
mod groups;
mod import;
mod member;
mod messages;
mod open_transactions;
mod partial_cut;
mod plain_producers;
mod promotion;
mod protocol;
mod pull;
mod reading;
mod runner;
mod service;
mod settings;
mod source;
mod source_activity;
mod survey;
mod sync;
mod table;
mod topics;
mod users;

pub use client::{DescribedConfigs, SourceClient};
pub use context::{Host, MirrorError};
pub use gaps::gap_problems;
pub use protocol::{MirrorStatus, TopicLag};
pub use service::Mirrors;
pub use source::connect_to_source;
pub use survey::{Survey, SurveyedTopic, survey};
pub use topics::OWNER_PREFIX;

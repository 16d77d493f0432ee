//! The cluster as a pure state machine: brokers, topics, elections, fencing.
//!
//! Controllers apply [`Command`]s to a [`ClusterState`]; the result is an [`Outcome`] for whoever
//! asked and a list of [`Record`]s. Brokers never see commands: they fold records into an
//! [`Image`]. Nothing here reads a clock or draws a random number: both travel in the command.
//!
//! # Invariants
//! * Equal commands in equal order give equal states, on every node (C-2).
//! * Folding the records of every command gives the image of the state that emitted them.
//! * What [`Image::violations`] and [`violations_between`] list never happens.
//!
//! Start at [`ClusterState::apply`]; the rules of who may lead are in `elections.rs`.

mod apply;
mod changed;
mod codec;
mod command;
mod elections;
mod image;
mod invariants;
mod live;
mod placement;
mod queries;
mod reassignment;
mod record;
mod refusal;
pub mod sessions;
mod settings;
#[cfg(test)]
mod tests;
mod tombstones;

pub use apply::{
    Applied, ClusterState, ImportTarget, PARTITIONS_PER_REQUEST_MAX, PRODUCER_ID_BLOCK, StraySource,
};
pub use changed::Changed;
pub use codec::{COMMAND_BYTES_MAX, CodecError, decode, encode};
pub use command::{
    AlterConfigOp, AlterPartition, Command, ConfigAlteration, CreatePartitions, CreateTopic,
    CreatedTopic, DeleteTopic, ElectLeaders, ElectionKind, LogReport, Outcome, Reassignment,
    Registration, TopicRef,
};
pub use image::{Image, TopicImage};
pub use invariants::violations_between;
pub use record::{
    BrokerRecord, ConfigResource, DirectoryEpoch, Endpoint, PartitionRecord, Record, ReportedLog,
    SecurityProtocol,
};
pub use refusal::{AlterPartitionError, CommandError};
pub use tombstones::Tombstones;

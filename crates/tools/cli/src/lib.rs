//! The client and admin commands of the `ottla` binary.
//!
//! Kafka requests go through `ottla-client`; this crate does not depend on the server.
//!
//! # Invariants
//! * Standard output carries only results. Progress, warnings and errors go to standard error.
//! * Exit codes are consistent across commands: see [`EXIT_CODES`]. Kafka's scripts, which start
//!   at [`run_script`], have Kafka's output and exit codes instead.
//! * A client's text sends no control characters to a terminal: see `terminal.rs`.
//! * Memory use is bounded regardless of the size of the input, topic or file.
//!
//! Start with [`Command`], then [`run`].

// First, because its `eprint!` and `eprintln!` replace those of `std` in all modules below.
#[macro_use]
mod terminal;

mod acl;
mod arguments;
mod backup;
mod balancer;
mod batching;
mod bench;
mod broker;
mod chaos;
mod clock;
mod cluster;
mod command_config;
mod completion;
mod config;
mod confirm;
mod consume;
mod decode;
mod denied;
mod dump_log;
mod failure;
mod filter;
mod group;
mod healthcheck;
mod items;
mod journal;
#[cfg(test)]
mod manual;
mod mirror;
mod offset_range;
mod output;
mod pattern;
mod produce;
mod profile;
mod profile_name;
mod progress;
mod quorum;
mod quota;
mod reader;
mod registry;
mod run;
mod schema;
mod scripts;
mod scrub;
mod session;
mod signals;
mod spellings;
mod stray;
mod text;
mod time;
mod topic;
mod transaction;
mod user;

pub use arguments::EXIT_CODES;
pub use backup::{BucketArguments, BucketReport, ReadBucket, Reading, RestorePoint};
pub use completion::{complete, write_completion_script};
pub use mirror::{MirrorSource, SourceReport, SourceTopic, SurveySource};
pub use quorum::{QuorumArguments, RecoverArguments};
pub use run::{Command, run};
pub use scripts::{RunStorage, StorageCommand, StorageReport, run_script};
pub use spellings::with_spelling_tip;
pub use terminal::escape_json;
pub use text::one_line;

//! The command line of a client: what an operator or a script asks of a cluster, and of its files.
//!
//! Everything that reaches the cluster goes through `ottla-client`; nothing here knows the server.
//!
//! # Invariants
//! * Standard output carries answers and nothing else; what concerns the person goes to standard
//!   error.
//! * An exit code says the same as the words: see [`EXIT_CODES`].
//! * Memory is bounded, however long the input, the topic or the file is.
//!
//! Start with [`Command`], then [`run`].

mod arguments;
mod batching;
mod bench;
mod clock;
mod cluster;
mod config;
mod consume;
mod dump_log;
mod failure;
mod group;
mod items;
#[cfg(test)]
mod manual;
mod output;
mod pattern;
mod produce;
mod run;
mod scrub;
mod session;
mod signals;
mod stray;
mod text;
mod time;
mod topic;

pub use arguments::EXIT_CODES;
pub use run::{Command, run};

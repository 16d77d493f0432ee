//! What describes one script.

use futures::future::LocalBoxFuture;

use super::{
    error::{Exception, Result},
    options::Options,
};

pub(super) struct Script {
    /// The name without `.sh`.
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    pub(super) syntax: Syntax,
    /// The table that [`Options::parse`] reads.
    pub(super) options: &'static str,
    pub(super) main: Main,
    /// Formats a failure, if Kafka's tool prints it to standard output instead of standard error.
    pub(super) failure_text: Option<fn(&Exception) -> String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    /// Only options. As in Kafka, the help goes to standard error and exits with 1.
    Options,
    /// One command and its options.
    Commands,
}

#[derive(Clone, Copy)]
pub(super) enum Main {
    Client(fn(&Options) -> LocalBoxFuture<'_, Result>),
    Storage(fn(&Options, RunStorage) -> Result),
}

/// Runs a [`StorageCommand`]. The binary supplies it, because it needs the server.
pub type RunStorage = fn(StorageCommand) -> Result<StorageReport, Box<dyn std::error::Error>>;

/// A command of `kafka-storage` for the node whose properties file is `config`.
#[derive(Debug)]
pub enum StorageCommand {
    Info {
        config: std::path::PathBuf,
    },
    Format {
        config: std::path::PathBuf,
        cluster_id: String,
        ignore_formatted: bool,
        standalone: bool,
    },
}

/// What a [`StorageCommand`] prints.
#[derive(Debug)]
pub struct StorageReport {
    pub text: String,
    /// Whether the exit code is 1.
    pub has_problems: bool,
}

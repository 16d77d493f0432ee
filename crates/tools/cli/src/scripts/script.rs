//! The definition of one of Kafka's scripts: its name, its options and its entry point.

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
    /// The script takes only options. As in Kafka, its help goes to standard error and exits with
    /// 1.
    Options,
    /// The script takes one subcommand and options, as in `kafka-storage format --config FILE`.
    Commands,
}

#[derive(Clone, Copy)]
pub(super) enum Main {
    Client(fn(&Options) -> LocalBoxFuture<'_, Result>),
    Storage(fn(&Options, RunStorage) -> Result),
}

/// A function that runs a [`StorageCommand`]. The binary supplies the function, because it needs
/// the server's crates.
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
    /// Whether the directories have problems, in which case the script exits with 1.
    pub has_problems: bool,
}

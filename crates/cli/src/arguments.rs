//! What every command has in common: how a cluster is named, how answers look, how a command ends.

use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::time::parse_duration;

/// What the exit codes of all commands mean, for the end of each help page.
pub const EXIT_CODES: &str = "\
Exit codes: 0 done, 1 failed, 2 the command line is not acceptable, 3 what was named does not exist \
or nothing matched, 4 done in part: the message says which items failed.";

/// How the cluster is reached.
#[derive(Clone, Debug, Args)]
pub(crate) struct Connection {
    /// Brokers to begin with, `HOST:PORT` separated by commas; any one that answers names the rest
    #[arg(
        long,
        short = 'b',
        env = "OTTLA_BOOTSTRAP",
        default_value = "localhost:9092",
        value_name = "BROKERS",
        global = true,
        help_heading = "Connection"
    )]
    pub(crate) bootstrap_server: String,
    /// Longest wait for one answer of the cluster, such as `10s` or `2m`
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "30s",
        value_parser = parse_duration,
        global = true,
        help_heading = "Connection"
    )]
    pub(crate) timeout: Duration,
}

/// How the cluster is reached, and how its answers look.
#[derive(Clone, Debug, Args)]
pub(crate) struct Common {
    #[command(flatten)]
    pub(crate) connection: Connection,
    /// How answers look
    #[arg(
        long,
        short = 'o',
        value_enum,
        default_value_t = Format::Table,
        global = true,
        help_heading = "Connection"
    )]
    pub(crate) output: Format,
}

/// How answers look.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Columns for people
    Table,
    /// One JSON document for scripts
    Json,
}

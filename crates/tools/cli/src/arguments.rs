//! Connection and output options shared by the client commands.

use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::{command_config::CommandConfig, time::parse_duration};

pub const EXIT_CODES: &str = "\
Exit codes: 0 success, 1 failure, 2 invalid arguments, 3 not found or no match, \
4 partial success (the failed items are listed).";

/// Options for connecting to the cluster.
#[derive(Clone, Debug, Args)]
pub(crate) struct Connection {
    /// Comma-separated `HOST:PORT` list of bootstrap brokers (default: `$OTTLA_BOOTSTRAP`, those of
    /// the profile or --command-config, or localhost:9092)
    #[arg(
        long,
        short = 'b',
        value_name = "BROKERS",
        global = true,
        help_heading = "Connection"
    )]
    pub(crate) bootstrap_server: Option<String>,
    #[command(flatten)]
    pub(crate) config: CommandConfig,
    /// Request timeout, such as `10s` or `2m`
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

/// Connection and output options.
#[derive(Clone, Debug, Args)]
pub(crate) struct Common {
    #[command(flatten)]
    pub(crate) connection: Connection,
    /// Output format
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

/// Output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable table
    Table,
    /// One JSON document for scripts
    Json,
}

//! `ottla scrub`: verifies the checksums of all log data.
//!
//! Running brokers scrub their own logs and are triggered and polled over HTTP. With `--data-dir`,
//! the command reads the files itself.

mod directory;
mod live;

use std::{path::PathBuf, time::Duration};

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};

use crate::{
    arguments::Format,
    command_config::CommandConfig,
    failure::{Failure, Outcome},
    http::HttpClient,
};

const EXAMPLES: &str = "\
Examples:
  ottla scrub --http kafka-1:8080,kafka-2:8080,kafka-3:8080
      scrub all logs of three brokers and wait for the result
  ottla scrub --status -o json
      show the scrub status of the local broker
  ottla scrub --data-dir /var/lib/ottla
      scrub the logs of a stopped broker

Brokers also scrub their logs once per `ottla.scrub.period.ms`. A damaged replica is repaired \
from a healthy one. If there is none, its undamaged records remain readable.

Exit codes: 0 no damage, 1 damage found, 2 invalid arguments, 3 no such directory, \
4 no damage found, but some logs could not be read.";

/// Arguments of `ottla scrub`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ScrubArguments {
    /// Comma-separated `HOST:PORT` list of the brokers' HTTP listeners
    #[arg(
        long,
        env = "OTTLA_HTTP",
        default_value = "localhost:8080",
        value_name = "NODES",
        value_delimiter = ','
    )]
    http: Vec<String>,
    /// Show the current status without starting a scrub
    #[arg(long)]
    status: bool,
    /// Scrub this local data directory instead of contacting brokers
    #[arg(long, value_name = "DIR", conflicts_with = "status")]
    data_dir: Option<PathBuf>,
    /// Output format
    #[arg(long, short = 'o', value_enum, default_value_t = Format::Table)]
    output: Format,
    #[command(flatten)]
    config: CommandConfig,
}

pub(crate) fn run(arguments: &ScrubArguments) -> Outcome {
    match &arguments.data_dir {
        Some(directory) => directory::scrub(directory, arguments.output),
        None => live::scrub(
            &HttpClient::new(&arguments.config, Duration::from_secs(5))?,
            &arguments.http,
            !arguments.status,
            arguments.output,
        ),
    }
}

/// Creates a progress bar, which is hidden if standard error is not a terminal.
fn bar(total_bytes: u64) -> ProgressBar {
    let bar = ProgressBar::new(total_bytes);
    match ProgressStyle::with_template("{wide_bar} {bytes}/{total_bytes} {bytes_per_sec} {eta}") {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

/// Returns the command's result, given the numbers of damaged and unreadable items.
fn verdict(damaged: usize, unread: usize, reason: &str) -> Outcome {
    use crate::failure::Exit;
    match (damaged, unread) {
        (0, 0) => Ok(()),
        (0, _) => Err(Failure::new(Exit::Partial, reason)),
        _ => Err(Failure::already_reported(Exit::Failed)),
    }
}

//! `ottla scrub`: verifies the checksums of all log data.
//!
//! Running brokers scrub their own logs. With `--data-dir`, the command reads the files itself.

mod directory;
mod live;

use std::path::PathBuf;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};

use crate::{
    arguments::Common,
    failure::{Failure, Outcome},
    session::Session,
};

const EXAMPLES: &str = "\
Examples:
  ottla scrub -b kafka-1:9092
      scrub all logs of all brokers and wait for the result
  ottla scrub --status --broker 2 -o json
      show the scrub status of one broker
  ottla scrub --data-dir /var/lib/ottla
      scrub the logs of a stopped broker

Brokers also scrub their logs once per `ottla.scrub.period.ms`. A damaged replica is repaired \
from a healthy replica. If there is no healthy replica, the undamaged records remain readable.

Exit codes: 0 no damage, 1 damage found, 2 invalid arguments, 3 no such directory, \
4 no damage found, but some logs could not be read.";

/// Arguments of `ottla scrub`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ScrubArguments {
    /// Scrub only these brokers, separated by commas
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    broker: Vec<i32>,
    /// Show the current status without starting a scrub
    #[arg(long)]
    status: bool,
    /// Scrub this local data directory instead of contacting brokers
    #[arg(long, value_name = "DIR", conflicts_with_all = ["status", "broker"])]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(arguments: &ScrubArguments) -> Outcome {
    if let Some(directory) = &arguments.data_dir {
        return directory::scrub(directory, arguments.common.output);
    }
    let session = Session::open(&arguments.common).await?;
    live::scrub(&session, &arguments.broker, !arguments.status).await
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

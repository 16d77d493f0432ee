//! `ottla-model`: explores every state within the bounds given as arguments.

use std::process::ExitCode;

use clap::{Parser, ValueEnum};

use ottla_model::{Bounds, Guard, Rules, search};
use ottla_types::FlushMode;

#[derive(Parser)]
#[command(about = "Model-check the replication of one partition within the given bounds")]
struct Arguments {
    /// Flush mode, which determines when a record counts as stored
    mode: Mode,
    /// Maximum number of records produced
    #[arg(long, default_value_t = 2)]
    records: u8,
    /// Maximum number of leader changes
    #[arg(long, default_value_t = 2)]
    leader_changes: u8,
    /// Maximum number of partition epoch bumps (elections and ISR changes)
    #[arg(long, default_value_t = 3)]
    versions: u8,
    /// Maximum number of broker crashes (0 or 1; two lost disks may lose committed records)
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(..=1))]
    crashes: u8,
    /// Maximum number of delayed messages, flushes and ISR proposals
    #[arg(long, default_value_t = 0)]
    late: u8,
    /// Maximum number of demotions of a broker that keeps running
    #[arg(long, default_value_t = 0)]
    demotions: u8,
    /// Maximum number of heartbeat streams that break before their broker is fenced
    #[arg(long, default_value_t = 0)]
    disconnects: u8,
    /// Maximum number of failed disks and of logs that cannot be opened (needs --crashes 1)
    #[arg(long, default_value_t = 0)]
    disk_faults: u8,
    /// Stop after this many states (100 million need about 8 GiB)
    #[arg(long, default_value_t = 50_000_000)]
    states_max: usize,
    /// Disable the protocol safeguard with this number, using bounds that expose the resulting bug
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=8))]
    without: Option<u8>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Mode {
    /// A record is stored after fsync
    Ack,
    /// A record is stored once it is in the page cache
    Page,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let mode = match arguments.mode {
        Mode::Ack => FlushMode::Fsync,
        Mode::Page => FlushMode::PageCache,
    };
    let without = arguments
        .without
        .and_then(|number| Guard::ALL.get(usize::from(number) - 1))
        .copied();
    let counts = [
        arguments.records,
        arguments.leader_changes,
        arguments.versions,
        arguments.crashes,
        arguments.late,
    ];
    let requested = Bounds {
        demotions: arguments.demotions,
        disconnects: arguments.disconnects,
        disk_faults: arguments.disk_faults,
        states_max: arguments.states_max,
        ..Bounds::new(mode, counts)
    };
    let bounds = without.map_or(requested, Guard::bounds);
    if let Some(guard) = without {
        println!("without {guard:?}");
    }
    println!("{bounds}");
    let report = search(Rules { bounds, without });
    println!("{report}");
    match report.counterexample {
        Some(_) => ExitCode::FAILURE,
        None => ExitCode::SUCCESS,
    }
}

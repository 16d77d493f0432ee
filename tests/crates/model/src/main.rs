//! `ottla-model`: looks at every state within the bounds given as arguments.

use std::process::ExitCode;

use clap::{Parser, ValueEnum};

use ottla_model::{Bounds, Guard, Rules, search};
use ottla_types::FlushMode;

#[derive(Parser)]
#[command(about = "Every interleaving of one partition's replication, up to stated bounds")]
struct Arguments {
    /// When an offset counts as stored.
    mode: Mode,
    /// Records that are produced.
    #[arg(long, default_value_t = 2)]
    records: u8,
    /// Leaders that are elected after the first.
    #[arg(long, default_value_t = 2)]
    leader_changes: u8,
    /// Versions of the partition's record after the first: elections, and changes of the ISR.
    #[arg(long, default_value_t = 3)]
    versions: u8,
    /// Brokers that stop, with or without loss; two losses may lose what was committed.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(..=1))]
    crashes: u8,
    /// Messages, flushes and proposals that are overtaken by what comes after them.
    #[arg(long, default_value_t = 0)]
    late: u8,
    /// Give up after so many states; a hundred million take about 8 GiB.
    #[arg(long, default_value_t = 50_000_000)]
    states_max: usize,
    /// Do without the guard of this number, within the bounds that show what it is for.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=7))]
    without: Option<u8>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Mode {
    /// After its fsync.
    Ack,
    /// Once it is in the page cache.
    Page,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let mode = match arguments.mode {
        Mode::Ack => FlushMode::Ack,
        Mode::Page => FlushMode::Page,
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
    let asked = Bounds {
        states_max: arguments.states_max,
        ..Bounds::new(mode, counts)
    };
    let bounds = without.map_or(asked, Guard::bounds);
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

//! The `ottla` binary: argument parsing, logging and exit codes. Commands are implemented in the
//! library crates.

mod arguments;
mod backup;
mod commands;
mod help;
mod loggers;
mod logging;
mod mirror;
mod panics;
mod storage;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _};

use crate::arguments::Arguments;

/// Largest allocation that glibc should serve from its heap. This covers record buffers. Larger
/// allocations benefit from `mmap`, which grows them without copying.
const KEPT_BLOCK_BYTES: usize = 4 << 20;

fn main() -> ExitCode {
    keep_freed_memory();
    ottla_cli::complete(Arguments::command);
    if let Some(code) = ottla_cli::run_script(storage::run) {
        return code;
    }
    let matches = help::with_grouped_commands(Arguments::command())
        .try_get_matches()
        .unwrap_or_else(|error| exit_with_tip(error));
    let arguments = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    commands::run(arguments, &matches)
}

fn exit_with_tip(error: clap::Error) -> ! {
    let words = std::env::args_os().skip(1);
    let words = Vec::from_iter(words.map(|word| word.to_string_lossy().into_owned()));
    ottla_cli::with_spelling_tip(error, &Arguments::command(), &words).exit()
}

/// Allocates and frees one large block to raise glibc's dynamic mmap and trim thresholds (see
/// mallopt(3)). Otherwise glibc keeps returning the 1 MiB record buffers to the kernel, which has
/// to zero their pages again on reuse.
fn keep_freed_memory() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(
        KEPT_BLOCK_BYTES,
    )));
}

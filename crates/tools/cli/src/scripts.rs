//! Kafka's everyday scripts, such as `kafka-topics.sh`, with Kafka's options, output and exit
//! codes.
//!
//! # Invariants
//! * Each option of Kafka's tool either works, or fails with an error that names the option.
//! * A destructive option does no more than in Kafka's tool.
//! * If a requested change was not made, the script exits with 1, even where Kafka's tool exits
//!   with 0.

mod acls;
mod cluster;
mod configs;
mod connection;
mod consumer;
mod error;
mod groups;
mod java;
mod offsets;
mod options;
mod producer;
mod script;
mod storage;
mod topics;

use std::{ffi::OsString, path::Path, process::ExitCode};

pub use script::{RunStorage, StorageCommand, StorageReport};

use self::{
    error::{Error, Result},
    java::say,
    options::Options,
    script::{Main, Script, Syntax},
};
use crate::{
    failure::Exit,
    run::{WORKERS, runtime},
};

/// All scripts. `deploy/dist.sh` creates a link to the `ottla` binary under each script's name.
const SCRIPTS: [&Script; 10] = [
    &topics::SCRIPT,
    &producer::SCRIPT,
    &consumer::SCRIPT,
    &groups::SCRIPT,
    &configs::SCRIPT,
    &acls::SCRIPT,
    &offsets::SCRIPT,
    &cluster::API_VERSIONS,
    &cluster::SCRIPT,
    &storage::SCRIPT,
];

/// Runs one of Kafka's scripts if the program's name or its first argument is the script's name,
/// with or without `.sh`. Returns the exit code, or `None` if the command line names no script.
#[must_use]
pub fn run_script(storage: RunStorage) -> Option<ExitCode> {
    let mut words = std::env::args_os();
    let script = words.by_ref().take(2).find_map(|word| {
        let name = Path::new(&word).file_name()?.to_str()?;
        let name = name.strip_suffix(".sh").unwrap_or(name);
        SCRIPTS.into_iter().find(|script| script.name == name)
    })?;
    let exit = match run(script, words.collect(), storage) {
        Ok(()) => return Some(ExitCode::SUCCESS),
        Err(Error::Reported(exit)) => exit,
        Err(Error::Usage(message)) => {
            eprintln!("{message}\n`{} --help` lists the options.", script.name);
            Exit::Failed
        }
        Err(Error::Failed(exception)) => {
            match script.failure_text {
                // Ignore a write error, because the exit code still reports the failure.
                Some(text) => drop(say(&text(&exception))),
                None => eprintln!("{exception}"),
            }
            Exit::Failed
        }
    };
    Some(ExitCode::from(exit.code()))
}

fn run(script: &Script, words: Vec<OsString>, storage: RunStorage) -> Result {
    let words: Vec<String> = words
        .into_iter()
        .map(OsString::into_string)
        .collect::<Result<_, _>>()
        .map_err(|word| Error::Usage(format!("{word:?} is not UTF-8 text")))?;
    let options = Options::parse(script.options, &words)?;
    if options.has("version") {
        return say(concat!("ottla ", env!("CARGO_PKG_VERSION")));
    }
    if options.has("help") || words.is_empty() {
        let help = format!("{}\n\n{}", script.about, options::help(script.options));
        if script.syntax == Syntax::Commands && !words.is_empty() {
            return say(&help);
        }
        eprintln!("{help}");
        return Err(Error::Reported(Exit::Failed));
    }
    match (script.syntax, options.words()) {
        (Syntax::Commands, [_]) | (Syntax::Options, []) => {}
        (Syntax::Commands, _) => return Err(Error::usage("Exactly one command is required.")),
        // Tutorials have lines such as `--from-beginning true`, which Kafka's tools accept.
        (Syntax::Options, words) => {
            // Print only the KEY of a KEY=VALUE word, because the value may be a password.
            let keys = words.iter().filter_map(|word| word.split('=').next());
            let keys = Vec::from_iter(keys).join(" ");
            eprintln!("Warning: ignoring what belongs to no option: {keys}");
        }
    }
    match script.main {
        Main::Storage(main) => main(&options, storage),
        Main::Client(main) => {
            let runtime = runtime(WORKERS)?;
            let result = runtime.block_on(main(&options));
            // Do not wait for the thread that reads standard input.
            runtime.shutdown_background();
            result
        }
    }
}

//! From a command to its exit code.

use std::process::ExitCode;

use clap::Subcommand;

use crate::{
    bench, cluster, config, consume, dump_log,
    failure::{Failure, Outcome},
    group, produce, scrub, stray, topic,
};

/// The commands of a client.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Topics: list, describe, create, delete, grow, move, trim
    Topic(topic::TopicArguments),
    /// Writes records, one a line, from standard input or from files
    Produce(Box<produce::ProduceArguments>),
    /// Reads records, and follows what comes
    Consume(Box<consume::ConsumeArguments>),
    /// Consumer groups: list, describe, reset offsets, delete
    Group(group::GroupArguments),
    /// Configs of topics, brokers, the cluster and groups
    Config(config::ConfigArguments),
    /// The cluster itself: brokers, quorum, disks, versions, features
    Cluster(cluster::ClusterArguments),
    /// Measures throughput and latency
    Bench(Box<bench::BenchArguments>),
    /// Shows what is in the files of a partition's log, and checks them
    DumpLog(dump_log::DumpLogArguments),
    /// Reads all logs of brokers, or of a directory, to find damage
    Scrub(scrub::ScrubArguments),
    /// List, import or purge partitions that the controllers do not know (Ottla only)
    Stray(stray::StrayArguments),
}

/// Threads of the runtime: one writes and decides, the others talk to brokers.
const WORKERS: usize = 2;

/// Carries out one command.
#[must_use]
pub fn run(command: Command) -> ExitCode {
    match carry_out(command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn carry_out(command: Command) -> Outcome {
    let command = match command {
        Command::DumpLog(arguments) => return dump_log::run(&arguments),
        Command::Scrub(arguments) => return scrub::run(&arguments),
        other => other,
    };
    let workers = match &command {
        Command::Bench(arguments) => arguments.threads(),
        _ => WORKERS,
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .enable_all()
        .build()
        .map_err(|error| Failure::from(error).about("start the runtime"))?;
    let outcome = runtime.block_on(async {
        match command {
            Command::Topic(arguments) => topic::run(arguments).await,
            Command::Produce(arguments) => produce::run(*arguments).await,
            Command::Consume(arguments) => consume::run(*arguments).await,
            Command::Group(arguments) => group::run(arguments).await,
            Command::Config(arguments) => config::run(arguments).await,
            Command::Cluster(arguments) => cluster::run(arguments).await,
            Command::Stray(arguments) => stray::run(arguments).await,
            Command::Bench(arguments) => bench::run(*arguments).await,
            Command::DumpLog(arguments) => dump_log::run(&arguments),
            Command::Scrub(arguments) => scrub::run(&arguments),
        }
    });
    // A thread may still wait for standard input: nobody waits for it.
    runtime.shutdown_background();
    outcome
}

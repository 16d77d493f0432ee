//! The list of client commands and their dispatch.

use std::process::ExitCode;

use clap::Subcommand;

use crate::{
    acl,
    backup::{self, ReadBucket},
    bench, broker, chaos, cluster, config, consume, dump_log,
    failure::{Failure, Outcome},
    group, healthcheck,
    mirror::{self, SurveySource},
    produce, profile, quorum, quota, schema, scrub, stray, topic, transaction, user,
};

/// The client commands of `ottla`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create, inspect, alter, reassign and delete topics
    Topic(topic::TopicArguments),
    /// Produce records from standard input or files
    Produce(Box<produce::ProduceArguments>),
    /// Consume records from topics
    Consume(Box<consume::ConsumeArguments>),
    /// Inspect and delete consumer groups, and reset their offsets
    Group(group::GroupArguments),
    /// List, inspect and abort transactions
    Transaction(transaction::TransactionArguments),
    /// Show and change topic, broker and group configs
    Config(config::ConfigArguments),
    /// Check the cluster's health, inspect brokers and events, balance and upgrade
    Cluster(cluster::ClusterArguments),
    /// Decommission a broker, or put it into maintenance (Ottla only)
    Broker(broker::BrokerArguments),
    /// Describe the controller quorum, add and remove voters, or recover a lost quorum
    Quorum(quorum::QuorumArguments),
    /// List and verify backups, or restore a topic from one (Ottla only)
    Backup(backup::BackupArguments),
    /// Copy another cluster continuously, and switch over to the copy (Ottla only)
    Mirror(mirror::MirrorArguments),
    /// List, register, check and delete schemas in the schema registry
    Schema(schema::SchemaArguments),
    /// Manage SCRAM users
    User(user::UserArguments),
    /// List, add, delete and test ACLs
    Acl(acl::AclArguments),
    /// Manage client quotas
    Quota(quota::QuotaArguments),
    /// Save the brokers and security settings of clusters under names
    Profile(profile::ProfileArguments),
    /// Check a node's health endpoint (exit code 0 on HTTP 200)
    Healthcheck(healthcheck::HealthcheckArguments),
    /// Measure throughput and latency
    Bench(Box<bench::BenchArguments>),
    /// Test a cluster or your application against broker failures
    Chaos(Box<chaos::ChaosArguments>),
    /// Print and verify log segments, indexes and snapshots
    DumpLog(dump_log::DumpLogArguments),
    /// Check the logs of running brokers or of a data directory for corruption
    Scrub(scrub::ScrubArguments),
    /// List, import or purge logs and truncated records that a broker has set aside (Ottla only)
    Stray(stray::StrayArguments),
}

/// Number of tokio worker threads for broker connections. The command itself runs on the main
/// thread.
pub(crate) const WORKERS: usize = 2;

/// Runs `command`, which was built from `matches`.
pub fn run(
    command: Command,
    matches: &clap::ArgMatches,
    read_bucket: ReadBucket,
    survey: SurveySource,
) -> ExitCode {
    match execute(command, read_bucket, survey) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => crate::denied::explain(failure, matches).report(),
    }
}

fn execute(command: Command, read_bucket: ReadBucket, survey: SurveySource) -> Outcome {
    let command = match command {
        Command::DumpLog(arguments) => return dump_log::run(&arguments),
        Command::Healthcheck(arguments) => return healthcheck::run(&arguments),
        other => other,
    };
    let workers = match &command {
        Command::Bench(arguments) => arguments.threads(),
        _ => WORKERS,
    };
    let runtime = runtime(workers)?;
    let outcome = runtime.block_on(async {
        match command {
            Command::Topic(arguments) => topic::run(arguments).await,
            Command::Produce(arguments) => produce::run(*arguments).await,
            Command::Consume(arguments) => consume::run(*arguments).await,
            Command::Group(arguments) => group::run(arguments).await,
            Command::Transaction(arguments) => transaction::run(arguments).await,
            Command::Config(arguments) => config::run(arguments).await,
            Command::Cluster(arguments) => cluster::run(arguments).await,
            Command::Broker(arguments) => broker::run(arguments).await,
            Command::Quorum(arguments) => quorum::run(arguments).await,
            Command::Backup(arguments) => backup::run(arguments, read_bucket).await,
            Command::Mirror(arguments) => mirror::run(arguments, survey).await,
            Command::Schema(arguments) => schema::run(arguments).await,
            Command::User(arguments) => user::run(arguments).await,
            Command::Acl(arguments) => acl::run(arguments).await,
            Command::Quota(arguments) => quota::run(arguments).await,
            Command::Healthcheck(arguments) => healthcheck::run(&arguments),
            Command::Profile(arguments) => profile::run(&arguments),
            Command::Stray(arguments) => stray::run(arguments).await,
            Command::Bench(arguments) => bench::run(*arguments).await,
            Command::Chaos(arguments) => chaos::run(*arguments).await,
            Command::DumpLog(arguments) => dump_log::run(&arguments),
            Command::Scrub(arguments) => scrub::run(&arguments).await,
        }
    });
    // Do not wait for background work, which may be blocked reading standard input.
    runtime.shutdown_background();
    outcome
}

pub(crate) fn runtime(workers: usize) -> Outcome<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .enable_all()
        .build()
        .map_err(|error| Failure::from(error).context("start the runtime"))
}

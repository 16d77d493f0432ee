//! `ottla cluster`: brokers, quorum, disks, versions and features.

mod balance;
mod brokers;
mod clients;
mod debug_check;
mod events;
mod features;
mod health;
mod move_replica;
mod upgrade;

use clap::{Args, Subcommand};

pub(crate) use self::debug_check::check_replicas;
use crate::{
    arguments::{Common, EXIT_CODES, Format},
    failure::Outcome,
    output::{print, print_json},
    quorum,
    session::Session,
};

const EXAMPLES: &str = "\
Examples:
  ottla cluster health
  ottla cluster describe
  ottla cluster describe-quorum -o json
  ottla cluster events --since 10m
  ottla cluster balance --dry-run
  ottla cluster log-dirs --broker 1
  ottla cluster api-versions --broker 2
  ottla cluster features
  ottla cluster upgrade --dry-run
  ottla cluster debug-check --topic orders
  ottla cluster id";

/// Arguments of `ottla cluster`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct ClusterArguments {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Check the quorum, the nodes and the partitions (exit code 0 only if healthy)
    Health(health::HealthArguments),
    /// Show the cluster id, the live and dead brokers, and the controller id
    #[command(after_help = "Examples:\n  ottla cluster describe -b kafka-1:9092")]
    Describe,
    /// Show the controller quorum (the same as `ottla quorum describe`)
    #[command(after_help = "Examples:\n  ottla cluster describe-quorum")]
    DescribeQuorum,
    /// Show the history of failures, elections, rebalances and administrative changes
    Events(events::EventsArguments),
    /// List the connected clients, their software and their risky settings (Ottla only)
    #[command(after_help = "Examples:\n  ottla cluster clients")]
    Clients,
    /// Show, start or pause the replica moves that repair and balance the cluster (Ottla only)
    Balance(balance::BalanceArguments),
    /// Show log directories and their disk usage
    LogDirs(brokers::LogDirsArguments),
    /// Move replicas between the log directories of a broker
    MoveReplica(move_replica::MoveArguments),
    /// Show the API versions that each broker supports
    ApiVersions(brokers::ApiVersionsArguments),
    /// Show or change finalized feature levels
    Features(features::FeaturesArguments),
    /// Finalize an upgrade, after which no node can be rolled back
    Upgrade(upgrade::UpgradeArguments),
    /// Unregister a permanently removed broker
    UnregisterBroker(brokers::UnregisterArguments),
    /// Check that replicas are consistent and contain all committed records
    DebugCheck(debug_check::DebugCheckArguments),
    /// Print the cluster id
    #[command(after_help = "Examples:\n  ottla cluster id")]
    Id,
}

pub(crate) async fn run(arguments: ClusterArguments) -> Outcome {
    let session = match arguments.command {
        // `health` does not connect first: it reports an unreachable cluster as unhealthy, and with
        // `--wait` it keeps retrying.
        ClusterCommand::Health(_) => {
            Session::unconnected(&arguments.common.connection, arguments.common.output)?
        }
        _ => Session::open(&arguments.common).await?,
    };
    match arguments.command {
        ClusterCommand::Health(arguments) => health::run(&session, &arguments).await,
        ClusterCommand::Describe => brokers::describe(&session).await,
        ClusterCommand::DescribeQuorum => quorum::describe(&session).await,
        ClusterCommand::Events(arguments) => events::run(&session, arguments).await,
        ClusterCommand::Clients => clients::run(&session).await,
        ClusterCommand::Balance(arguments) => balance::run(&session, arguments).await,
        ClusterCommand::LogDirs(arguments) => brokers::log_dirs(&session, &arguments).await,
        ClusterCommand::MoveReplica(arguments) => move_replica::run(&session, &arguments).await,
        ClusterCommand::ApiVersions(arguments) => brokers::api_versions(&session, &arguments).await,
        ClusterCommand::Features(arguments) => features::run(&session, arguments).await,
        ClusterCommand::Upgrade(arguments) => upgrade::run(&session, &arguments).await,
        ClusterCommand::UnregisterBroker(arguments) => {
            brokers::unregister(&session, &arguments).await
        }
        ClusterCommand::DebugCheck(arguments) => debug_check::run(&session, &arguments).await,
        ClusterCommand::Id => {
            let id = session.admin.describe_cluster().await?.cluster_id;
            match session.format {
                Format::Json => print_json(&id),
                Format::Table => print(&format!("{id}\n")),
            }
        }
    }
}

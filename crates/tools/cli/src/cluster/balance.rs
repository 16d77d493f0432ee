//! `cluster balance`: shows, starts, pauses and resumes the balancer.

use clap::{Args, Subcommand};
use ottla_client::{
    AlterConfig, BalancerScope, BalancerStatus, BrokerCondition, ConfigChange, ConfigResource,
};

use crate::{
    balancer::{follow, show},
    failure::{Failure, Outcome},
    output::Report,
    session::Session,
};

const EXAMPLES: &str = "\
Examples:
  ottla cluster balance --dry-run
  ottla cluster balance --wait
  ottla cluster balance pause
  ottla cluster balance adopt orders

The balancer runs automatically, but it starts load balancing only after the brokers have been stable for \
ottla.balancer.delay.ms. `ottla cluster balance` skips that delay and starts now. It also resets the limit \
on how often a partition may be moved per day. With --dry-run, it changes nothing.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct BalanceArguments {
    #[command(subcommand)]
    command: Option<BalanceCommand>,
    /// Only show the brokers' load, and the running, planned and blocked moves
    #[arg(long)]
    dry_run: bool,
    /// Wait until nothing is left to move
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
}

#[derive(Debug, Subcommand)]
enum BalanceCommand {
    /// Start no more moves for repair and load balancing; decommissions go on
    #[command(after_help = EXAMPLES)]
    Pause,
    /// Resume the balancer after `pause`
    #[command(after_help = EXAMPLES)]
    Resume,
    /// Let the balancer move partitions that were assigned by hand or before an upgrade
    #[command(after_help = EXAMPLES)]
    Adopt {
        /// Names of the topics
        #[arg(value_name = "TOPIC", required_unless_present = "all")]
        topics: Vec<String>,
        /// Adopt all topics
        #[arg(long, conflicts_with = "topics")]
        all: bool,
    },
}

pub(crate) async fn run(session: &Session, arguments: BalanceArguments) -> Outcome {
    let admin = &session.admin;
    let scope = BalancerScope::Cluster;
    let adoption;
    let (done, result) = match arguments.command {
        Some(_) if arguments.dry_run || arguments.wait => {
            let reason = "--dry-run and --wait do not apply to pause, resume and adopt";
            return Err(Failure::usage(reason));
        }
        Some(BalanceCommand::Pause) => ("is paused", enable(session, false).await),
        Some(BalanceCommand::Resume) => ("is running", enable(session, true).await),
        Some(BalanceCommand::Adopt { topics, .. }) => {
            let adopted = admin.adopt_topics(&topics).await;
            adoption = if topics.is_empty() {
                "has adopted all topics".to_owned()
            } else {
                format!("has adopted {}", topics.join(", "))
            };
            (adoption.as_str(), adopted.map_err(Into::into))
        }
        None => {
            let status = admin.describe_balancer(scope).await?;
            if arguments.dry_run {
                return show(session, &status);
            } else if status.paused {
                let paused = Failure::failed("the balancer is paused");
                return Err(paused.hint("`ottla cluster balance resume` continues"));
            }
            if arguments.wait {
                check_no_maintenance(&status)?;
            }
            admin.start_balancer().await?;
            return show(session, &follow(session, scope, arguments.wait).await?);
        }
    };
    let mut report = Report::new(session.format);
    report.add("the balancer", done, result);
    report.end()
}

/// Fails if planned moves are held up by a broker in maintenance. `--wait` would otherwise wait in
/// vain, because only an operator can end the maintenance.
fn check_no_maintenance(status: &BalancerStatus) -> Outcome {
    let in_maintenance = status.brokers.iter().find(|broker| {
        BrokerCondition::Maintenance.is_in(&broker.conditions)
            && !BrokerCondition::Decommissioning.is_in(&broker.conditions)
    });
    match in_maintenance
        .map(|broker| broker.id)
        .filter(|_| status.planned > 0)
    {
        Some(id) => Err(Failure::failed(format!(
            "load balancing waits while broker {id} is in maintenance"
        ))
        .hint(format!("`ottla broker maintenance {id} off` ends it"))),
        None => Ok(()),
    }
}

async fn enable(session: &Session, is_enabled: bool) -> Outcome {
    // Check first that the cluster has a balancer. Apache Kafka would accept the unknown config
    // key.
    session
        .admin
        .describe_balancer(BalancerScope::Cluster)
        .await?;
    let change = ConfigChange::Set(is_enabled.to_string());
    let changes = AlterConfig::from([("ottla.balancer.enable".to_owned(), change)]);
    Ok(session
        .admin
        .alter_configs(&ConfigResource::BrokerDefaults, &changes, false)
        .await?)
}

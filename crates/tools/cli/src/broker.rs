//! `ottla broker`: decommission and maintenance.

use clap::{Args, Subcommand, ValueEnum};
use ottla_client::{BalancerScope, BalancerStatus, BrokerCondition, BrokerId};

use crate::{
    arguments::{Common, EXIT_CODES},
    balancer::follow,
    confirm::Confirm,
    failure::{Failure, Outcome},
    items::parse_broker,
    output::Report,
    session::Session,
    text::counted,
};

const EXAMPLES: &str = "\
Examples:
  ottla broker decommission 4 --wait
  ottla broker decommission 4 --cancel
  ottla broker maintenance 2 on

`ottla cluster describe` lists the brokers and their state.";

const MAINTENANCE_EXAMPLES: &str = "\
Examples:
  ottla broker maintenance 2 on
  ottla broker maintenance 2 off";

/// Arguments of `ottla broker`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct BrokerArguments {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: BrokerCommand,
}

#[derive(Debug, Subcommand)]
enum BrokerCommand {
    /// Move all replicas off a broker, and remove it from the cluster once it has stopped
    #[command(after_help = EXAMPLES)]
    Decommission(DecommissionArguments),
    /// Move leadership off a broker, and do not re-replicate its partitions while it is down
    #[command(after_help = MAINTENANCE_EXAMPLES)]
    Maintenance {
        /// Id of the broker
        #[arg(value_name = "ID", value_parser = parse_broker)]
        broker: BrokerId,
        /// Whether maintenance begins or ends
        #[arg(value_enum)]
        mode: Mode,
    },
}

#[derive(Debug, Args)]
struct DecommissionArguments {
    /// Id of the broker, which may be running or dead
    #[arg(value_name = "ID", value_parser = parse_broker)]
    broker: BrokerId,
    /// Wait until the broker has no replicas and can be stopped
    #[arg(long)]
    wait: bool,
    /// Cancel the decommission and its replica moves, and keep the broker in the cluster
    #[arg(long, conflicts_with = "wait")]
    cancel: bool,
    /// Lower a topic's replication factor if it exceeds the number of remaining brokers
    #[arg(long, conflicts_with = "cancel")]
    force: bool,
    #[command(flatten)]
    confirm: Confirm,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Mode {
    On,
    Off,
}

pub(crate) async fn run(arguments: BrokerArguments) -> Outcome {
    let session = Session::open(&arguments.common).await?;
    let (broker, result) = match arguments.command {
        BrokerCommand::Decommission(options) => {
            (options.broker, decommission(&session, &options).await)
        }
        BrokerCommand::Maintenance { broker, mode } => {
            (broker, maintenance(&session, broker, mode).await)
        }
    };
    let mut report = Report::new(session.format);
    let done = result.clone().unwrap_or_default();
    report.add(format!("broker {broker}"), done, result.map(drop));
    report.end()
}

async fn decommission(session: &Session, arguments: &DecommissionArguments) -> Outcome<String> {
    let broker = arguments.broker;
    if arguments.cancel {
        session.admin.set_decommissioning(broker, false).await?;
        return Ok("stays in the cluster".to_owned());
    }
    let action = format!("move all replicas off broker {broker} and remove it from the cluster");
    if arguments.force {
        arguments
            .confirm
            .ask(&format!("{action}, lowering replication factors as needed"))?;
        let (topics, factor) = session.admin.force_decommission(broker).await?;
        for topic in topics {
            let topic = crate::text::one_line(&topic);
            eprintln!("ottla: warning: the replication factor of {topic} is lowered to {factor}");
        }
    } else {
        arguments.confirm.ask(&action)?;
        session.admin.set_decommissioning(broker, true).await?;
    }
    let status = follow(session, BalancerScope::Broker(broker), arguments.wait).await?;
    let Some(row) = status.brokers.iter().find(|row| row.id == broker.get()) else {
        return Ok("is decommissioned".to_owned());
    };
    let is = |condition: BrokerCondition| condition.is_in(&row.conditions);
    warn_of_last_in_rack(&status, broker);
    if is(BrokerCondition::HasDeletedTopics) {
        eprintln!(
            "ottla: warning: the logs of deleted topics are not moved, so undelete what you need first"
        );
    }
    let state = match (
        is(BrokerCondition::Decommissioning),
        is(BrokerCondition::Drained),
    ) {
        (false, _) => return Err(Failure::failed("the decommission was cancelled")),
        (true, false) if arguments.wait => return Err(Failure::failed("it still has replicas")),
        (true, false) => format!(
            "is being drained: {} left",
            counted(row.replicas, "replica")
        ),
        (true, true) if is(BrokerCondition::Down) => "is drained".to_owned(),
        (true, true) => "is drained and can be stopped".to_owned(),
    };
    Ok(if is(BrokerCondition::Voter) {
        format!("{state}; it stays registered until `ottla quorum remove {broker}`")
    } else {
        state
    })
}

fn warn_of_last_in_rack(status: &BalancerStatus, broker: BrokerId) {
    let own = status.brokers.iter().find(|row| row.id == broker.get());
    let Some(rack) = own.and_then(|row| row.rack.as_ref()) else {
        return;
    };
    let mut same_rack = status
        .brokers
        .iter()
        .filter(|row| row.rack.as_ref() == Some(rack));
    let leaving = [BrokerCondition::Decommissioning, BrokerCondition::Lost];
    let is_leaving = |conditions| leaving.iter().any(|condition| condition.is_in(conditions));
    if same_rack.all(|row| is_leaving(&row.conditions)) {
        let rack = crate::text::one_line(rack);
        eprintln!(
            "ottla: warning: no broker stays in rack {rack}, so replicas may have to share a rack"
        );
    }
}

async fn maintenance(session: &Session, broker: BrokerId, mode: Mode) -> Outcome<String> {
    session
        .admin
        .set_maintenance(broker, mode == Mode::On)
        .await?;
    if mode == Mode::Off {
        return Ok("is not in maintenance".to_owned());
    }
    follow(session, BalancerScope::Broker(broker), false).await?;
    Ok("is in maintenance".to_owned())
}

//! `ottla quorum`: describes, changes and recovers the controller quorum.

mod describe;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use ottla_client::{BrokerId, VoterEndpoint};
use ottla_config::{Voter, parse_voters};

pub(crate) use self::describe::describe;
use crate::{
    arguments::{Common, EXIT_CODES},
    failure::{Failure, Outcome},
    items::parse_broker,
    output::Report,
    session::Session,
};

const EXAMPLES: &str = "\
Examples:
  ottla quorum describe
  ottla quorum add 4@kafka-4:9093
  ottla quorum remove 3
  ottla quorum recover --config server.properties";

/// Arguments of `ottla quorum`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct QuorumArguments {
    #[command(subcommand)]
    command: QuorumCommand,
}

#[derive(Debug, Subcommand)]
enum QuorumCommand {
    /// Show the leader, voters and observers, and their replication lag
    #[command(after_help = "Examples:\n  ottla quorum describe -o json")]
    Describe(Common),
    /// Make a running controller a voter, once it has caught up
    #[command(
        after_help = "Examples:\n  ottla quorum add 4@kafka-4:9093\n\nStart the controller first, \
        with the current voters and itself in controller.quorum.voters. It stays a voter until \
        `ottla quorum remove`, even if controller.quorum.voters on the other nodes does not list it."
    )]
    Add {
        /// The controller's node id and listener
        #[arg(value_name = "ID@HOST:PORT", value_parser = parse_voter)]
        voter: Voter,
        #[command(flatten)]
        common: Common,
    },
    /// Remove a voter; refused if the remaining voters would have no working majority
    #[command(
        after_help = "Examples:\n  ottla quorum remove 3\n\nKeep the controller running until the \
        command returns. The controller does not vote again until `ottla quorum add`, even if \
        controller.quorum.voters still lists it."
    )]
    Remove {
        /// The voter's node id
        #[arg(value_name = "ID", value_parser = parse_broker)]
        id: BrokerId,
        #[command(flatten)]
        common: Common,
    },
    /// Make a stopped controller the only voter, after a majority of the voters was permanently
    /// lost (Ottla only)
    #[command(
        after_help = "Examples:\n  ottla quorum recover --config server.properties\n  ottla quorum \
        recover --config server.properties --execute\n\nRun it without --execute on each surviving \
        controller. Then use --execute on only one: the controller whose log has the highest last term \
        or, if the terms are equal, the highest last index. The command reads the configuration as \
        `ottla server` does."
    )]
    Recover(RecoverArguments),
}

/// Arguments of `ottla quorum recover`, which the binary runs itself, because recovery needs the
/// server's crates.
#[derive(Debug, Args)]
pub struct RecoverArguments {
    /// The controller's properties file
    #[arg(long, short, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Set a config key, overriding the file and the environment (repeatable)
    #[arg(long = "override", value_name = "KEY=VALUE")]
    pub overrides: Vec<String>,
    /// Perform the recovery; without this option, only show the state of the controller's log
    #[arg(long)]
    pub execute: bool,
    /// Recover even if the quorum works or another controller has a longer log
    #[arg(long)]
    pub force: bool,
}

impl QuorumArguments {
    /// Returns the arguments of `recover`, if that is the command.
    pub fn recovery(&self) -> Option<&RecoverArguments> {
        match &self.command {
            QuorumCommand::Recover(arguments) => Some(arguments),
            _ => None,
        }
    }
}

fn parse_voter(text: &str) -> Result<Voter, String> {
    match parse_voters(text).as_deref() {
        Ok([voter]) => Ok(voter.clone()),
        Ok(_) | Err(_) => Err("expected one ID@HOST:PORT, such as 4@kafka-4:9093".to_owned()),
    }
}

pub(crate) async fn run(arguments: QuorumArguments) -> Outcome {
    match arguments.command {
        QuorumCommand::Describe(common) => describe(&Session::open(&common).await?).await,
        QuorumCommand::Add { voter, common } => add(&Session::open(&common).await?, voter).await,
        QuorumCommand::Remove { id, common } => remove(&Session::open(&common).await?, id).await,
        QuorumCommand::Recover(_) => Err(Failure::usage("this program cannot recover a quorum")),
    }
}

async fn add(session: &Session, Voter { id, host, port }: Voter) -> Outcome {
    let quorum = session.admin.describe_quorum().await?;
    let known = quorum.endpoints.values().flatten().next();
    let known = known.ok_or_else(|| Failure::failed("the quorum reports no listener name"))?;
    let endpoint = VoterEndpoint {
        listener: known.listener.clone(),
        host,
        port,
    };
    let observer = quorum.observers.iter().find(|replica| replica.id == id);
    // Kafka requires the new voter's directory id. If the node is also a broker and not yet in the
    // quorum, Ottla lists it as an observer with the broker's directory id, and accepts that id.
    let directory_id = observer.and_then(|replica| replica.directory_id);
    // Give the broker a shorter timeout than the client's, so that its error message arrives in
    // time.
    let timeout = session.timeout.mul_f64(0.9);
    let added = session
        .admin
        .add_voter(id, directory_id, &endpoint, timeout);
    let mut report = Report::new(session.format);
    report.add(format!("voter {id}"), "added", added.await);
    report.end()
}

async fn remove(session: &Session, id: BrokerId) -> Outcome {
    let quorum = session.admin.describe_quorum().await?;
    let voter = quorum.voters.iter().find(|replica| replica.id == id);
    let directory_id = voter.and_then(|replica| replica.directory_id);
    let removed = session.admin.remove_voter(id, directory_id).await;
    let mut report = Report::new(session.format);
    report.add(format!("voter {id}"), "removed", removed);
    report.end()
}

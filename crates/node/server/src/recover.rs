//! `ottla quorum recover`: shows what a stopped controller holds, and makes it the only voter.

use std::{io::Write as _, path::PathBuf, sync::Arc};

use ottla_config::{QuorumConfig, ServerConfig};
use ottla_controller::Survivor;
use ottla_types::{BrokerId, Level};

use crate::{
    exit::ExitReason,
    members::{Members, store_directory},
    peers::Peers,
    preflight::Preflight,
    run::{load, read_sources},
    security::NodeSecurity,
    wiring,
};

const TOPICS_SHOWN_MAX: usize = 20;

const NEXT_STEPS: &str = "\
Start this node. Move __cluster_metadata away on the other controllers, and start them and all brokers.
Add any controller that this node's controller.quorum.voters does not list with `ottla quorum add`.
Each partition gets a leader once all brokers with a replica have started, even on empty disks. If
one will not return, or if all in-sync replicas were lost, start the others and then run
`ottla topic elect-leaders --all --unclean`.";

/// Inspects the controller that `file` and `overrides` configure, and recovers the quorum from it
/// if `execute` is set. `force` overrules the objections. Prints to standard output.
///
/// # Errors
/// The node is running or has no metadata, there are objections, or the disk fails.
pub fn recover_quorum(
    file: Option<PathBuf>,
    overrides: Vec<String>,
    execute: bool,
    force: bool,
) -> Result<(), ExitReason> {
    let config = load(&read_sources(file, overrides)?)?;
    let id = config.node_id;
    if !config.roles.controller {
        return Err(ExitReason::Config(format!("node {id} is not a controller")));
    }
    Preflight::check(&config)?;
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().map_err(failed)?;
    let survivor = runtime.block_on(inspect(Arc::unwrap_or_clone(config)));
    runtime.shutdown_background();
    let survivor = survivor?;
    say(&summary(&survivor));
    if survivor.is_only_voter() && !force {
        say(&format!("Node {id} is already the only voter: start it."));
    } else if !survivor.objections.is_empty() && !force {
        return Err(failed(format!(
            "nothing was changed, and --force would be needed:\n  {}",
            survivor.objections.join("\n  ")
        )));
    } else if execute {
        let retention = retention_notice(&survivor);
        let copy = survivor.recover().map_err(failed)?;
        say(&format!(
            "Node {id} is now the only voter. Its former store is in {}.\n{NEXT_STEPS}\n{retention}",
            copy.display()
        ));
    } else {
        say(&format!(
            "Dry run. With --execute, node {id} becomes the only voter: changes after its last \
             entry are lost, and the other voters' stores can never start again."
        ));
    }
    Ok(())
}

async fn inspect(mut config: ServerConfig) -> Result<Survivor, ExitReason> {
    let security = Arc::new(NodeSecurity::load(&config).await?);
    let connector = Peers::new(&config, security)?.connectors.controller;
    if config.quorum.voters().is_empty()
        && let Some(members) = Members::read(&store_directory(&config))
    {
        config.quorum = QuorumConfig::Voters(members.voters);
    }
    let mut controller = wiring::controller_config(&config);
    controller.connector = connector;
    Survivor::inspect(controller).await.map_err(failed)
}

fn summary(survivor: &Survivor) -> String {
    let image = survivor.image();
    let ids = |ids: Vec<BrokerId>| Vec::from_iter(ids.iter().map(BrokerId::to_string)).join(",");
    let mut topics: Vec<&str> = image.topic_ids.keys().map(String::as_str).collect();
    if topics.len() > TOPICS_SHOWN_MAX {
        topics.splice(TOPICS_SHOWN_MAX.., ["..."]);
    }
    let (term, index) = survivor.last_entry();
    let rows = [
        ("cluster id", image.cluster_id.clone().unwrap_or_default()),
        ("voters", ids(survivor.voters())),
        ("last entry", format!("term {term}, index {index}")),
        ("committed index", survivor.committed_index().to_string()),
        ("recoveries", image.quorum.recoveries.len().to_string()),
        ("brokers", ids(image.brokers.keys().copied().collect())),
        (
            "topics",
            format!("{} [{}]", image.topics.len(), topics.join(", ")),
        ),
        ("partitions", image.partitions().count().to_string()),
        ("ACLs", image.acls.iter().count().to_string()),
        ("users", image.scram.users.len().to_string()),
    ];
    let rows = rows
        .iter()
        .map(|(name, value)| format!("{name:<17}{value}\n"));
    let others = survivor.others.iter();
    let others = others.map(|(id, state)| format!("controller {id:<6}{state}\n"));
    rows.chain(others).collect()
}

/// Says whether the survivor's configs, which may be outdated, will delete records.
pub(crate) fn retention_notice(survivor: &Survivor) -> &'static str {
    if survivor.image().level() >= Level::V5 {
        "Retention and compaction are on hold. Check the topics' configs, and then run\n\
         `ottla config set brokers ottla.restore.retention.hold=false`."
    } else {
        "Below ottla.version 5, retention and compaction apply at once. If the topics' configs may be\n\
         outdated, start the brokers with a large log.retention.check.interval.ms and log.cleaner.threads=0."
    }
}

/// Prints a line. A closed output must not interrupt the recovery.
pub(crate) fn say(text: &str) {
    let _ = writeln!(std::io::stdout(), "{text}");
}

pub(crate) fn failed(error: impl ToString) -> ExitReason {
    ExitReason::Start(error.to_string())
}

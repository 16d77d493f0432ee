//! Starts or finds the cluster of a run.

use std::path::Path;

use super::plan::{Nodes, Plan, Registry};
use crate::{
    cluster::{Cluster, Compose, ComposeService, Node, Processes, Setup},
    error::Result,
    instances::Program,
    security::Credentials,
    workload,
};

/// Broker configs for tests of an application. With few internal partitions the nodes restart and
/// recover sooner, and leave more CPU time to the application.
const APPLICATION_OVERRIDES: [(&str, &str); 2] = [
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
];

/// A cluster, and how the application reaches it.
pub(super) struct Site {
    pub cluster: Box<dyn Cluster>,
    /// The nodes, with the listeners that the proxy connects to.
    pub upstream: Vec<Node>,
    pub credentials: Credentials,
    pub registry_urls: Option<String>,
    pub service: Option<ComposeService>,
}

pub(super) async fn open(plan: &Plan, progress: fn(&str), directory: &Path) -> Result<Site> {
    let credentials = Credentials::new(plan.protocol);
    let mut upstream = None;
    let mut service = None;
    let mut registry_urls = match &plan.registry {
        Some(Registry::At(urls)) => Some(urls.clone()),
        Some(Registry::Own) | None => None,
    };
    let cluster: Box<dyn Cluster> = match &plan.nodes {
        Nodes::Compose { file, project } => {
            let compose = Compose::attach(file, project.as_deref(), progress).await?;
            if let Some(Program::Service(name)) =
                plan.command.as_ref().map(|command| &command.program)
            {
                match compose.service(name).await {
                    Ok(found) => service = Some(found),
                    Err(error) => return compose.close().await.and(Err(error)),
                }
            }
            Box::new(compose)
        }
        Nodes::Processes {
            binary,
            overrides,
            log_dirs,
        } => {
            let has_sasl = plan.protocol.uses_sasl();
            let own = if plan.is_built_in() {
                workload::OVERRIDES
            } else {
                APPLICATION_OVERRIDES
            };
            let own = own.map(|(key, value)| (key.to_owned(), value.to_owned()));
            let sasl = credentials.overrides().into_iter().filter(|_| has_sasl);
            let setup = Setup {
                overrides: sasl.chain(own).chain(overrides.clone()).collect(),
                log_dirs: *log_dirs,
                has_sasl,
                has_registry: matches!(plan.registry, Some(Registry::Own)),
            };
            let processes = Processes::start(binary, directory, 3, &setup).await?;
            progress(&format!("the console is at {}", processes.console_url()));
            upstream = has_sasl.then(|| processes.sasl_nodes());
            registry_urls = registry_urls.or(setup.has_registry.then(|| processes.registry_urls()));
            Box::new(processes)
        }
        Nodes::Rig(rig) => Box::new(rig.clone()),
    };
    Ok(Site {
        upstream: upstream.unwrap_or_else(|| cluster.nodes().to_vec()),
        cluster,
        credentials,
        registry_urls,
        service,
    })
}

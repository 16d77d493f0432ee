//! Runs copies of a compose service's container, which reach the brokers through the proxy.
//!
//! # Invariant
//! The service's original containers are stopped while copies exist. However this process ends, the
//! copies are then removed and the originals are started again.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    fs,
    net::{IpAddr, Ipv4Addr},
    path::Path,
    process::Stdio,
    time::Duration,
};

use tokio::{
    process::{Child, Command},
    time::sleep,
};

use super::{
    discovery,
    docker::{Container, Docker, items, text},
    restrictions,
};
use crate::{
    application::Environment,
    error::{ChaosError, Context, Result},
};

const START_POLL: Duration = Duration::from_millis(50);
const START_POLLS_MAX: usize = 600;
/// A shell script that waits until its standard input closes, and then removes the copies and
/// starts the original containers. `$0` is the label of the copies, and the arguments are the ids
/// of the originals.
const RESTORE: &str = r#"read _; docker rm --force $(docker ps -aq --filter "label=$0"); [ $# = 0 ] || docker start "$@""#;

pub(crate) struct ComposeService {
    docker: Docker,
    template: Container,
    /// The ids of the service's containers that were running.
    originals: Vec<String>,
    /// Every `HOST:PORT` by which a container can reach a broker.
    brokers: BTreeSet<String>,
    network: String,
    /// This host's address in `network`, at which the copies reach the proxy.
    pub(crate) gateway: Ipv4Addr,
    label: String,
    restorer: RefCell<Option<Child>>,
}

impl ComposeService {
    pub(super) async fn find(
        project: &str,
        name: &str,
        brokers: BTreeSet<String>,
    ) -> Result<ComposeService> {
        let docker = Docker::default();
        let mut containers = docker.containers().await?;
        containers.retain(|found| {
            found.label("project") == project
                && found.label("service") == name
                && found.label("oneoff") != "True"
        });
        let template = containers
            .first()
            .filter(|found| discovery::server_arguments(found).is_none());
        let Some(template) = template.cloned() else {
            return Err(ChaosError(format!(
                "project {project} has no container of an application named {name}: \
                 `docker compose up --no-start {name}` creates one"
            )));
        };
        let network = template.networks().0.into_keys().next().unwrap_or_default();
        let gateways = docker
            .run(&[
                "network",
                "inspect",
                "--format={{range .IPAM.Config}}{{.Gateway}} {{end}}",
                &network,
            ])
            .await?;
        let gateway = gateways
            .split_whitespace()
            .find_map(|word| word.parse().ok());
        Ok(ComposeService {
            gateway: gateway.ok_or_else(|| {
                ChaosError(format!(
                    "the service {name} needs a bridge network with IPv4"
                ))
            })?,
            originals: containers
                .iter()
                .filter(|found| found.has_process())
                .map(|found| found.id().to_owned())
                .collect(),
            label: format!("ottla.chaos.copy={}", template.id()),
            restorer: RefCell::default(),
            docker,
            template,
            brokers,
            network,
        })
    }

    /// Stops the service's own containers until [`ComposeService::restore`].
    pub(crate) async fn suspend(&self) -> Result {
        let mut command = Command::new("sh");
        command
            .args(["-c", RESTORE, &self.label])
            .args(&self.originals)
            .process_group(0);
        let restorer = command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        self.restorer
            .replace(Some(restorer.context("start a shell")?));
        for id in &self.originals {
            self.act("stop", id).await?;
        }
        Ok(())
    }

    pub(crate) async fn restore(&self) -> Result {
        self.docker.settle().await;
        // `wait` closes the shell's standard input, which makes the `RESTORE` script go on.
        if let Some(mut restorer) = self.restorer.take()
            && !restorer.wait().await.is_ok_and(|status| status.success())
        {
            return Err(ChaosError(format!(
                "{} could not be started again",
                self.template.name()
            )));
        }
        Ok(())
    }

    /// Creates a copy of the service's container, and returns its id. Only the first instance
    /// publishes the service's ports, because a host port can be bound once.
    pub(crate) async fn create(
        &self,
        environment: &Environment,
        state: &Path,
        is_first: bool,
    ) -> Result<String> {
        let config = &self.template.0["Config"];
        let host_config = &self.template.0["HostConfig"];
        let redirect = |value| {
            redirect(
                text(value),
                &self.brokers,
                &environment["KAFKA_BOOTSTRAP_SERVERS"],
            )
        };
        let added = environment
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        // Pass the variables in a file, which keeps secrets out of the process list and error
        // messages. The file format cannot hold multi-line values, so those are passed through the
        // environment.
        let (multiline, plain): (Vec<_>, Vec<_>) = items(&config["Env"])
            .map(redirect)
            .chain(added)
            .partition(|variable| variable.contains('\n'));
        let file = tempfile::NamedTempFile::new().context("create a temporary file")?;
        fs::write(&file, plain.join("\n")).context("write a temporary file")?;
        let mut words = vec![
            "create".to_owned(),
            format!("--label={}", self.label),
            format!("--env-file={}", file.path().display()),
            format!("--network={}", self.network),
            format!("--network-alias={}", self.template.label("service")),
            format!("--volumes-from={}", self.template.id()),
            format!("--volume={0}:{0}", state.display()),
            format!("--user={}", text(&config["User"])),
            format!("--workdir={}", text(&config["WorkingDir"])),
            format!("--init={}", host_config["Init"] == true),
            "--entrypoint=".to_owned(),
        ];
        let multiline = Vec::from_iter(
            multiline
                .iter()
                .filter_map(|variable| variable.split_once('=')),
        );
        words.extend(multiline.iter().map(|(name, _)| format!("--env={name}")));
        words.extend(
            items(&host_config["ExtraHosts"]).map(|host| format!("--add-host={}", text(host))),
        );
        let profile = tempfile::NamedTempFile::new().context("create a temporary file")?;
        words.extend(restrictions::options(host_config, profile.path())?);
        if is_first {
            words.extend(self.publish_options());
        }
        words.push(text(&self.template.0["Image"]).to_owned());
        words.extend(
            items(&config["Entrypoint"])
                .chain(items(&config["Cmd"]))
                .map(redirect),
        );
        let created = self
            .docker
            .run_with(
                &Vec::from_iter(words.iter().map(String::as_str)),
                &multiline,
            )
            .await?;
        let id = created.trim();
        for network in self.template.networks().0.keys().skip(1) {
            let alias = self.template.label("service");
            let command = ["network", "connect", "--alias", alias, network, id];
            self.docker.run(&command).await?;
        }
        Ok(id.to_owned())
    }

    /// Returns the options of `docker create` that publish the same ports as the service.
    fn publish_options(&self) -> Vec<String> {
        let ports = self.template.0["HostConfig"]["PortBindings"].as_object();
        let mut options = Vec::new();
        for (port, bindings) in ports.into_iter().flatten() {
            for binding in items(bindings) {
                let host_ip = text(&binding["HostIp"]);
                let host_port = text(&binding["HostPort"]);
                options.push(format!("--publish={host_ip}:{host_port}:{port}"));
            }
        }
        options
    }

    /// Waits until a copy has started. Returns its IP address and the pid of its first process, or
    /// `None` if it has already exited.
    pub(crate) async fn started(&self, id: &str) -> Result<Option<(IpAddr, u32)>> {
        for _ in 0..START_POLLS_MAX {
            let copy = self.docker.inspect(id).await?;
            if copy.status() != "created" {
                let address =
                    text(&copy.0["NetworkSettings"]["Networks"][&self.network]["IPAddress"])
                        .parse()
                        .ok();
                return Ok(address.zip(
                    copy.0["State"]["Pid"]
                        .as_u64()
                        .and_then(|pid| pid.try_into().ok()),
                ));
            }
            sleep(START_POLL).await;
        }
        Err(ChaosError(format!(
            "a copy of {} did not start",
            self.template.name()
        )))
    }

    /// Runs a `docker` command that takes only a container.
    pub(crate) async fn act(&self, verb: &str, id: &str) -> Result {
        self.docker.run(&[verb, id]).await.map(drop)
    }
}

/// Replaces each broker address in `value` with the proxy's addresses.
fn redirect(value: &str, brokers: &BTreeSet<String>, proxy: &str) -> String {
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && !".-_:".contains(c);
    let replace = |piece: &str| {
        let word = piece.trim_end_matches(is_separator);
        [
            if brokers.contains(word) { proxy } else { word },
            &piece[word.len()..],
        ]
        .concat()
    };
    value.split_inclusive(is_separator).map(replace).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_whole_addresses_of_brokers_are_replaced() {
        let brokers = ["kafka:9092".to_owned()].into();
        let value = "A=kafka:9092,my-kafka:9092 http://kafka:8081 -b kafka:9092";
        assert_eq!(
            super::redirect(value, &brokers, "p:1"),
            "A=p:1,my-kafka:9092 http://kafka:8081 -b p:1"
        );
    }
}

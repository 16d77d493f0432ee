//! Runs the `docker` command, and reads what `docker inspect` prints.

use std::{
    collections::BTreeMap,
    io,
    path::PathBuf,
    process::{Output, Stdio},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::{process::Command, time::timeout};
use tokio_util::task::TaskTracker;

use crate::error::{ChaosError, Context, Result};

/// The timeout of one `docker` command. Longer than a graceful stop of a node may take.
const COMMAND_LIMIT: Duration = Duration::from_secs(180);

/// Runs `docker` commands as tracked tasks. A command keeps running if its caller is dropped, and
/// `settle` waits for it, so no command can take effect after `settle` returns.
#[derive(Default)]
pub(super) struct Docker(TaskTracker);

impl Docker {
    pub(super) async fn output(&self, arguments: &[&str]) -> Result<Output> {
        self.output_with(arguments, &[]).await
    }

    async fn output_with(&self, arguments: &[&str], variables: &[(&str, &str)]) -> Result<Output> {
        let mut command = Command::new("docker");
        command.envs(variables.iter().copied());
        // The command gets its own process group, so that Ctrl-C in the terminal does not interrupt
        // it.
        command.args(arguments).stdin(Stdio::null());
        command.process_group(0).kill_on_drop(true);
        let running = async move { timeout(COMMAND_LIMIT, command.output()).await };
        let step = format!("docker {}", arguments.join(" "));
        match self.0.spawn(running).await.context(&step)?.context(&step)? {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(ChaosError(
                "--compose needs the docker command, which is not in PATH".to_owned(),
            )),
            output => output.context(step),
        }
    }

    /// Returns the standard output of a command that must succeed.
    pub(super) async fn run(&self, arguments: &[&str]) -> Result<String> {
        self.run_with(arguments, &[]).await
    }

    /// Like [`Docker::run`], with further environment variables.
    pub(super) async fn run_with(
        &self,
        arguments: &[&str],
        variables: &[(&str, &str)],
    ) -> Result<String> {
        let output = self.output_with(arguments, variables).await?;
        if !output.status.success() {
            let step = arguments.join(" ");
            let error = String::from_utf8_lossy(&output.stderr);
            return Err(ChaosError(format!("docker {step}: {}", error.trim())));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Waits for all commands that are still running.
    pub(super) async fn settle(&self) {
        self.0.close();
        self.0.wait().await;
    }

    pub(super) async fn inspect(&self, id: &str) -> Result<Container> {
        let text = self.run(&["container", "inspect", id]).await?;
        let mut list: Value = serde_json::from_str(&text).context("parse docker inspect")?;
        Ok(Container(list[0].take()))
    }

    /// Returns every container of the Docker engine, running or not.
    pub(super) async fn containers(&self) -> Result<Vec<Container>> {
        let ids = self.run(&["ps", "--all", "--quiet"]).await?;
        if ids.trim().is_empty() {
            return Ok(Vec::new());
        }
        let command = ["container", "inspect"].into_iter().chain(ids.lines());
        // Ignore the exit code: `docker inspect` fails if a container was removed meanwhile, but
        // still prints the remaining containers.
        let output = self.output(&command.collect::<Vec<_>>()).await?;
        let list: Vec<Value> =
            serde_json::from_slice(&output.stdout).context("parse docker inspect")?;
        Ok(list.into_iter().map(Container).collect())
    }
}

/// A container as `docker inspect` showed it at some time.
#[derive(Clone)]
pub(super) struct Container(pub(super) Value);

/// For each network, by name, the options of `docker network connect` that restore a container's
/// aliases and addresses in it.
#[derive(Clone, Default, Deserialize, Serialize)]
pub(super) struct Networks(pub(super) BTreeMap<String, Vec<String>>);

pub(super) struct Mount {
    /// The path on the host of the Docker engine.
    pub(super) source: PathBuf,
    pub(super) destination: PathBuf,
    pub(super) is_writable: bool,
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

impl Container {
    pub(super) fn id(&self) -> &str {
        text(&self.0["Id"])
    }

    pub(super) fn name(&self) -> &str {
        text(&self.0["Name"]).trim_start_matches('/')
    }

    pub(super) fn hostname(&self) -> &str {
        text(&self.0["Config"]["Hostname"])
    }

    /// Returns the label `com.docker.compose.NAME`, or an empty string.
    pub(super) fn label(&self, name: &str) -> &str {
        text(&self.0["Config"]["Labels"][format!("com.docker.compose.{name}")])
    }

    /// Returns `created`, `running`, `paused`, `restarting`, `removing`, `exited` or `dead`.
    pub(super) fn status(&self) -> &str {
        text(&self.0["State"]["Status"])
    }

    pub(super) fn has_process(&self) -> bool {
        matches!(self.status(), "running" | "paused" | "restarting")
    }

    /// Returns how often Docker's restart policy has restarted the container.
    pub(super) fn restarts(&self) -> u64 {
        self.0["RestartCount"].as_u64().unwrap_or_default()
    }

    /// Returns the host ports at which a TCP port of the container is published.
    pub(super) fn published(&self, port: u16) -> Vec<u16> {
        if self.0["HostConfig"]["NetworkMode"] == "host" {
            return vec![port];
        }
        let bindings = items(&self.0["NetworkSettings"]["Ports"][format!("{port}/tcp")]);
        bindings
            .filter_map(|binding| text(&binding["HostPort"]).parse().ok())
            .collect()
    }

    pub(super) fn mounts(&self) -> impl Iterator<Item = Mount> {
        let on_host = items(&self.0["Mounts"]).filter(|mount| !text(&mount["Source"]).is_empty());
        on_host.map(|mount| Mount {
            source: text(&mount["Source"]).into(),
            destination: text(&mount["Destination"]).into(),
            is_writable: mount["RW"] == true,
        })
    }

    fn endpoints(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.0["NetworkSettings"]["Networks"]
            .as_object()
            .into_iter()
            .flatten()
    }

    /// Returns the names and addresses by which other containers in the same networks reach this
    /// container.
    pub(super) fn network_names(&self) -> Vec<&str> {
        let per_network = self.endpoints().flat_map(|(_, endpoint)| {
            let addresses = [&endpoint["IPAddress"], &endpoint["GlobalIPv6Address"]];
            items(&endpoint["Aliases"]).chain(addresses).map(text)
        });
        let names = per_network.chain([self.name(), self.hostname()]);
        names.filter(|name| !name.is_empty()).collect()
    }

    /// Returns the container's networks, with the options to connect it again. An IP address is
    /// restored only if it was configured; otherwise Docker assigns the lowest free address, which
    /// is usually the same.
    pub(super) fn networks(&self) -> Networks {
        let options = |endpoint: &Value| {
            let fixed = &endpoint["IPAMConfig"];
            let options = items(&endpoint["Aliases"])
                .map(|alias| ("alias", alias))
                .chain(items(&endpoint["Links"]).map(|link| ("link", link)))
                .chain([
                    ("ip", &fixed["IPv4Address"]),
                    ("ip6", &fixed["IPv6Address"]),
                ])
                .filter(|(_, value)| !text(value).is_empty());
            options
                .map(|(option, value)| format!("--{option}={}", text(value)))
                .collect()
        };
        let entry = |(name, endpoint): (&String, &Value)| (name.clone(), options(endpoint));
        Networks(self.endpoints().map(entry).collect())
    }
}

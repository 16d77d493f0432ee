//! Empties the data directories of a stopped container, by running a second container with the same
//! image, user and volumes.

use std::path::{Component, Path};

use super::{
    discovery::Configured,
    docker::{Container, Docker, Mount, text},
};
use crate::error::{ChaosError, Result};

fn directories(configured: &Configured) -> Vec<&Path> {
    let server = &configured.server;
    let logs = server.log_dirs.iter().filter(|_| server.roles.broker);
    let metadata = server.roles.controller.then_some(&*server.metadata_log_dir);
    let mut directories: Vec<&Path> = logs.map(|directory| &**directory).collect();
    directories.extend(metadata.filter(|directory| !directories.contains(directory)));
    directories
}

/// Returns the reason why the node's data cannot be deleted, or not without deleting other data
/// too. `None` if a wipe is safe.
pub(super) fn obstacle(
    node: &Container,
    configured: &Configured,
    all: &[Container],
) -> Option<String> {
    directories(configured).into_iter().find_map(|directory| {
        let reason = check(node, directory, configured.file.as_deref(), all).err()?;
        Some(format!(
            "{} of {} {reason}",
            directory.display(),
            node.name()
        ))
    })
}

fn check(node: &Container, directory: &Path, file: Option<&Path>, all: &[Container]) -> Result {
    let reject = |reason: &str| Err(ChaosError(reason.to_owned()));
    let is_plain = !directory
        .components()
        .any(|component| component == Component::ParentDir);
    let holders = node
        .mounts()
        .filter(|mount| is_plain && directory.starts_with(&mount.destination));
    let Some(holder) = holders.max_by_key(|mount| mount.destination.components().count()) else {
        return reject("is not on a volume");
    };
    let is_inside = |path: &Path| path != directory && path.starts_with(directory);
    if node.mounts().any(|mount| is_inside(&mount.destination)) || file.is_some_and(is_inside) {
        return reject("also holds another mount or the configuration");
    }
    let below = directory.strip_prefix(&holder.destination);
    let on_host = holder.source.join(below.unwrap_or(directory));
    // A read-only mount of a parent directory, as monitoring agents have, does not count as
    // sharing: that container stores nothing there.
    let overlaps = |mount: Mount| {
        let contains = on_host.starts_with(&mount.source);
        mount.source.starts_with(&on_host) || contains && mount.is_writable
    };
    let mut others = all.iter().filter(|other| other.id() != node.id());
    match others.find(|other| other.mounts().any(overlaps)) {
        Some(other) => reject(&format!("is shared with {}", other.name())),
        None => Ok(()),
    }
}

/// Fails if the node's data is on a tmpfs, where every kill would be a wipe.
pub(super) async fn check_survives_restart(
    docker: &Docker,
    node: &Container,
    configured: &Configured,
) -> Result {
    let listed = node.0["HostConfig"]["Tmpfs"].as_object().into_iter();
    let mut paths = Vec::from_iter(listed.flat_map(|paths| paths.keys().map(String::as_str)));
    paths.push("/dev/shm");
    for mount in super::docker::items(&node.0["Mounts"]) {
        let mut kind = text(&mount["Type"]).to_owned();
        // A named volume can be a tmpfs too, and loses its data when its last container stops.
        if kind == "volume" {
            let format = r#"--format={{with .Options}}{{index . "type"}}{{end}}"#;
            let query = ["volume", "inspect", format, text(&mount["Name"])];
            kind = docker.run(&query).await?;
        }
        if kind.trim() == "tmpfs" {
            paths.push(text(&mount["Destination"]));
        }
    }
    let mut paths = paths.into_iter();
    let data = directories(configured);
    match paths.find(|path| data.iter().any(|directory| directory.starts_with(path))) {
        Some(path) => Err(ChaosError(format!(
            "{} keeps its data on the tmpfs {path}, which every restart erases: use a volume on a disk",
            node.name()
        ))),
        None => Ok(()),
    }
}

pub(super) async fn wipe(docker: &Docker, node: &Container, configured: &Configured) -> Result {
    if let Some(obstacle) = obstacle(node, configured, &docker.containers().await?) {
        return Err(ChaosError(format!("nothing was wiped: {obstacle}")));
    }
    // Check that the directory really holds a broker's data. Its path comes from the container's
    // configuration, which an entrypoint script can override.
    if configured.server.roles.broker {
        let marker = configured.server.log_dir.join("meta.properties");
        let marker = format!("{}:{}", node.id(), marker.display());
        let found = docker.run(&["cp", &marker, "-"]).await;
        found.map_err(|error| ChaosError(format!("nothing was wiped: {error}")))?;
    }
    let user = format!("--user={}", text(&node.0["Config"]["User"]));
    let volumes = format!("--volumes-from={}", node.id());
    let options = ["run", "--rm", "--network=none", "--entrypoint=find"];
    let image = text(&node.0["Image"]);
    // Wipe nested directories from the inside out, because wiping the outer directory removes the
    // inner directory.
    let mut directories = directories(configured);
    directories.sort();
    for directory in directories.into_iter().rev() {
        let directory = directory.to_string_lossy();
        let entries = "-mindepth 1 -maxdepth 1 ! -name lost+found -exec rm -rf {} +".split(' ');
        let command = options
            .into_iter()
            .chain([&*user, &*volumes, image, "-H", &*directory])
            .chain(entries);
        docker.run(&command.collect::<Vec<_>>()).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn container(name: &str, source: &str, is_writable: bool) -> Container {
        let mount = json!({"Source": source, "Destination": "/data", "RW": is_writable});
        Container(json!({"Id": name, "Name": name, "Mounts": [mount]}))
    }

    #[test]
    fn a_directory_is_wiped_only_if_it_holds_nothing_but_the_nodes_data() {
        let node = container("node", "/volumes/one", true);
        let is_wiped = |directory: &str, source, is_writable| {
            let all = [node.clone(), container("other", source, is_writable)];
            check(&node, Path::new(directory), None, &all).is_ok()
        };
        assert!(is_wiped("/data", "/volumes/one-more", true));
        assert!(is_wiped("/data/logs", "/", false));
        assert!(!is_wiped("/data", "/volumes/one", false));
        assert!(!is_wiped("/data", "/volumes/one/inner", false));
        assert!(!is_wiped("/data/logs", "/volumes", true));
        assert!(!is_wiped("/tmp/logs", "/volumes/two", true));
        assert!(!is_wiped("/data/../etc", "/volumes/two", true));
        let file = Path::new("/data/server.properties");
        assert!(check(&node, Path::new("/data"), Some(file), &[]).is_err());
    }
}

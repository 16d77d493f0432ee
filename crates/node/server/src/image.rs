//! What a node does only in the container image, to be a drop-in replacement for Kafka's images
//!.
//!
//! People try a broker by changing only the image in a compose file or in Testcontainers. Those
//! set-ups rely on the paths, scripts and log lines of Kafka's images.

mod mounts;
mod volumes;

use std::{
    fs::DirEntry,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use tracing::{info, warn};

use ottla_config::{IMAGE_CONFIG_FILES, ServerConfig, Sources};
use ottla_controller::{STORE_DIRECTORY, has_store};
use ottla_storage::{DirOwner, OsFiles};
use ottla_types::BrokerId;

use self::{
    mounts::Mounts,
    volumes::{Content, Volumes},
};
use crate::{exit::ExitReason, log_dirs::resolve, preflight::holds_kafka_data};

/// The file by which a node detects that it runs in the container image. Unlike an environment
/// variable, it survives `su` and `env -i`.
const MARKER: &str = "/etc/ottla/image";

/// In the image, returns the properties files with content at the paths of Kafka's images. The image
/// has empty files at some of them.
///
/// # Errors
/// One of the paths cannot be examined. It is not skipped, because a file there may require logins.
pub(crate) fn mounted_config_files() -> Result<Vec<PathBuf>, ExitReason> {
    let mut found = Vec::new();
    for path in IMAGE_CONFIG_FILES.into_iter().filter(|_| is_image()) {
        match std::fs::metadata(path) {
            Ok(file) if file.len() > 0 => {
                info!(path, "found a mounted configuration file");
                found.push(path.into());
            }
            Err(error) if error.kind() != ErrorKind::NotFound => {
                let hint = "set `user:` to the owner of its directory, or pass --config";
                return Err(ExitReason::Config(format!(
                    "look for {path}: {error}: {hint}"
                )));
            }
            Ok(_) | Err(_) => {}
        }
    }
    Ok(found)
}

/// In the image, points `log.dirs` at the volume that was mounted for the data.
pub(crate) fn use_volume(sources: &mut Sources) -> Result<(), ExitReason> {
    // The caller reports an invalid configuration.
    let Some(Ok(loaded)) = is_image().then(|| ServerConfig::load(sources)) else {
        return Ok(());
    };
    let config = loaded.config;
    let table = std::fs::read("/proc/self/mountinfo")
        .map_err(|error| ExitReason::Start(format!("read the container's mounts: {error}")))?;
    let mounts = Mounts::parse(&String::from_utf8_lossy(&table), Path::is_dir);
    let volumes = Volumes { mounts, content };
    let is_set = |key| config.statics().is_configured(key);
    let is_configured = is_set("log.dirs") || is_set("log.dir");
    let configured = config.log_dirs.iter().filter(|_| is_configured);
    let configured = Vec::from_iter(configured.map(|dir| resolve(dir)));
    let mut metadata = is_set("metadata.log.dir").then(|| resolve(&config.metadata_log_dir));
    let shares_log_dir = metadata.take_if(|dir| configured.contains(dir)).is_some();
    let refused = |error| ExitReason::Start(format!("{error}; nothing was changed"));
    let mut dirs = volumes
        .choose(&configured, metadata.as_deref())
        .map_err(refused)?;
    if dirs != configured
        && let [dir] = &dirs[..]
    {
        let path = dir.display();
        if let [unused] = &configured[..] {
            warn!(configured = %unused.display(), used = %path,
                "log.dirs is not on a volume, using the mounted volume instead");
        }
        sources.overrides.push(format!("log.dirs={path}"));
        if shares_log_dir {
            sources.overrides.push(format!("metadata.log.dir={path}"));
        }
    }
    dirs.extend(metadata);
    dirs.extend(config.journal_dir.as_deref().map(resolve));
    let volatile = volumes.volatile(&dirs);
    let url = config.remote.as_ref().map(|remote| remote.url.as_str());
    let bucket = url.and_then(|url| Some(resolve(url.strip_prefix("file://")?.as_ref())));
    let unused = volumes.unused(&dirs, bucket.as_deref());
    volumes
        .check_unused(&dirs, &unused, suits_data)
        .map_err(refused)?;
    if !unused.is_empty() {
        warn!(?unused, data = ?dirs,
            "a mounted volume gets no data: to use it, set KAFKA_LOG_DIRS to a path on it");
    }
    if !volatile.is_empty() {
        info!(directories = ?volatile,
            "the data is on no named volume, and a new container starts without it");
    }
    Ok(())
}

/// In the image, logs the phrases for which Testcontainers waits. Call it once the node serves.
pub(crate) fn announce_ready(id: BrokerId) {
    if is_image() {
        info!(
            "ready, in Kafka's words: [KafkaServer id={id}] started, Kafka Server started, \
             Transitioning from RECOVERY to RUNNING"
        );
    }
}

pub(crate) fn is_image() -> bool {
    Path::new(MARKER).exists()
}

/// Returns whether a volume holds nothing, or a node's data. Any other volume was mounted to bring
/// scripts, certificates or the like into the container.
fn suits_data(volume: &Path) -> bool {
    /// How deep below its mount point a volume is searched.
    const DEPTH: u8 = 3;
    fn suits(dir: &Path, depth: u8) -> bool {
        let is_hidden = |entry: &DirEntry| {
            let name = entry.file_name();
            name == "lost+found" || name.as_encoded_bytes().starts_with(b".")
        };
        let entries = std::fs::read_dir(dir).map(|entries| entries.flatten());
        dir.join("meta.properties").exists()
            || entries.is_ok_and(|mut entries| {
                entries
                    .all(|entry| is_hidden(&entry) || depth > 0 && suits(&entry.path(), depth - 1))
            })
    }
    suits(volume, DEPTH)
}

fn content(dir: &Path) -> Content {
    if !dir.is_dir() {
        return Content::None;
    }
    if holds_kafka_data(dir) {
        return Content::Kafka;
    }
    // Treat an unreadable directory as holding data, so that it is not skipped. The startup checks
    // then report the error.
    let has_joined = DirOwner::read(&OsFiles, dir).map_or(true, |owner| {
        owner.is_some_and(|owner| owner.formation_id.is_some())
    });
    if has_joined || has_store(&dir.join(STORE_DIRECTORY)) {
        Content::Ottla
    } else {
        Content::None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_volume_without_other_files_suits_data() {
        for (files, expected) in [
            ("", true),
            (".gitkeep lost+found/1", true),
            ("kafka/meta.properties kafka/a-0/0.log", true),
            ("create-topics.sh", false),
            ("certs/ca.pem", false),
        ] {
            let volume = tempfile::tempdir().unwrap();
            std::fs::create_dir(volume.path().join("empty")).unwrap();
            for file in files
                .split_whitespace()
                .map(|file| volume.path().join(file))
            {
                std::fs::create_dir_all(file.parent().unwrap()).unwrap();
                std::fs::write(file, "").unwrap();
            }
            assert_eq!(suits_data(volume.path()), expected, "{files}");
        }
    }
}

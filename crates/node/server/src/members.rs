//! A file in which a controller records its cluster's members, readable without opening RocksDB.
//!
//! The file is used only when the configuration lists no voters. If it is missing or corrupt, the
//! node repeats discovery or fails to start; it never forms a new quorum over existing data.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ottla_config::{ServerConfig, Voter, parse_voters};
use ottla_controller::{ControllerHandle, STORE_DIRECTORY};
use ottla_format::MEMBERS;

const FILE: &str = "ottla-members";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_BACKOFF: Duration = Duration::from_secs(30);

/// Contents of the `ottla-members` file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Members {
    /// The voters that the controller last ran with.
    pub(crate) voters: Vec<Voter>,
    /// Whether the cluster has no other voter and no other registered broker.
    pub(crate) alone: bool,
}

/// Returns the directory of the controller's store. The members file is kept inside it, so that
/// both are deleted together.
pub(crate) fn store_directory(config: &ServerConfig) -> PathBuf {
    config.metadata_log_dir.join(STORE_DIRECTORY)
}

/// Formats `voters` as a value of `controller.quorum.voters`.
pub(crate) fn voter_list(voters: &[Voter]) -> String {
    let voters: Vec<String> = voters.iter().map(Voter::to_string).collect();
    voters.join(",")
}

impl Members {
    pub(crate) fn read(directory: &Path) -> Option<Members> {
        let bytes = fs::read(directory.join(FILE)).ok()?;
        let (voters, alone) = MEMBERS.open_text(&bytes).ok()?.split_once(" alone=")?;
        Some(Members {
            voters: parse_voters(voters).ok()?,
            alone: alone.parse().ok()?,
        })
    }

    fn encode(&self) -> Vec<u8> {
        MEMBERS.seal(format!("{} alone={}", voter_list(&self.voters), self.alone).as_bytes())
    }

    /// Replaces the members file atomically and durably.
    pub(crate) async fn write(&self, directory: &Path) -> io::Result<()> {
        let members = self.clone();
        let directory = directory.to_owned();
        tokio::task::spawn_blocking(move || members.write_blocking(&directory)).await?
    }

    pub(crate) fn write_blocking(&self, directory: &Path) -> io::Result<()> {
        replace_file(directory, FILE, &self.encode())
    }
}

/// Replaces a file atomically and durably, and creates its directory if needed.
pub(crate) fn replace_file(directory: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    let temporary = directory.join(format!("{name}.tmp"));
    let mut file = File::create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(temporary, directory.join(name))?;
    File::open(directory)?.sync_all()
}

/// Rewrites the members file whenever the membership has changed and the quorum has a leader.
pub(crate) async fn keep_current(config: Arc<ServerConfig>, controller: ControllerHandle) {
    let directory = store_directory(&config);
    let mut recorded = Members::read(&directory);
    controller.wait_formed().await;
    loop {
        let now = controller.metrics();
        let voters = config.quorum.voters().to_vec();
        let brokers = now.active_brokers + now.fenced_brokers;
        let alone =
            voters.len().max(now.voters) == 1 && brokers <= usize::from(config.roles.broker);
        let members = Members { voters, alone };
        if now.leader.is_some() && recorded.as_ref() != Some(&members) {
            match members.write(&directory).await {
                Ok(()) => recorded = Some(members),
                Err(error) => {
                    tracing::warn!(%error, "failed to write the members file");
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
            }
        }
        tokio::time::sleep_until(ottla_tasks::next_tick(POLL_INTERVAL)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn golden_members_file_round_trips_and_a_damaged_file_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let members = Members {
            voters: parse_voters("1@a:9093,2@[::1]:9093").unwrap(),
            alone: false,
        };
        members.write(directory.path()).await.unwrap();
        let file = members.encode();
        ottla_golden::check_bytes(ottla_types::Level::V1, FILE, &file);
        let damaged = [file.strip_suffix(b"false").unwrap(), b"true"].concat();
        assert_eq!(Members::read(directory.path()), Some(members));
        fs::write(directory.path().join(FILE), damaged).unwrap();
        assert_eq!(Members::read(directory.path()), None);
    }
}

//! Reads a directory's identity without modifying it, so that a misconfigured node can fail before
//! it writes anything (guarantee `no-unrequested-deletion`).

use std::path::Path;
use std::sync::Arc;

use ottla_types::BrokerId;
use uuid::Uuid;

use super::SMALL_BYTES_MAX;
use crate::dir_state::{DirState, check_partition_read};
use crate::error::{DiskError, LogDirError};
use crate::files::meta::{self, MetaProperties};
use crate::files::names;
use crate::files::{Files, read_small_file};

/// The identity stored in a directory's `meta.properties`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirOwner {
    pub node_id: BrokerId,
    /// Nil if the file has none yet.
    pub directory_id: Uuid,
    /// The cluster that the directory was formatted for or has joined.
    pub cluster_id: Option<String>,
    /// Identifies the bootstrap of the Ottla controller quorum that assigned the directory's
    /// partitions.
    pub formation_id: Option<Uuid>,
    /// Whether Apache Kafka has stored logs in the directory, rather than only formatted it.
    pub used_by_kafka: bool,
}

impl DirOwner {
    /// Reads the owner of `dir`; `None` if there is no `meta.properties`. Writes nothing.
    ///
    /// # Errors
    /// Fails if the file is malformed, or the directory cannot be read.
    pub fn read(files: &dyn Files, dir: &Path) -> Result<Option<DirOwner>, LogDirError> {
        let path = dir.join(meta::META);
        let bytes = read_small_file(files, &path, SMALL_BYTES_MAX);
        let Some(bytes) = check_partition_read("read", &path, bytes)? else {
            return Ok(None);
        };
        let meta = MetaProperties::decode(&bytes, Uuid::nil())
            .map_err(|reason| LogDirError::Meta { path, reason })?;
        Ok(Some(DirOwner {
            node_id: BrokerId(meta.node_id),
            directory_id: meta.directory_id,
            formation_id: meta.formation().filter(|_| !meta.written_by_kafka()),
            used_by_kafka: meta.written_by_kafka() && holds_logs(files, dir)?,
            cluster_id: meta.cluster_id,
        }))
    }

    /// Durably writes `meta.properties` to a directory that is not a log directory, creating it if
    /// missing.
    ///
    /// # Errors
    /// Fails if the directory cannot be created or written. The file is replaced atomically, so it
    /// is never left incomplete.
    pub fn write(
        files: Arc<dyn Files>,
        dir: &Path,
        node_id: BrokerId,
        cluster_id: Option<String>,
    ) -> Result<(), DiskError> {
        let state = DirState::new(files, dir.to_owned());
        state.check_read("create", dir, state.files.create_dir(dir))?;
        let meta = MetaProperties {
            cluster_id,
            formation_id: Uuid::nil(),
            node_id: node_id.get(),
            directory_id: Uuid::nil(),
        };
        state.replace_file(&dir.join(meta::META), &meta.encode())?;
        state.sync_dir(dir)
    }

    /// Durably replaces the cluster id in the `meta.properties` of `dir`, which no process may use.
    ///
    /// # Errors
    /// Fails if the file is missing or malformed, or cannot be replaced. It is replaced atomically.
    pub fn replace_cluster_id(
        files: Arc<dyn Files>,
        dir: &Path,
        cluster_id: &str,
    ) -> Result<(), LogDirError> {
        let state = DirState::new(files, dir.to_owned());
        let path = dir.join(meta::META);
        let bytes = read_small_file(&*state.files, &path, SMALL_BYTES_MAX);
        let bytes = check_partition_read("read", &path, bytes)?.unwrap_or_default();
        let mut meta = match MetaProperties::decode(&bytes, Uuid::nil()) {
            Ok(meta) => meta,
            Err(reason) => return Err(LogDirError::Meta { path, reason }),
        };
        meta.cluster_id = Some(cluster_id.to_owned());
        state.replace_file(&path, &meta.encode())?;
        Ok(state.sync_dir(dir)?)
    }
}

/// Returns whether any partition, or Kafka's metadata log, has a segment. A directory that Kafka
/// has only formatted has none.
pub(super) fn holds_logs(files: &dyn Files, dir: &Path) -> Result<bool, DiskError> {
    for entry in check_partition_read("list", dir, files.list(dir))? {
        let is_log = entry.name == names::KAFKA_METADATA_DIR
            || names::parse_partition_dir(&entry.name).is_some();
        if entry.is_directory && is_log {
            let path = dir.join(&entry.name);
            let inside = check_partition_read("list", &path, files.list(&path))?;
            let mut parsed = inside
                .iter()
                .filter_map(|file| names::parse_segment_file(&file.name));
            if parsed.any(|(_, suffix)| suffix == names::LOG) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

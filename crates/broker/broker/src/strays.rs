//! Lists and purges stray partitions: logs on disk that the metadata does not account for.

use std::sync::atomic::Ordering;

use ottla_storage::{LogDir, LogDirError, Parked, Stray};
use uuid::Uuid;

use crate::handle::BrokerHandle;

/// Why stray partitions could not be listed or purged.
#[derive(Debug, thiserror::Error)]
pub enum StrayError {
    #[error(transparent)]
    Storage(#[from] LogDirError),
    /// The stray log is being imported into a partition. Nothing was purged.
    #[error("stray {} is being imported", .0.simple())]
    Importing(Uuid),
    #[error("the broker is shutting down")]
    ShuttingDown,
}

impl BrokerHandle {
    /// Describes the stray partitions in the log directories.
    ///
    /// # Errors
    /// A log directory cannot be listed, or the broker is shutting down.
    pub async fn list_strays(&self) -> Result<Vec<Stray>, StrayError> {
        let strays = self
            .on_log_dirs(|log_dir| Ok(log_dir.list_strays()?))
            .await?;
        Ok(strays.into_iter().flatten().collect())
    }

    /// Permanently deletes the given stray partitions. Unknown ids are ignored.
    ///
    /// # Errors
    /// One of the strays is being imported, in which case none is deleted. After a storage error or
    /// during shutdown, some may have been deleted.
    pub async fn purge_strays(&self, ids: Vec<Uuid>) -> Result<(), StrayError> {
        let importing = (self.image().partitions_of(self.broker_id()))
            .filter(|(id, _)| !self.shared.registry.contains(*id))
            .find_map(|(_, record)| {
                record
                    .inherited()
                    .imported_from
                    .filter(|stray| ids.contains(stray))
            });
        if let Some(stray) = importing {
            return Err(StrayError::Importing(stray));
        }
        let strays = Vec::from_iter(ids.into_iter().map(Parked::Stray));
        let purge = move |log_dir: &LogDir| {
            log_dir.delete_parked(&strays)?;
            log_dir.purge_deleted()
        };
        self.on_log_dirs(purge).await.map(drop)
    }

    async fn on_log_dirs<T: Send + 'static>(
        &self,
        work: impl Fn(&LogDir) -> Result<T, LogDirError> + Send + 'static,
    ) -> Result<Vec<T>, StrayError> {
        // Take a permit, so that slow directory scans leave I/O threads free for fetches.
        let _permit = self.shared.lookup_permits.acquire().await;
        let disks = self
            .shared
            .disks
            .upgrade()
            .ok_or(StrayError::ShuttingDown)?;
        let job = move || {
            let disks = disks
                .iter()
                .filter(|disk| !disk.is_dropped.load(Ordering::SeqCst));
            Result::from_iter(disks.map(|disk| work(&disk.log_dir)))
        };
        let result = self.shared.io_pool.run(job).await;
        Ok(result.ok_or(StrayError::ShuttingDown)??)
    }
}

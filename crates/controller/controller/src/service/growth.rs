//! Checks a command against the limits on the metadata before it is proposed (guarantee
//! `bounded-resources`).

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
};

use tokio::sync::Mutex;

use ottla_metadata::{Command, CommandError, Growth};
use ottla_types::BrokerId;

use crate::cluster::Cluster;

/// The growth of the metadata that is proposed and not yet applied. Without it, many large commands
/// could pass the same check.
#[derive(Default)]
pub(crate) struct PendingGrowth(Mutex<Vec<Weak<Growth>>>);

impl PendingGrowth {
    /// Checks `command`, and counts its growth as pending until the result is dropped.
    pub(super) async fn reserve(
        &self,
        cluster: &Cluster,
        command: &Command,
        live: &BTreeSet<BrokerId>,
    ) -> Result<Option<Arc<Growth>>, CommandError> {
        if !command.may_grow_metadata() {
            return Ok(None);
        }
        let mut all = self.0.lock().await;
        all.retain(|growth| growth.strong_count() > 0);
        // Read the image last, so that a command that is applied meanwhile counts at least once.
        let pending = Vec::from_iter(all.iter().filter_map(Weak::upgrade));
        let image = cluster.read(|image, _| image.clone());
        let pending = Vec::from_iter(pending.iter().map(Arc::as_ref));
        let growth = Arc::new(image.check_growth(command, live, &pending)?);
        all.push(Arc::downgrade(&growth));
        Ok(Some(growth))
    }
}

//! Holds back a controller whose store is below the lowest supported feature level, until every
//! controller runs this version (docs/internals/metadata.md#old-releases). The first active controller
//! then commits [`Command::Migrate`](ottla_metadata::Command::Migrate).
//!
//! # Invariants
//! * A waiting controller only reads its store, and takes no part in Raft. So the old binary can
//!   return, and the old controllers that still run are not disturbed.
//! * Silence counts as an old binary.

use std::{
    collections::BTreeMap,
    io,
    path::Path,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use ottla_metadata::Image;
use ottla_rpc::{raft::IdentifyReply, waiting::refusal};
use ottla_types::{BrokerId, Levels};

use crate::{
    config::ControllerConfig,
    listener::Incoming,
    peers::{Peers, obstacle},
    raft::{Address, ReplicaKey, Salvage, has_store, recorded_level},
    waiting::{identity, refuse_while},
};

const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// Controllers that are started together answer each other before this time.
const FIRST_WARNING: Duration = Duration::from_secs(2);
const WARN_INTERVAL: Duration = Duration::from_secs(15);

/// What a controller knows from a store that must be migrated.
#[derive(Clone, Debug)]
pub struct OldStore {
    me: ReplicaKey,
    image: Arc<Image>,
    /// The voters and learners, with the addresses at which they joined.
    members: BTreeMap<BrokerId, Address>,
}

impl OldStore {
    /// Returns the store at `path` if its cluster is below the `supported` levels. Writes nothing, and
    /// ignores a damaged store, which the controller's start then reports.
    pub fn read(path: &Path, supported: Levels) -> Option<OldStore> {
        if !has_store(path) || recorded_level(path) >= supported.min {
            return None;
        }
        // A missing level file proves nothing, because it is also missing before a cluster forms, or
        // after a crash at that moment. So read the level from the metadata.
        let Salvage {
            me, metadata, raft, ..
        } = Salvage::read(path, supported).ok()?;
        let image = Arc::new(metadata.image().clone());
        let members = raft.addresses;
        (image.cluster_id.is_some() && image.level() < supported.min).then_some(OldStore {
            me,
            image,
            members,
        })
    }

    /// Returns the metadata as of the store's last entry.
    pub fn image(&self) -> &Image {
        &self.image
    }

    /// Waits until this controller may open the store. Meanwhile tells the callers on `incoming` that
    /// it runs this version.
    pub(crate) async fn wait(
        &self,
        config: &ControllerConfig,
        incoming: &mut Incoming,
    ) -> io::Result<()> {
        let cluster_id = self.image.cluster_id.clone().unwrap_or_default();
        let identity = IdentifyReply {
            finalized_level: self.image.level().0.into(),
            ..identity(config, cluster_id.clone())
        };
        let refusal = refusal(&identity, "until every controller runs the new version");
        refuse_while(incoming, refusal, self.wait_for_members(config, cluster_id)).await
    }

    async fn wait_for_members(&self, config: &ControllerConfig, cluster_id: String) {
        let cluster_id = Arc::new(OnceLock::from(cluster_id));
        let connector = config.connector.clone();
        let peers = Peers::new(self.me, &config.voters, cluster_id, connector);
        let members = self.members.clone();
        peers.follow_membership(Box::new(move |id| members.get(&id).cloned()));
        let peers = &peers;
        let supported = config.supported_levels;
        let others = self.members.keys().filter(|id| **id != self.me.node_id);
        let ask = async |id: BrokerId| (id, peers.levels_of(id).await);
        let mut warn_at = Instant::now() + FIRST_WARNING;
        loop {
            let replies = join_all(Vec::from_iter(others.clone().copied().map(ask))).await;
            let mut answers = replies.iter().filter_map(|(_, levels)| *levels);
            // This store may merely have been away while the level was raised.
            let is_behind = answers.any(|levels| levels.finalized >= supported.min);
            let obstacles = replies
                .iter()
                .filter_map(|(id, levels)| obstacle(*id, *levels, Levels::STABLE.max));
            let obstacles = Vec::from_iter(obstacles);
            if is_behind || obstacles.is_empty() {
                return;
            }
            if Instant::now() >= warn_at {
                tracing::warn!(level = %self.image.level(), obstacles = obstacles.join("; "),
                    "this cluster's data must be migrated, which waits until every controller runs this version: \
                     start them with it, or go back to the old version, for which nothing was changed \
                     (\"From an older release\" in docs/operations/maintenance.md)");
                warn_at = Instant::now() + WARN_INTERVAL;
            }
            sleep(RETRY_BACKOFF).await;
        }
    }
}

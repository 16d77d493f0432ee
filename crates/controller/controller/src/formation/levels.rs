//! Asks the controllers which levels of `ottla.version` they support
//! (docs/internals/metadata.md#feature-levels).
//!
//! # Invariant
//! Levels are requested afresh for each upgrade, because a controller that is down may return with
//! any version. A controller that is rolled back before the upgrade commits stops when it learns of
//! the new level.

use ottla_metadata::CommandError;
use ottla_types::{BrokerId, Level};

use super::Formation;
use crate::peers::{PeerLevels, obstacle};

impl Formation {
    /// Returns the level of a new cluster: the highest that all its controllers support.
    pub(crate) async fn founding_level(&self) -> Level {
        let own = self.cluster.level.supported;
        if own.min == own.max {
            return own.max;
        }
        let members = self.member_levels().await.into_iter();
        let highest = members.map(|(_, levels)| levels.map_or(own.min, |peer| peer.supported.max));
        highest.fold(own.max, Level::min).max(own.min)
    }

    /// Checks that every node supports `level`. The brokers are checked again when the command is
    /// applied.
    pub(crate) async fn check_upgrade(&self, level: Level) -> Result<(), CommandError> {
        if level <= self.cluster.level.get() {
            return Ok(());
        }
        let obstacles = self.obstacles_to(level).await;
        self.cluster
            .read(|image, _| image.check_upgrade(level, obstacles))
    }

    /// Describes each voter and learner that is not known to support `level`.
    pub(crate) async fn obstacles_to(&self, level: Level) -> Vec<String> {
        let members = self.member_levels().await.into_iter();
        Vec::from_iter(members.filter_map(|(id, levels)| obstacle(id, levels, level)))
    }

    /// Returns the levels of each voter and learner, or `None` if it does not respond.
    async fn member_levels(&self) -> Vec<(BrokerId, Option<PeerLevels>)> {
        let state = self.quorum.state();
        let members = &state.all_voters() | &state.learners;
        let calls = members
            .into_iter()
            .map(|key| async move { (key.node_id, self.levels_of(key.node_id).await) });
        futures::future::join_all(calls).await
    }

    async fn levels_of(&self, node_id: BrokerId) -> Option<PeerLevels> {
        if node_id != self.quorum.me().node_id {
            return self.peers.levels_of(node_id).await;
        }
        let level = &self.cluster.level;
        Some(PeerLevels {
            supported: level.supported,
            finalized: level.get(),
        })
    }
}

//! Asks the controllers which levels of `ottla.version` they support
//! (docs/internals/metadata.md#feature-levels).
//!
//! # Invariant
//! Levels are requested afresh for each upgrade, because a controller that is down may return with
//! any version. A controller that is rolled back before the upgrade commits stops when it learns of
//! the new level.

use std::time::Duration;

use ottla_metadata::CommandError;
use ottla_types::{BrokerId, Level, Levels};

use super::{Formation, supported_levels};

/// How long a controller may take to report its levels.
const RESPONSE_LIMIT: Duration = Duration::from_secs(2);

impl Formation {
    /// Returns the level of a new cluster: the highest that all its controllers support.
    pub(crate) async fn founding_level(&self) -> Level {
        let own = self.cluster.level.supported;
        if own.min == own.max {
            return own.max;
        }
        let members = self.member_levels().await.into_iter();
        let highest = members.map(|(_, levels)| levels.map_or(own.min, |levels| levels.max));
        highest.fold(own.max, Level::min).max(own.min)
    }

    /// Checks that every node supports `level`. The brokers are checked again when the command is
    /// applied.
    pub(crate) async fn check_upgrade(&self, level: Level) -> Result<(), CommandError> {
        if level <= self.cluster.level.get() {
            return Ok(());
        }
        let obstacle = |(id, levels): (BrokerId, Option<Levels>)| match levels {
            Some(levels) if levels.check(level).is_ok() => None,
            Some(levels) => Some(format!("controller {id} supports {levels}")),
            None => Some(format!("controller {id} does not respond")),
        };
        let members = self.member_levels().await.into_iter();
        let obstacles = members.filter_map(obstacle).collect();
        self.cluster
            .read(|image, _| image.check_upgrade(level, obstacles))
    }

    /// Returns the range of levels that each voter and learner supports, or `None` if it does not
    /// respond.
    async fn member_levels(&self) -> Vec<(BrokerId, Option<Levels>)> {
        let state = self.quorum.state();
        let members = &state.all_voters() | &state.learners;
        let calls = members
            .into_iter()
            .map(|key| async move { (key.node_id, self.levels_of(key.node_id).await) });
        futures::future::join_all(calls).await
    }

    async fn levels_of(&self, node_id: BrokerId) -> Option<Levels> {
        if node_id == self.quorum.me().node_id {
            return Some(self.cluster.level.supported);
        }
        let address = self.peers.address(node_id)?;
        let reply = self.peers.identify(&address, RESPONSE_LIMIT).await.ok()?;
        (reply.node_id == node_id.get()).then(|| supported_levels(&reply))
    }
}

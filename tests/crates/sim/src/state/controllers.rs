//! The controller quorum's log, state machine and broker sessions.

use std::{collections::BTreeSet, sync::Arc, time::Instant};

use ottla_metadata::{
    ClusterState, Image, Record,
    balancer::Balancer,
    clock::{ClockPoll, NodeClock},
    sessions::Sessions,
};
use ottla_types::{BrokerId, MonotonicMs, PartitionId};

use crate::{
    models::standby::Standby,
    params::{Micros, true_time},
};

/// State of the simulated controller quorum.
pub(crate) struct Controllers {
    pub(crate) state: ClusterState,
    pub(crate) standby: Standby,
    /// The metadata records of each committed command, by log index.
    pub(crate) log: Vec<(u64, Arc<Vec<Record>>)>,
    pub(crate) term: u64,
    /// When the active controller was elected; `None` during an election.
    pub(crate) active: Option<Micros>,
    /// The active controller's broker sessions.
    pub(crate) sessions: Option<Sessions>,
    /// The brokers' clocks and that of the controller, which is a separate node with the true time.
    pub(crate) clocks: ClockPoll,
    /// The active controller's balancer, and the time of its last round.
    pub(crate) balancer: Balancer,
    pub(crate) balanced_at: Micros,
    /// The state of a controller that lags, and that will be the only one to keep its disk.
    pub(crate) survivor: Option<ClusterState>,
    /// The first term after the last quorum recovery. Earlier proposals are lost.
    pub(crate) recovered_term: u64,
    /// When the active controller on a combined node last reached another voter.
    pub(crate) heard_at: Micros,
    /// When the active controller's disk last completed a sync.
    pub(crate) synced_at: Micros,
    /// When the active controller may next try to resign.
    pub(crate) resign_after: Micros,
    /// The voter to which the active controller is handing over its role.
    pub(crate) successor: Option<usize>,
}

impl Default for Controllers {
    fn default() -> Controllers {
        Controllers {
            state: ClusterState::default(),
            standby: Standby::default(),
            log: Vec::new(),
            term: 1,
            active: None,
            sessions: None,
            balancer: Balancer::default(),
            balanced_at: 0,
            survivor: None,
            recovered_term: 0,
            heard_at: 0,
            synced_at: 0,
            resign_after: 0,
            successor: None,
            clocks: ClockPoll::new(
                BrokerId(100),
                NodeClock::new(MonotonicMs(0), true_time(0), 2_000),
            ),
        }
    }
}

impl Controllers {
    pub(crate) fn index(&self) -> u64 {
        self.state.image().index
    }

    pub(crate) fn image(&self) -> &Image {
        self.state.image()
    }

    /// Returns the name of a partition's topic, unless that topic was purged.
    pub(crate) fn topic_name(&self, id: PartitionId) -> Option<String> {
        let image = self.image();
        let soft_deleted = || Some(image.soft_deleted_topics.get(&id.topic_id)?.name.as_str());
        image
            .topic_name(id.topic_id)
            .or_else(soft_deleted)
            .map(str::to_owned)
    }

    pub(crate) fn live(&self, now: Instant) -> BTreeSet<BrokerId> {
        let sessions = self.sessions.as_ref();
        sessions.map_or_else(BTreeSet::new, |sessions| sessions.live(now))
    }

    pub(crate) fn sync(&mut self, now: Instant) {
        let image = self.state.image();
        if let Some(sessions) = &mut self.sessions {
            sessions.sync(image, image.index, now);
        }
    }
}

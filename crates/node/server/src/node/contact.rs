//! Whether a node's metadata is stale, for `/readyz`, the metrics, the console and the log
//! (guarantee `accurate-health`).

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use ottla_broker::{BrokerHandle, Staleness};
use ottla_config::ServerConfig;
use ottla_controller::ControllerHandle;

/// A loss of contact with the quorum that is shorter than this counts as a normal controller
/// election.
pub(super) const ELECTION_GRACE: Duration = Duration::from_secs(2);

/// The contact of a node's roles with the controller quorum.
pub(super) struct QuorumContact {
    has_broker: bool,
    /// The controller role's last contact with a leader, or else the start of the node. It is kept
    /// here, because the controller does not remember when it was last active.
    controller_at: Mutex<Instant>,
}

impl QuorumContact {
    pub(super) fn new(config: &ServerConfig) -> QuorumContact {
        QuorumContact {
            has_broker: config.roles.broker,
            controller_at: Mutex::new(Instant::now()),
        }
    }

    /// Returns how stale the broker's metadata is, or the controller's on a node without a broker.
    /// `None` if the metadata is current, or the gap is short enough for an election.
    pub(super) fn staleness(
        &self,
        broker: Option<&BrokerHandle>,
        controller: Option<&ControllerHandle>,
    ) -> Option<Staleness> {
        if let Some(broker) = broker {
            let is_stale =
                |staleness: &Staleness| staleness.age >= ELECTION_GRACE || !broker.is_ready();
            return broker.staleness().filter(is_stale);
        }
        let contact = controller.and_then(ControllerHandle::last_contact);
        let mut at = self.controller_at.lock();
        *at = contact.map_or(*at, |contact| contact.max(*at));
        let has_quorum = contact.is_some() && at.elapsed() < ELECTION_GRACE;
        (self.has_broker || !has_quorum).then(|| Staleness {
            has_quorum,
            age: at.elapsed(),
        })
    }
}

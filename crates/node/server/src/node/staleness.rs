//! Whether a node's metadata is stale, for `/readyz`, the metrics, the console and the log (P-55).

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use ottla_broker::{BrokerHandle, BrokerState, Staleness};
use ottla_config::ServerConfig;
use ottla_controller::ControllerHandle;
use ottla_events::{Kind, Severity};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A shorter gap is part of a normal controller election.
const ELECTION_GRACE: Duration = Duration::from_secs(2);
/// A node that starts gets this long to find the quorum before it warns.
const START_GRACE: Duration = Duration::from_secs(10);
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// The contact of a node's roles with the controller quorum.
pub(super) struct QuorumContact {
    has_broker: bool,
    /// The controller role's last contact with a leader, or else the start of the node. The role
    /// itself does not remember when it was last active.
    controller_at: Mutex<Instant>,
}

impl QuorumContact {
    pub(super) fn new(config: &ServerConfig) -> QuorumContact {
        QuorumContact {
            has_broker: config.roles.broker,
            controller_at: Mutex::new(Instant::now()),
        }
    }

    /// Returns the staleness of the broker, or on a node without one that of the controller, unless
    /// an election may explain it.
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

/// Logs when the node loses the quorum, every minute without it, and when it is back.
pub(super) async fn log_changes(state: Arc<super::NodeState>) {
    let (mut grace, mut warned) = (START_GRACE, None::<(Instant, Duration)>);
    loop {
        sleep(POLL_INTERVAL).await;
        let broker = state.broker().map(BrokerHandle::state);
        if broker == Some(BrokerState::ShuttingDown) {
            return;
        }
        let (events, staleness) = (&state.events, state.staleness());
        if staleness.is_none() {
            events.on_contact();
        }
        match staleness {
            None => {
                grace = ELECTION_GRACE;
                if let Some((at, age)) = warned.take() {
                    let stale_seconds = (age + at.elapsed()).as_secs();
                    info!(stale_seconds, "in contact with the controller quorum again");
                    let what =
                        format!("reaches the controller quorum again after {stale_seconds} s");
                    events.record_own(Kind::Quorum, Severity::Info, &what);
                }
            }
            Some(Staleness { has_quorum, age }) => {
                let is_due = warned.is_none_or(|(at, _)| at.elapsed() >= REPEAT_INTERVAL);
                if !has_quorum && age >= grace && is_due {
                    warn!(
                        stale_seconds = age.as_secs(),
                        "no contact with the controller quorum: most controllers are down, or this node is cut off"
                    );
                    if warned.is_none() {
                        let what = format!(
                            "has had no contact with the controller quorum for {} s",
                            age.as_secs()
                        );
                        events.record_own(Kind::Quorum, Severity::Critical, &what);
                    }
                    warned = Some((Instant::now(), age));
                }
            }
        }
    }
}

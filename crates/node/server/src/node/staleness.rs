//! Reports in the log and as events when a node's metadata is stale (guarantee `accurate-health`).

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep_until};
use tracing::{info, warn};

use ottla_broker::{BrokerHandle, BrokerState, Staleness};
use ottla_events::{Kind, Severity};

use super::{contact::ELECTION_GRACE, state::NodeState};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A node that starts gets this long to find the quorum before it warns.
const START_GRACE: Duration = Duration::from_secs(10);
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// Logs when the node loses the quorum, every minute without it, and when it is back.
pub(super) async fn log_changes(state: Arc<NodeState>) {
    let mut grace = START_GRACE;
    let mut warned = None::<(Instant, Duration)>;
    loop {
        sleep_until(ottla_tasks::next_tick(POLL_INTERVAL)).await;
        let broker = state.broker().map(BrokerHandle::state);
        if broker == Some(BrokerState::ShuttingDown) {
            return;
        }
        let events = &state.events;
        let staleness = state.staleness();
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

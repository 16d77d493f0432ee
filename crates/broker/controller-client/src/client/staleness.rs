//! Decides whether the broker's metadata is current, from its contact with the active controller.

use std::{fmt, sync::atomic::Ordering, time::Duration};

use super::ControllerClient;

/// Why a node's metadata may be out of date, and since when (guarantee `accurate-health`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Staleness {
    /// Whether the node reaches an active controller, and only has to catch up.
    pub has_quorum: bool,
    /// The time since the metadata was last known to be current, or since the node started.
    pub age: Duration,
}

impl fmt::Display for Staleness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = if self.has_quorum {
            "behind the metadata log"
        } else {
            "no contact with the controller quorum"
        };
        write!(f, "{cause} for {:.1} s", self.age.as_secs_f64())
    }
}

impl ControllerClient {
    /// Returns `None` while an active controller accepts the heartbeats and streams its metadata.
    /// A controller that hangs is noticed after the session timeout; [`ControllerClient::barrier`]
    /// is exact.
    pub fn staleness(&self) -> Option<Staleness> {
        let session = *self.inner.session.borrow();
        // The simulator has no streams, and must not depend on the system's clock.
        let is_simulated = self.inner.transport.get().is_some();
        let has_session = session.connected && (is_simulated || self.has_live_session());
        let is_subscribed = is_simulated || self.inner.is_subscribed.load(Ordering::Relaxed);
        // After a pause, the heartbeats can report a fencing before the metadata does.
        let image = self.metadata().load();
        let agrees = image
            .broker(self.inner.config.broker_id)
            .is_some_and(|own| {
                Some(own.epoch) == self.broker_epoch() && own.fenced != session.unfenced
            });
        (!has_session || !is_subscribed || !agrees).then(|| Staleness {
            has_quorum: has_session || (is_subscribed && self.broker_epoch().is_none()),
            age: Duration::from_millis(
                self.inner
                    .host
                    .clocks()
                    .0
                    .ms_since(*self.inner.current_at.lock()),
            ),
        })
    }

    /// Notes that the heartbeat stream has broken, or has been silent for the session timeout.
    pub fn on_session_closed(&self) {
        self.inner
            .session
            .send_modify(|state| state.connected = false);
    }

    /// If the metadata is current, records this moment as the start for the age in [`Staleness`].
    pub(super) fn note_if_current(&self) {
        if self.staleness().is_none() {
            *self.inner.current_at.lock() = self.inner.host.clocks().0;
        }
    }
}

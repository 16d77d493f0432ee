//! Closes a connection that is idle, stalled or late with its login (guarantee
//! `bounded-resources`).

use std::{
    task::{Context, Poll},
    time::Duration,
};

use tokio::time::Instant;

use super::{
    Closed, Connection, ConnectionSettings, Intake, Service, reclaim::RECLAIM_CHECK, transport,
};

impl<S: Service> Connection<S> {
    /// Checks the idle and stall timeouts on a periodic tick, which avoids resetting a timer per
    /// read.
    pub(super) fn poll_timer(&mut self, cx: &mut Context<'_>) -> Poll<Closed> {
        if !matches!(self.intake, Intake::Ended(_)) {
            self.watch(self.slice_end);
        }
        while self.timer.as_mut().poll(cx).is_ready() {
            if let Intake::Ended(closed) = &mut self.intake {
                return Poll::Ready(std::mem::replace(closed, Closed::Stopping));
            }
            let now = Instant::now();
            if self.service.login_deadline().is_some_and(|end| now >= end) {
                return Poll::Ready(Closed::LoginTimeout);
            }
            let inactive_for = now.duration_since(self.last_progress);
            // Abandon an admission for a client that has left, but only after `RECLAIM_CHECK`: a
            // producer with acks=0 may close right after its write, and expects it to be appended.
            if matches!(self.intake, Intake::Admitting(..))
                && inactive_for >= RECLAIM_CHECK
                && transport::is_closed_by_peer(&self.stream)
            {
                self.outbox.clear();
                self.end_intake(Closed::ByPeer);
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            let reading = matches!(self.intake, Intake::Reading) && self.has_capacity();
            let stalled = !self.outbox.is_empty() || (reading && !self.inbox.is_empty());
            if !reading && !matches!(self.intake, Intake::AwaitingMemory(..)) {
                self.frame_clock.restart(now);
            }
            let limit = self.settings.stall_limit;
            let late = reading && self.frame_clock.is_overdue(now, &self.inbox, limit);
            if late || (stalled && inactive_for >= limit) {
                return Poll::Ready(Closed::Stalled);
            }
            if self.must_release_memory(now, reading) {
                return Poll::Ready(Closed::Reclaimed);
            }
            let is_idle = self.in_flight.is_empty()
                && matches!(self.intake, Intake::Reading | Intake::Muted(_));
            let idle_limit = self.settings.idle_limit;
            if is_idle && idle_limit.is_some_and(|limit| inactive_for >= limit) {
                return Poll::Ready(Closed::Idle);
            }
            self.timer
                .as_mut()
                .reset(next_tick(now, &self.settings, &self.service));
            self.watch(now);
        }
        Poll::Pending
    }

    /// Brings the next tick forward if the connection holds much memory, or is admitting a
    /// request and so does not read the socket.
    fn watch(&mut self, now: Instant) {
        let is_admitting = matches!(self.intake, Intake::Admitting(..));
        if self.timer.deadline() > now + RECLAIM_CHECK && (is_admitting || self.is_watched()) {
            self.timer.as_mut().reset(now + RECLAIM_CHECK);
        }
    }
}

/// Returns the time of the next check of a connection's idle, stall and login timeouts.
pub(super) fn next_tick(
    now: Instant,
    settings: &ConnectionSettings,
    service: &impl Service,
) -> Instant {
    let limit = settings
        .idle_limit
        .unwrap_or(settings.stall_limit)
        .min(settings.stall_limit);
    let tick = now + (limit / 4).max(Duration::from_millis(10));
    service.login_deadline().unwrap_or(tick).min(tick)
}

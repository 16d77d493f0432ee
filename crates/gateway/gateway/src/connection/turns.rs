//! Shares the network threads between tenants (guarantee `tenant-fairness`).
//!
//! A connection that has used up its time slice must acquire a *turn* from a fair queue before each
//! further slice, until its work fits into one slice again. A tenant holds at most as many turns as
//! there are threads. So however many busy connections a tenant has, a request of another tenant
//! waits for about one slice.

use std::{
    future::poll_fn,
    task::{Context, Poll},
};

use tokio::time::Instant;

use super::{Closed, Connection, Intake, Service, transport};

impl<S: Service> Connection<S> {
    /// Serves requests until the connection closes, and returns the reason.
    pub(crate) async fn run(mut self) -> Closed {
        let mut turn = None;
        let mut is_busy = false;
        let closed = loop {
            let mut has_waited = true;
            let polled = poll_fn(|cx| {
                let _turn = turn.take();
                let before = self.last_progress;
                if !std::mem::take(&mut has_waited) && is_busy {
                    return Poll::Ready(None);
                }
                let polled = self.poll(cx);
                if self.last_progress != before {
                    is_busy = polled.is_ready();
                }
                polled
            });
            if let Some(closed) = polled.await {
                break closed;
            }
            if let Some(tenant) = self.service.tenant().cloned() {
                turn = Some(self.settings.turns.acquire(&tenant, 1).await);
            }
            // Yield, so that Tokio notices other ready sockets. It polls them only when it has no
            // task to run, or after 61 tasks.
            tokio::task::yield_now().await;
        };
        transport::close(&mut self.stream);
        closed
    }

    /// Serves the connection for one time slice. Returns `Ready(Some(reason))` if the connection
    /// has closed, and `Ready(None)` if the slice ended with work left.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Closed>> {
        self.slice_end = Instant::now() + self.settings.time_slice;
        self.poll_shutdown(cx);
        loop {
            let progress = match self.poll_progress(cx) {
                Ok(progress) => progress,
                Err(closed) => return Poll::Ready(Some(closed)),
            };
            if progress {
                self.last_progress = Instant::now();
                let unsent = self.outbox.bytes();
                let now = self.last_progress;
                self.response_timers.on_written(unsent, now, &self.metrics);
            }
            if self.in_flight.is_empty()
                && self.outbox.is_empty()
                && let Intake::Ended(closed) = &mut self.intake
            {
                return Poll::Ready(Some(std::mem::replace(closed, Closed::ByPeer)));
            }
            if !progress || self.last_progress >= self.slice_end {
                return match self.poll_timer(cx) {
                    Poll::Pending if progress => Poll::Ready(None),
                    polled => polled.map(Some),
                };
            }
        }
    }

    pub(super) fn is_slice_over(&self) -> bool {
        Instant::now() >= self.slice_end
    }
}

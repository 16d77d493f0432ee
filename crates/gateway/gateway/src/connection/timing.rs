//! Divides the latency of a connection's requests into Kafka's stages.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use ottla_wire::Api;

use crate::metrics::{GatewayMetrics, Stage};

/// Maximum number of unsent responses that are timed. For any further response, the measured
/// latency ends when it is ready instead of when it is sent.
const RESPONSES_MAX: usize = 256;

/// Measures the latency stages of one request until its response is ready.
#[derive(Clone, Copy)]
pub(super) struct RequestTimer {
    pub(super) api: Option<Api>,
    received: Instant,
    /// The time up to which the request's latency has been assigned to a stage.
    measured: Instant,
    /// Whether handling has started. From then on, waiting counts as remote time, not queue time.
    is_started: bool,
    queued: Duration,
    local: Duration,
}

impl RequestTimer {
    pub(super) fn new(received: Instant, now: Instant) -> RequestTimer {
        RequestTimer {
            api: None,
            received,
            measured: now,
            is_started: false,
            queued: now - received,
            local: Duration::ZERO,
        }
    }

    pub(super) fn on_admitted(&mut self, api: Option<Api>, now: Instant) {
        // Produce starts on admission. Other APIs queue behind the connection's earlier requests.
        self.api = api;
        self.is_started = api == Some(Api::Produce);
        self.local += now - self.measured;
        self.measured = now;
    }

    /// Accounts for one poll of the response, and for the wait before it.
    pub(super) fn on_polled(&mut self, began: Instant, now: Instant) {
        if !self.is_started {
            self.queued += began - self.measured;
        }
        self.local += now - began;
        self.measured = now;
        self.is_started = true;
    }
}

/// Measures how long the responses in a connection's send queue wait, oldest first.
#[derive(Default)]
pub(super) struct ResponseTimers {
    responses: VecDeque<Unsent>,
    /// The total size of `responses`.
    bytes: usize,
}

struct Unsent {
    api: Api,
    bytes: usize,
    received: Instant,
    ready: Instant,
    /// When this response reached the front of the send queue.
    started: Instant,
}

impl ResponseTimers {
    /// Records the latency of a request whose response is ready. `before` and `after` are the size
    /// of the send queue in bytes without and with that response.
    pub(super) fn on_ready(
        &mut self,
        request: &RequestTimer,
        before: usize,
        after: usize,
        metrics: &GatewayMetrics,
    ) {
        let Some((api, metrics)) = request.api.and_then(|api| Some((api, metrics.api(api)?)))
        else {
            return;
        };
        let received = request.received;
        let ready = request.measured;
        let remote = (ready - received).saturating_sub(request.queued + request.local);
        metrics.record_time(Stage::RequestQueue, request.queued);
        metrics.record_time(Stage::Local, request.local);
        metrics.record_time(Stage::Remote, remote);
        if before == after || self.responses.len() == RESPONSES_MAX {
            return metrics.record_time(Stage::Total, ready - received);
        }
        self.responses.push_back(Unsent {
            api,
            bytes: after.saturating_sub(self.bytes),
            received,
            ready,
            started: ready,
        });
        self.bytes = self.bytes.max(after);
    }

    /// Records the latency of the responses that are now fully written. `unsent` is the number of
    /// bytes left in the send queue.
    pub(super) fn on_written(&mut self, unsent: usize, now: Instant, metrics: &GatewayMetrics) {
        while let Some(first) = self.responses.front()
            && self.bytes - first.bytes >= unsent
        {
            if let Some(metrics) = metrics.api(first.api) {
                metrics.record_time(Stage::ResponseQueue, first.started - first.ready);
                metrics.record_time(Stage::ResponseSend, now - first.started);
                metrics.record_time(Stage::Total, now - first.received);
            }
            self.bytes -= first.bytes;
            self.responses.pop_front();
            if let Some(next) = self.responses.front_mut() {
                next.started = now;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LATENCY_BUCKETS_SECONDS;

    #[test]
    fn latency_of_pipelined_requests_is_split_into_stages() {
        let apis = [Api::Produce, Api::Fetch];
        let metrics = GatewayMetrics::new(Vec::new(), apis);
        let received = Instant::now();
        let at = |millis| received + Duration::from_millis(millis);
        let mut responses = ResponseTimers::default();
        for (api, (before, after)) in apis.into_iter().zip([(0, 40), (40, 100)]) {
            let mut request = RequestTimer::new(received, at(0));
            request.on_admitted(Some(api), at(1));
            request.on_polled(at(11), at(11));
            responses.on_ready(&request, before, after, &metrics);
        }
        for (millis, unsent) in [(50, 61), (111, 60), (611, 0)] {
            responses.on_written(unsent, at(millis), &metrics);
        }
        let bound =
            |counts: [u64; _]| LATENCY_BUCKETS_SECONDS[counts.iter().position(|n| *n > 0).unwrap()];
        let apis = metrics.snapshot().apis;
        assert_eq!(
            apis[0].buckets.map(bound),
            [1e-6, 0.001, 0.01, 1e-6, 0.1, 0.25]
        );
        assert_eq!(
            apis[1].buckets.map(bound),
            [0.01, 0.001, 1e-6, 0.1, 0.5, 1.0]
        );
    }
}

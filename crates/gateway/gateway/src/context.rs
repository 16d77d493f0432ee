//! The context passed to request handlers: broker handle, configuration and client identity.

mod access;
mod activity;
mod rights;
mod role;
mod route;
mod stale;

use std::{any::Any, sync::Arc, time::Duration};

use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use ottla_access::{Operation, ResourceType};
use ottla_broker::{Clock, MetadataCache};
use ottla_ledger::Usage;
use ottla_wire::{Api, ErrorCode, Message, RequestHeader, encode_response};

use crate::{
    GatewayConfig,
    abandoned::Senders,
    budgets::Budgets,
    connection::{MemoryPermit, Response},
    fetch_session::FetchSessions,
    limits::Connections,
    listener_gaps::ListenerGaps,
    metrics::{BudgetOwner, GatewayMetrics},
    outbox::File,
    peer::Peer,
    quota::{QuotaManager, Throttle},
    refresh_hints::RefreshHints,
    rejection_log::RejectionLog,
    revocations::Revocations,
    share_connection::ShareConnection,
    telemetry::{Clients, Identity},
    translate::error_code,
};

pub(crate) use activity::RECORDED_ERRORS_MAX;
pub(crate) use rights::{Rights, Session, guarded_call};
pub(crate) use role::{BrokerParts, Role};
pub(crate) use route::Routes;
pub use route::{Administration, Route};

/// The longest wait that a request gets for its timeout field: Kafka's default of
/// `connections.max.idle.ms`, after which Kafka closes the connection of a waiting request.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(600);

pub(crate) struct Shared {
    pub(crate) role: Role,
    pub(crate) metadata: MetadataCache,
    pub(crate) clock: Clock,
    pub(crate) clients: Arc<Clients>,
    pub(crate) config: GatewayConfig,
    pub(crate) metrics: Arc<GatewayMetrics>,
    pub(crate) sessions: FetchSessions,
    pub(crate) routes: Routes,
    pub(crate) admin: Box<dyn Administration>,
    pub(crate) rejections: RejectionLog,
    pub(crate) listener_gaps: ListenerGaps,
    pub(crate) revocations: Revocations,
    pub(crate) senders: Senders,
    pub(crate) quotas: Arc<QuotaManager>,
    pub(crate) tasks: TaskTracker,
    /// Cancelled when the gateway stops.
    pub(crate) shutdown: tokio_util::sync::CancellationToken,
    pub(crate) budgets: Budgets,
    pub(crate) connections: Arc<Connections>,
}

impl BudgetOwner for Shared {
    fn usage(&self) -> Vec<Usage> {
        let mut all = self.budgets.usage();
        all.extend(self.connections.usage());
        all.extend(self.sessions.usage());
        all.extend(self.role.parts().shares.usage());
        all.push(self.clients.usage());
        all.push(self.senders.usage());
        all.push(self.config.activity.usage());
        all
    }
}

/// What a handler knows besides the request body: the header, the client and its quotas, and the
/// node that serves it.
#[derive(Clone)]
pub struct RequestContext {
    pub(crate) shared: Arc<Shared>,
    pub peer: Arc<Peer>,
    pub header: Arc<RequestHeader>,
    /// The time at which the complete request was dispatched.
    pub(crate) arrived: Instant,
    /// Size of the request frame, which stays in memory until the response is ready.
    pub(crate) frame_bytes: usize,
    pub(crate) memory: MemoryPermit,
    /// What the request relies on. `None` if no right of it can end.
    pub(crate) rights: Option<Arc<Rights>>,
    /// The permission that each item of the request needs: the `each` rule of its route, if any.
    pub(crate) item_rule: Option<&'static ItemRule>,
    /// The client's quotas, or `None` if it has none.
    pub throttle: Option<Arc<Throttle>>,
    /// The connection of a ShareFetch or ShareAcknowledge request.
    pub(crate) share_connection: Option<Arc<ShareConnection>>,
    /// The metadata refresh hints for this connection, which steer its client away from a leader
    /// that has stopped responding. `None` on a controller.
    pub(crate) refresh_hints: Option<RefreshHints>,
}

/// The permission that an API requires on each item of a request.
pub(crate) type ItemRule = (Operation, &'static [ResourceType]);

impl RequestContext {
    pub fn clock(&self) -> &Clock {
        &self.shared.clock
    }

    /// Returns the clients that are connected to this node.
    pub fn clients(&self) -> &Clients {
        &self.shared.clients
    }

    /// Returns the listeners whose clients cannot reach every broker.
    pub fn listener_gaps(&self) -> &ListenerGaps {
        &self.shared.listener_gaps
    }

    pub fn identity(&self) -> Identity {
        Identity {
            principal: self.peer.principal.as_str().to_owned(),
            tenant: self.peer.tenant.clone(),
            address: (self.peer.address, self.peer.client.port).into(),
            client_id: self.peer.client.first_id(self.client_id()).to_owned(),
        }
    }

    pub fn config(&self) -> &GatewayConfig {
        &self.shared.config
    }

    pub fn version(&self) -> i16 {
        self.header.version
    }

    /// Returns the request's `client.id`, or an empty string if it is null.
    pub(crate) fn client_id(&self) -> &str {
        self.header.client_id.as_deref().unwrap_or_default()
    }

    /// Returns the client's address in Kafka's format, such as `/10.0.0.1`.
    pub(crate) fn client_host(&self) -> String {
        format!("/{}", self.peer.address)
    }

    /// Returns the request's arrival time plus `timeout_ms`, or plus ten minutes if that is less. A
    /// negative timeout counts as zero.
    pub fn deadline(&self, timeout_ms: i32) -> Instant {
        self.arrived + Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)).min(WAIT_MAX)
    }

    /// Returns the deadline for a controller command, which leaves the controller time to respond.
    pub fn controller_deadline(&self, timeout_ms: i32) -> Instant {
        self.deadline(timeout_ms)
            .max(self.arrived + self.config().controller_wait_min)
    }

    /// Returns the deadline for a request without a timeout field, based on `request.timeout.ms`.
    pub fn default_deadline(&self) -> Instant {
        self.arrived + Duration::from_millis(self.config().server.network.request_timeout_ms)
    }

    pub fn admin(&self) -> &dyn Any {
        &*self.shared.admin
    }

    /// Mutes the connection if the client is over a quota, and returns `throttle_time_ms`.
    pub fn apply_throttle(&self) -> i32 {
        let delay_ms = self.throttle.as_deref().map_or(0, Throttle::finish);
        if delay_ms > 0
            && matches!(self.header.api, Api::Fetch | Api::ShareFetch)
            && let Some(activity) = self.activity()
        {
            activity.on_throttle(Duration::from_millis(delay_ms.unsigned_abs().into()));
        }
        delay_ms
    }

    /// Encodes a response, after adapting and recording its errors. Closes the connection instead if
    /// its client has abandoned it.
    pub fn respond<R: Message>(&self, mut response: R) -> Response<File> {
        if self.is_abandoned() {
            return Response::Close;
        }
        let RequestHeader {
            api,
            version,
            correlation_id,
            ..
        } = *self.header;
        self.review_errors(&mut response);
        match encode_response(api, version, correlation_id, &response) {
            Ok(bytes) => Response::Bytes(bytes),
            Err(error) => {
                // An encoding failure is a handler bug: it set a field that this API version lacks.
                tracing::error!(%error, "encode response");
                Response::Close
            }
        }
    }

    /// Replaces the error codes that the request's API version lacks, and records the request and its
    /// errors. Returns their number.
    pub(crate) fn review_errors(&self, response: &mut impl Message) -> usize {
        let RequestHeader { api, version, .. } = *self.header;
        let mut errors = 0;
        response.visit_errors(&mut |site| {
            errors += 1;
            if errors <= RECORDED_ERRORS_MAX {
                self.record_error(&site);
            }
            if let Some(code) = ErrorCode::from_code(*site.code) {
                *site.code = error_code::for_api(api, version, code).code();
            }
        });
        self.record_metrics(errors);
        errors
    }

    /// Counts the request and its errors in the metrics. The connection measures its latency.
    pub(crate) fn record_metrics(&self, errors: usize) {
        if let Some(metrics) = self.shared.metrics.api(self.header.api) {
            metrics.record(errors);
        }
    }
}

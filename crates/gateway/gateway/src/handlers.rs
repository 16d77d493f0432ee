//! The route table of the gateway's own APIs, and the dispatch of a connection's requests.
//!
//! To serve another API, add a module with `async fn handle(&RequestContext, Request) -> Response`
//! and a row in the table. ApiVersions, request validation and metrics all derive from the table.
//! `route.rs` explains the authorization rule in each row.

use std::{
    fmt::Display,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::time::Instant;

use ottla_access::{Operation, Resource, ResourceType};
use ottla_budget::Budget;
use ottla_ledger::Tenant;
use ottla_security::ListenerSecurity;
use ottla_wire::{Api, HeaderError, HeaderSummary, decoded_bytes_of_frame, take_header};

use crate::{
    connection::{Call, MemoryPermit, Response, Service},
    context::{RequestContext, Rights, Route, Shared, guarded_call},
    forwarding,
    limits::ConnectionSlot,
    login::LoginGate,
    offload::Offload,
    outbox::File,
    peer::Peer,
    quota::{ConnectionThrottle, Throttle},
    refresh_hints::RefreshHints,
    request_time::timed_call,
    routes,
    share_connection::ShareConnection,
    telemetry::{Connected, Listing},
};

mod add_offsets_to_txn;
mod add_partitions_to_txn;
pub(crate) mod api_versions;
mod consumer_group_heartbeat;
mod denied;
mod end_txn;
mod fetch;
mod find_coordinator;
mod heartbeat;
mod init_producer_id;
mod join_group;
mod large;
mod leave_group;
mod list_offsets;
mod membership;
mod metadata;
mod offset_commit;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod sasl_authenticate;
mod sasl_handshake;
mod share_acknowledge;
mod share_fetch;
mod share_group_heartbeat;
mod streams_group_heartbeat;
mod sync_group;
mod txn_offset_commit;

/// The routes of the data, transaction and group APIs. [`Administration`](crate::Administration)
/// adds the routes of the admin APIs.
pub(crate) static ROUTES: &[Route] = routes! {
    Produce 3..=13 => produce::admit [each Write Topic | TransactionalId];
    Fetch 4..=18 => fetch::admit [each Read Topic];
    ListOffsets 0..=11 => list_offsets [each Describe Topic];
    Metadata 0..=13 => metadata [each Describe Topic];
    OffsetCommit 0..=10 => offset_commit [Read Group(group_id), each Read Topic];
    OffsetFetch 0..=10 => offset_fetch [each Describe Group | Topic];
    FindCoordinator 0..=6 => find_coordinator [each Describe Group | TransactionalId];
    JoinGroup 0..=9 => join_group [Read Group(group_id)];
    Heartbeat 0..=4 => heartbeat [Read Group(group_id)];
    LeaveGroup 0..=5 => leave_group [Read Group(group_id)];
    SyncGroup 0..=5 => sync_group [Read Group(group_id)];
    SaslHandshake 0..=1 => sasl_handshake [open] no_throttle_field;
    ApiVersions 0..=5 => api_versions [open];
    InitProducerId 0..=5 => init_producer_id [each Write TransactionalId];
    OffsetForLeaderEpoch 0..=4 => offset_for_leader_epoch [each Describe Topic];
    AddPartitionsToTxn 0..=3 => add_partitions_to_txn
        [Write TransactionalId(v3_and_below_transactional_id), each Write Topic];
    AddOffsetsToTxn 0..=4 => add_offsets_to_txn
        [Write TransactionalId(transactional_id), Read Group(group_id)];
    EndTxn 0..=5 => end_txn [Write TransactionalId(transactional_id)];
    TxnOffsetCommit 0..=6 => txn_offset_commit
        [Write TransactionalId(transactional_id), Read Group(group_id), each Read Topic];
    SaslAuthenticate 0..=2 => sasl_authenticate [open] no_throttle_field;
    ConsumerGroupHeartbeat 0..=1 => consumer_group_heartbeat
        [Read Group(group_id), each Describe Topic];
    ShareGroupHeartbeat 1..=1 => share_group_heartbeat [Read Group(group_id), each Describe Topic];
    ShareFetch 1..=2 => share_fetch::admit [each Read Group | Topic];
    ShareAcknowledge 1..=2 => share_acknowledge [each Read Group | Topic];
    StreamsGroupHeartbeat 0..=1 => streams_group_heartbeat
        [Read Group(group_id), each Create Topic | Cluster];
};

pub(crate) struct Handlers {
    shared: Arc<Shared>,
    peer: Arc<Peer>,
    /// The SASL state, if the listener uses SASL.
    login: Option<LoginGate>,
    /// Counts this connection against the connection limits. `None` for a client inside this node.
    slot: Option<ConnectionSlot>,
    /// Created by the first request to which a quota applies.
    throttle: Option<Arc<Mutex<ConnectionThrottle>>>,
    /// Created by the first request of a share session.
    share_connection: Option<Arc<ShareConnection>>,
    /// The state of this connection's metadata refresh hints. `None` on a controller.
    refresh_hints: Option<RefreshHints>,
    /// This connection's entry in the table of clients. Created by the first request after the
    /// login.
    listing: Option<Listing>,
    last_api: Option<Api>,
}

impl Handlers {
    pub(crate) fn new(
        shared: Arc<Shared>,
        peer: Peer,
        security: &ListenerSecurity,
        slot: Option<ConnectionSlot>,
    ) -> Handlers {
        let peer = Arc::new(peer);
        Handlers {
            login: LoginGate::new(&shared, &peer, security),
            slot,
            throttle: None,
            share_connection: None,
            refresh_hints: shared
                .role
                .as_broker()
                .map(|parts| RefreshHints::new(&parts.broker)),
            listing: None,
            last_api: None,
            shared,
            peer,
        }
    }

    /// Returns the quotas that apply to a request. No quota applies before a SASL login, so that an
    /// unauthenticated client cannot use up the quota of a client id.
    fn throttle_for(&mut self, client_id: &str) -> Option<Arc<Throttle>> {
        if self.peer.is_node || self.login_bytes_max().is_some() {
            return None;
        }
        let image = self.shared.metadata.load_full();
        let user = self.peer.principal.name();
        self.shared
            .quotas
            .throttle(&image.quotas, user, client_id, &mut self.throttle)
    }

    fn share_connection_for(&mut self, api: Api) -> Option<Arc<ShareConnection>> {
        let open = || {
            Arc::new(ShareConnection::new(
                self.shared.role.parts().shares.clone(),
                self.shared.shutdown.clone(),
            ))
        };
        matches!(api, Api::ShareFetch | Api::ShareAcknowledge)
            .then(|| Arc::clone(self.share_connection.get_or_insert_with(open)))
    }

    /// Adds the connection to the table of clients. Skips connections from inside this node or with
    /// a forwarded identity, and ApiVersions requests, which may precede the login.
    fn list(&mut self, cx: &RequestContext) {
        let is_client = self.slot.is_some() && cx.peer.forwarded_by.is_none();
        if is_client && cx.header.api != Api::ApiVersions {
            self.listing = Some(self.shared.clients.list(Connected {
                identity: cx.identity(),
                since: cx.clock().now(),
                client: Arc::clone(&cx.peer.client),
            }));
        }
    }

    /// Decodes and answers a large request on blocking threads.
    fn offload(&self, route: &'static Route, cx: RequestContext, body: BytesMut) -> Call<File> {
        let offload = Offload {
            slots: self.shared.budgets.large_requests.clone(),
            tenant: self.peer.tenant.clone(),
            tasks: self.shared.tasks.clone(),
        };
        offload.call(move || {
            let admit = || {
                (route.admit)(cx.clone(), body).unwrap_or_else(|error| {
                    let header = HeaderSummary::from(&*cx.header);
                    let versions = Some(route.versions);
                    let error = format!("decode: {error}");
                    cx.shared
                        .rejections
                        .log(&cx.peer, Some(&header), versions, &error);
                    cx.shared.metrics.requests_refused.fetch_add(1, Relaxed);
                    Call::Rejected
                })
            };
            timed_call(cx.throttle.clone(), || {
                guarded_call(cx.rights.clone(), admit)
            })
        })
    }

    fn reject(&self, header: Option<&HeaderSummary>, error: &dyn Display) -> Call<File> {
        let route =
            header.and_then(|header| self.shared.routes.find(Api::from_key(header.api_key)?));
        let supported = route.map(|route| route.versions);
        self.shared
            .rejections
            .log(&self.peer, header, supported, error);
        Call::Rejected
    }
}

impl Service for Handlers {
    type File = File;

    fn tenant(&self) -> Option<&Tenant> {
        let is_known = self.slot.as_ref().is_none_or(ConnectionSlot::is_logged_in);
        is_known.then_some(&self.peer.tenant)
    }

    fn decoded_bytes_max(&self, frame: &BytesMut) -> usize {
        match self.login_bytes_max() {
            // Before the login, a frame is a SASL message or a request that is mostly rejected
            // undecoded.
            Some(_) => frame.len(),
            None => decoded_bytes_of_frame(frame),
        }
    }

    fn login_bytes_max(&self) -> Option<usize> {
        self.login.as_ref()?.frame_bytes_max()
    }

    fn login_deadline(&self) -> Option<Instant> {
        self.login.as_ref()?.deadline()
    }

    fn take_mute(&mut self) -> Option<Instant> {
        self.throttle.as_ref()?.lock().mute_until.take()
    }

    fn on_closing(&mut self) {
        if let Some(activity) = self.peer.client.activity.get() {
            activity.close();
        }
        if let Some(connection) = self.share_connection.take() {
            connection.closing.cancel();
        }
    }

    fn on_admitted(&mut self) {
        // Re-authentication must not replace a forwarded identity with the node's own.
        if let Some(peer) = self.login.as_mut().and_then(LoginGate::on_admitted)
            && self.peer.forwarded_by.is_none()
        {
            if let Some(slot) = &mut self.slot {
                slot.log_in(&peer.tenant);
            }
            self.peer = peer;
        }
    }

    fn last_api(&self) -> Option<Api> {
        self.last_api
    }

    fn last_slot_budget(&self) -> Option<&Budget> {
        self.shared.budgets.response_slots(self.last_api?)
    }

    fn call(&mut self, mut frame: BytesMut, permit: &MemoryPermit) -> Call<File> {
        self.last_api = None;
        if self.tenant().is_none() && self.login_bytes_max().is_none() {
            return Call::Rejected; // The login has exceeded a connection limit.
        }
        if let Some(login) = &mut self.login
            && let Some(call) = login.intercept_frame(&mut frame)
        {
            return call;
        }
        let frame_bytes = frame.len();
        let header = match take_header(&mut frame) {
            Ok(header) => Arc::new(header),
            Err(HeaderError::UnsupportedApiVersions { correlation_id, .. }) => {
                let login = self.login.as_mut();
                let is_allowed = login.is_none_or(LoginGate::admit_api_versions);
                if !is_allowed {
                    return Call::Rejected;
                }
                let response = api_versions::unsupported(correlation_id);
                return Call::Admitted(Box::pin(std::future::ready(response)));
            }
            Err(error) => return self.reject(HeaderSummary::peek(&frame).as_ref(), &error),
        };
        self.last_api = Some(header.api);
        let summary = || HeaderSummary::from(&*header);
        let route = self
            .shared
            .routes
            .find(header.api)
            .filter(|route| route.versions.contains(header.version));
        let Some(route) = route else {
            return self.reject(
                Some(&summary()),
                &HeaderError::Unsupported {
                    api_key: header.api.key(),
                    api_version: header.version,
                },
            );
        };
        let throttle = self.throttle_for(header.client_id.as_deref().unwrap_or_default());
        let session = self.login.as_ref().and_then(LoginGate::session);
        let cx = RequestContext {
            memory: permit.clone(),
            rights: Rights::new(&self.shared, &self.peer, session),
            shared: Arc::clone(&self.shared),
            peer: Arc::clone(&self.peer),
            header: Arc::clone(&header),
            arrived: Instant::now(),
            frame_bytes,
            item_rule: route.item_rule.as_ref(),
            throttle: throttle.clone(),
            share_connection: self.share_connection_for(header.api),
            refresh_hints: self.refresh_hints.clone(),
        };
        if let Some(login) = &mut self.login
            && let Some(call) = login.intercept(&cx, &mut frame)
        {
            return call;
        }
        match forwarding::check(&cx, &frame, self.login_bytes_max().is_none()) {
            Ok(None) => {}
            Ok(Some(peer)) => self.peer = peer,
            Err(reason) => return self.reject(Some(&summary()), &reason),
        }
        if self.listing.is_none() {
            self.list(&cx);
        }
        if large::is_large(&cx, &frame, permit.decoded_bytes()) {
            return self.offload(route, cx, frame);
        }
        let rights = cx.rights.clone();
        let admit = || {
            (route.admit)(cx, frame).unwrap_or_else(|error| {
                self.reject(Some(&summary()), &format_args!("decode: {error}"))
            })
        };
        timed_call(throttle, || guarded_call(rights, admit))
    }
}

/// Converts the protocol's empty-string sentinel to `None`.
fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// Logs a response encoding failure and closes the connection.
impl From<ottla_wire::EncodeError> for Response<File> {
    fn from(error: ottla_wire::EncodeError) -> Response<File> {
        tracing::error!(%error, "encode response");
        Response::Close
    }
}

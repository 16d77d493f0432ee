//! The route table: the APIs and versions that the broker serves, and the handler of each.
//!
//! To serve another API, add a module with `async fn handle(&RequestContext, Request) -> Response`
//! and a row in the table. ApiVersions, request validation and metrics all derive from the table.

use std::{fmt::Display, sync::Arc};

use bytes::BytesMut;
use tokio::time::Instant;

use ottla_security::ListenerSecurity;
use ottla_wire::{
    Api, DecodeError, HeaderError, HeaderSummary, Versions, decode_request, decoded_bytes_of_frame,
    take_header,
};

use crate::{
    connection::{Call, Response, Service},
    context::{RequestContext, Shared},
    login::LoginGate,
    metrics::CountErrors,
    outbox::File,
    peer::Peer,
};

mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_user_scram_credentials;
mod api_versions;
mod config_changes;
mod configs;
mod controller_call;
mod create_acls;
mod create_partitions;
mod create_topics;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_topics;
mod describe_acls;
mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
mod elect_leaders;
mod end_txn;
mod fetch;
mod find_coordinator;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod join_group;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod logger_changes;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod sasl_authenticate;
mod sasl_handshake;
mod strays;
mod sync_group;
mod txn_offset_commit;
mod unregister_broker;
mod update_features;
mod write_txn_markers;

pub(crate) use produce::METADATA_WAITS_MAX;

/// One served API: its versions and its entry point.
pub(crate) struct Route {
    pub(crate) api: Api,
    versions: Versions,
    admit: Admit,
}

/// Decodes a request body and returns the work that produces its response.
type Admit = fn(RequestContext, BytesMut) -> Result<Call<File>, DecodeError>;

/// Builds the route table. A row names a handler module, or an [`Admit`] function for an API that
/// has its own codec.
macro_rules! routes {
    ($($api:ident $min:literal..=$max:literal => $module:ident $(::$admit:ident)?;)*) => {
        &[$(Route {
            api: Api::$api,
            versions: Versions { min: $min, max: $max },
            admit: routes!(@admit $module $($admit)?),
        }),*]
    };
    (@admit $module:ident $admit:ident) => { $module::$admit };
    (@admit $module:ident) => {
        |cx, body| {
            // Decode eagerly, so that a malformed request closes the connection immediately.
            let request = decode_request(cx.version(), body.freeze())?;
            Ok(Call::Admitted(Box::pin(async move {
                cx.respond(&$module::handle(&cx, request).await)
            })))
        }
    };
}

/// The served APIs, sorted by key. Any other API or version closes the connection.
pub(crate) static ROUTES: &[Route] = routes! {
    Produce 3..=13 => produce::admit;
    Fetch 4..=18 => fetch::admit;
    ListOffsets 1..=10 => list_offsets;
    Metadata 0..=13 => metadata;
    OffsetCommit 2..=9 => offset_commit;
    OffsetFetch 1..=9 => offset_fetch;
    FindCoordinator 0..=6 => find_coordinator;
    JoinGroup 0..=9 => join_group;
    Heartbeat 0..=4 => heartbeat;
    LeaveGroup 0..=5 => leave_group;
    SyncGroup 0..=5 => sync_group;
    DescribeGroups 0..=6 => describe_groups;
    ListGroups 0..=5 => list_groups;
    SaslHandshake 0..=1 => sasl_handshake;
    ApiVersions 0..=4 => api_versions;
    CreateTopics 2..=7 => create_topics;
    DeleteTopics 1..=6 => delete_topics;
    DeleteRecords 0..=2 => delete_records;
    InitProducerId 0..=5 => init_producer_id;
    OffsetForLeaderEpoch 2..=4 => offset_for_leader_epoch;
    AddPartitionsToTxn 0..=3 => add_partitions_to_txn;
    AddOffsetsToTxn 0..=4 => add_offsets_to_txn;
    EndTxn 0..=5 => end_txn;
    WriteTxnMarkers 1..=1 => write_txn_markers;
    TxnOffsetCommit 0..=5 => txn_offset_commit;
    DescribeAcls 1..=3 => describe_acls;
    CreateAcls 1..=3 => create_acls;
    DeleteAcls 1..=3 => delete_acls;
    DescribeConfigs 1..=4 => describe_configs;
    AlterConfigs 0..=2 => alter_configs;
    DescribeLogDirs 1..=4 => describe_log_dirs;
    SaslAuthenticate 0..=2 => sasl_authenticate;
    CreatePartitions 0..=3 => create_partitions;
    DeleteGroups 0..=2 => delete_groups;
    ElectLeaders 0..=2 => elect_leaders;
    IncrementalAlterConfigs 0..=1 => incremental_alter_configs;
    AlterPartitionReassignments 0..=1 => alter_partition_reassignments;
    ListPartitionReassignments 0..=0 => list_partition_reassignments;
    OffsetDelete 0..=0 => offset_delete;
    DescribeUserScramCredentials 0..=0 => describe_user_scram_credentials;
    AlterUserScramCredentials 0..=0 => alter_user_scram_credentials;
    DescribeQuorum 0..=2 => describe_quorum;
    UpdateFeatures 0..=2 => update_features;
    DescribeCluster 0..=2 => describe_cluster;
    DescribeProducers 0..=0 => describe_producers;
    UnregisterBroker 0..=0 => unregister_broker;
    DescribeTransactions 0..=0 => describe_transactions;
    ListTransactions 0..=2 => list_transactions;
    ListConfigResources 0..=1 => list_config_resources;
    DescribeTopicPartitions 0..=0 => describe_topic_partitions;
};

fn route(api: Api) -> Option<&'static Route> {
    ROUTES.iter().find(|route| route.api == api)
}

/// Returns the number of non-zero error codes.
fn count(codes: impl IntoIterator<Item = i16>) -> usize {
    codes.into_iter().filter(|code| *code != 0).count()
}

/// Dispatches one connection's requests to the API handlers.
pub(crate) struct Handlers {
    shared: Arc<Shared>,
    peer: Arc<Peer>,
    /// The SASL state, if the listener uses SASL.
    login: Option<LoginGate>,
}

impl Handlers {
    pub(crate) fn new(shared: Arc<Shared>, peer: Peer, security: &ListenerSecurity) -> Handlers {
        let peer = Arc::new(peer);
        Handlers {
            login: LoginGate::new(&shared, &peer, security),
            shared,
            peer,
        }
    }

    fn reject(&self, header: Option<&HeaderSummary>, error: &dyn Display) -> Call<File> {
        let route = header.and_then(|header| route(Api::from_key(header.api_key)?));
        let supported = route.map(|route| route.versions);
        self.shared
            .rejections
            .log(&self.peer, header, supported, error);
        Call::Rejected
    }
}

impl Service for Handlers {
    type File = File;

    fn decoded_bytes_max(&self, frame: &BytesMut) -> usize {
        decoded_bytes_of_frame(frame)
    }

    fn login_bytes_max(&self) -> Option<usize> {
        self.login.as_ref()?.frame_bytes_max()
    }

    fn login_deadline(&self) -> Option<Instant> {
        self.login.as_ref()?.deadline()
    }

    fn on_admitted(&mut self) {
        if let Some(peer) = self.login.as_mut().and_then(LoginGate::on_admitted) {
            self.peer = peer;
        }
    }

    fn call(&mut self, mut frame: BytesMut) -> Call<File> {
        if let Some(login) = &mut self.login
            && let Some(call) = login.intercept_frame(&mut frame)
        {
            return call;
        }
        let frame_bytes = frame.len();
        let header = match take_header(&mut frame) {
            Ok(header) => Arc::new(header),
            Err(HeaderError::UnsupportedApiVersions { correlation_id, .. }) => {
                if !self
                    .login
                    .as_mut()
                    .is_none_or(LoginGate::admit_api_versions)
                {
                    return Call::Rejected;
                }
                let response = api_versions::unsupported(correlation_id);
                return Call::Admitted(Box::pin(std::future::ready(response)));
            }
            Err(error) => return self.reject(HeaderSummary::peek(&frame).as_ref(), &error),
        };
        let summary = || HeaderSummary::from(&*header);
        let route = route(header.api).filter(|route| route.versions.contains(header.version));
        let Some(route) = route else {
            return self.reject(
                Some(&summary()),
                &HeaderError::Unsupported {
                    api_key: header.api.key(),
                    api_version: header.version,
                },
            );
        };
        let cx = RequestContext {
            shared: Arc::clone(&self.shared),
            peer: Arc::clone(&self.peer),
            header: Arc::clone(&header),
            arrived: Instant::now(),
            frame_bytes,
        };
        if let Some(login) = &mut self.login
            && let Some(call) = login.intercept(&cx, &mut frame)
        {
            return call;
        }
        (route.admit)(cx, frame)
            .unwrap_or_else(|error| self.reject(Some(&summary()), &format_args!("decode: {error}")))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_are_unique_and_within_the_versions_of_the_codecs() {
        assert!(ROUTES.is_sorted_by(|first, second| first.api < second.api));
        for Route { api, versions, .. } in ROUTES {
            assert!(api.versions().contains(versions.min), "{api:?}");
            assert!(api.versions().contains(versions.max), "{api:?}");
        }
        // `take_header` uses the codec's range to detect an ApiVersions request that is too new.
        let served = route(Api::ApiVersions).unwrap().versions;
        assert_eq!(served, Api::ApiVersions.versions());
    }
}

//! The other controllers: their addresses, connections and last response times.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};

use ottla_metadata::{ControllerAddress as Address, sessions::Dial};
use ottla_rpc::{
    Connector,
    controller::LoginReport,
    convert,
    login_check::{Node, ReportCache, Target},
    raft::{IdentifyReply, IdentifyRequest, RaftMessage, raft_client::RaftClient},
    waiting::identity_in,
};
use ottla_types::{BrokerId, Level, Levels};

use crate::{
    config::Voter, level::OwnLevel, links::Links, relation::Relation, replica_key::ReplicaKey,
};

/// The response header with which a controller acknowledges the ping of its leader.
pub(crate) const LEASE_HEADER: &str = "ottla-lease";
/// Largest raft message: one append of about 1 MiB, or one entry however large it is.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// The minimum timeout for a TCP connect to another controller.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// The HTTP/2 keep-alive settings. A dead peer is detected after the interval plus the timeout.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// Together with the keep-alive interval, this equals the default broker session timeout. A broken
/// connection counts as evidence that the node's broker is dead (guarantee `fast-failover`), so a
/// short pause of that machine must not break the connection.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_millis(2_000);

/// How long a controller may take to report its levels.
const LEVELS_TIMEOUT: Duration = Duration::from_secs(2);

/// What a controller says of `ottla.version`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerLevels {
    pub(crate) supported: Levels,
    pub(crate) finalized: Level,
}

impl PeerLevels {
    pub(crate) fn of(reply: &IdentifyReply) -> PeerLevels {
        PeerLevels {
            supported: Levels {
                min: convert::level(reply.min_level),
                max: convert::level(reply.max_level),
            },
            finalized: convert::level(reply.finalized_level),
        }
    }
}

/// Says why the controller `id`, which has reported `levels`, may be unable to run at `level`.
pub(crate) fn obstacle(id: BrokerId, levels: Option<PeerLevels>, level: Level) -> Option<String> {
    match levels.map(|levels| levels.supported) {
        Some(supported) if supported.check(level).is_ok() => None,
        Some(supported) => Some(format!("controller {id} supports {supported}")),
        None => Some(format!("controller {id} does not respond")),
    }
}

/// Returns the address with which a member joined the quorum.
type MemberAddress = Box<dyn Fn(BrokerId) -> Option<Address> + Send + Sync>;

/// Channels to the other controllers, by address.
pub(crate) struct Peers {
    me: ReplicaKey,
    voters: BTreeMap<BrokerId, Voter>,
    cluster_id: Arc<OnceLock<String>>,
    /// This quorum's lineage, once it is known.
    pub(crate) lineage: Arc<OnceLock<Bytes>>,
    pub(crate) level: Arc<OwnLevel>,
    /// A random number that distinguishes this process from a process that runs on a copy of its
    /// store.
    pub(crate) process_id: u64,
    pub(crate) links: Mutex<Links>,
    /// The source of the addresses of members that are not configured.
    membership: OnceLock<MemberAddress>,
    /// The `controller.quorum.voters` that each node last reported, with its directory id.
    voter_lists: Mutex<BTreeMap<BrokerId, (ReplicaKey, BTreeSet<BrokerId>)>>,
    connector: Connector,
    login_report: ReportCache,
    channels: Mutex<BTreeMap<String, Channel>>,
    responses: Mutex<BTreeMap<ReplicaKey, Instant>>,
    /// The time at which the connection to each controller last broke.
    broken: Mutex<BTreeMap<BrokerId, Instant>>,
}

impl Peers {
    pub(crate) fn new(
        me: ReplicaKey,
        voters: &[Voter],
        cluster_id: Arc<OnceLock<String>>,
        connector: Connector,
    ) -> Peers {
        let voters = voters
            .iter()
            .map(|voter| (voter.node_id, voter.clone()))
            .collect();
        Peers {
            me,
            voters,
            cluster_id,
            lineage: Arc::default(),
            level: Arc::new(OwnLevel::new(Levels::STABLE)),
            process_id: rand::random(),
            links: Mutex::new(Links::new(me.node_id, Instant::now())),
            membership: OnceLock::new(),
            voter_lists: Mutex::default(),
            connector,
            login_report: ReportCache::default(),
            channels: Mutex::default(),
            responses: Mutex::default(),
            broken: Mutex::default(),
        }
    }

    pub(crate) fn me(&self) -> ReplicaKey {
        self.me
    }

    pub(crate) fn voters(&self) -> &BTreeMap<BrokerId, Voter> {
        &self.voters
    }

    /// Returns the cluster id, or an empty string while it is unknown.
    pub(crate) fn cluster_id(&self) -> String {
        self.cluster_id.get().cloned().unwrap_or_default()
    }

    /// Returns whether `cluster_id` matches this cluster. An unknown id on either side matches.
    pub(crate) fn same_cluster(&self, cluster_id: &str) -> bool {
        cluster_id.is_empty() || self.cluster_id.get().is_none_or(|own| own == cluster_id)
    }

    /// Returns this quorum's lineage, which is empty while it is unknown.
    pub(crate) fn lineage(&self) -> Bytes {
        self.lineage.get().cloned().unwrap_or_default()
    }

    pub(crate) fn relation(&self, peer_lineage: &[u8]) -> Relation {
        Relation::of(&self.lineage(), peer_lineage)
    }

    pub(crate) fn follow_membership(&self, address_of: MemberAddress) {
        self.membership.get_or_init(|| address_of);
    }

    /// Returns a controller's configured address, or else the address with which it joined the
    /// quorum.
    pub(crate) fn address(&self, node_id: BrokerId) -> Option<Address> {
        let joined = || self.membership.get()?(node_id);
        self.voters
            .get(&node_id)
            .map(Voter::address)
            .or_else(joined)
    }

    /// Records the `controller.quorum.voters` of a configured controller or a member.
    pub(crate) fn record_voter_list(&self, from: ReplicaKey, list: &[i32]) {
        if self.address(from.node_id).is_some() {
            let list = list.iter().copied().map(BrokerId).collect();
            self.voter_lists.lock().insert(from.node_id, (from, list));
        }
    }

    pub(crate) fn voter_list_of(&self, key: ReplicaKey) -> Option<BTreeSet<BrokerId>> {
        let (reporter, list) = self.voter_lists.lock().get(&key.node_id).cloned()?;
        (reporter == key).then_some(list)
    }

    /// Tries a new login at each of the other `voters`.
    pub(crate) async fn check_logins(&self, voters: &BTreeSet<ReplicaKey>) -> LoginReport {
        let others = voters.iter().filter(|key| key.node_id != self.me.node_id);
        let targets = Vec::from_iter(others.map(|key| Target {
            node: Node::Controller(key.node_id),
            address: self.address(key.node_id).unwrap_or_default().to_string(),
            connector: &self.connector,
        }));
        let connectors = [&self.connector];
        let check = LoginReport::check(Node::Controller(self.me.node_id), &connectors, &targets);
        self.login_report.get_or_check(check).await
    }

    /// Returns a raft client for a configured controller or a member.
    pub(crate) fn client(&self, node_id: BrokerId) -> Option<RaftClient<Channel>> {
        self.client_at(&self.address(node_id)?)
    }

    /// Asks the controller at `address` for its identity, without sending a store report. A slow
    /// link extends `limit`.
    pub(crate) async fn identify(
        &self,
        address: &Address,
        limit: Duration,
    ) -> Result<IdentifyReply, Status> {
        let client = self.client_at(address);
        let mut client = client.ok_or_else(|| Status::unavailable("invalid address"))?;
        let limit = limit + self.extension_to(address);
        let reply = tokio::time::timeout(limit, client.identify(self.identify_request())).await;
        let reply = reply.map_err(|_| Status::deadline_exceeded("it does not respond"))?;
        Ok(reply?.into_inner())
    }

    /// Asks a configured controller or a member for its levels. Returns `None` if it does not respond.
    pub(crate) async fn levels_of(&self, node_id: BrokerId) -> Option<PeerLevels> {
        let reply = self.identify(&self.address(node_id)?, LEVELS_TIMEOUT).await;
        let reply = reply.map_or_else(|status| identity_in(&status), Some)?;
        let is_expected = reply.node_id == node_id.get() && self.same_cluster(&reply.cluster_id);
        is_expected.then(|| PeerLevels::of(&reply))
    }

    /// Returns a raft client for an address, or `None` if the address is invalid.
    pub(crate) fn client_at(&self, address: &Address) -> Option<RaftClient<Channel>> {
        let mut channels = self.channels.lock();
        let key = address.to_string();
        let channel = match channels.get(&key) {
            Some(channel) => channel.clone(),
            None => {
                let channel = self.connector.connect_lazy(&key, set_timeouts).ok()?;
                channels.insert(key, channel.clone());
                channel
            }
        };
        let client = RaftClient::new(channel);
        Some(
            client
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX),
        )
    }

    /// Wraps `body` in a raft message from this controller to `to`.
    pub(crate) fn envelope(&self, to: ReplicaKey, body: impl Into<Bytes>) -> RaftMessage {
        RaftMessage {
            cluster_id: self.cluster_id(),
            from_node_id: self.me.node_id.get(),
            from_directory_id: convert::uuid_bytes(self.me.directory_id),
            to_node_id: to.node_id.get(),
            to_directory_id: convert::uuid_bytes(to.directory_id),
            finalized_level: self.level.get().0.into(),
            body: body.into(),
            lineage: self.lineage(),
        }
    }

    pub(crate) fn identify_request(&self) -> IdentifyRequest {
        IdentifyRequest {
            node_id: self.me.node_id.get(),
            directory_id: convert::uuid_bytes(self.me.directory_id),
            cluster_id: self.cluster_id(),
            report: Bytes::new(),
            lineage: self.lineage(),
            process_id: self.process_id,
            configured_voters: self.voters.keys().map(|id| id.get()).collect(),
        }
    }

    pub(crate) fn record_response(&self, replica: ReplicaKey) {
        self.responses.lock().insert(replica, Instant::now());
    }

    /// Pings a controller with a call that waits for neither Raft nor a disk. Returns `None`
    /// without a response, and otherwise whether the peer has extended this leader's lease.
    pub(crate) async fn ping(&self, replica: ReplicaKey) -> Option<bool> {
        let mut client = self.client(replica.node_id)?;
        let request = self.envelope(replica, Vec::new());
        let response = client.watch(request).await.ok()?;
        Some(response.metadata().contains_key(LEASE_HEADER))
    }

    /// Probes `address` by opening and closing a TCP connection.
    pub(crate) async fn dial(&self, address: &str, limit: Duration) -> Dial {
        self.connector.dial(address, limit + self.extension()).await
    }

    /// Returns the extra time that this controller needs to reach a majority of the voters.
    pub(crate) fn extension(&self) -> Duration {
        self.links.lock().extension(Instant::now())
    }

    /// Returns the extra time that a call to the controller at `address` needs.
    pub(crate) fn extension_to(&self, address: &Address) -> Duration {
        let is_there = |id| self.address(id).as_ref() == Some(address);
        let own = self.links.lock().extension_to(is_there);
        own.unwrap_or_else(|| self.extension())
    }

    /// Records that the stream to a controller has closed, which may mean that its process died.
    pub(crate) fn broke(&self, node_id: BrokerId) {
        self.broken.lock().insert(node_id, Instant::now());
    }

    /// Returns whether the connection to a controller broke and it has not responded since.
    pub(crate) fn is_lost(&self, node_id: BrokerId) -> bool {
        let Some(broke) = self.broken.lock().get(&node_id).copied() else {
            return false;
        };
        let responses = self.responses.lock();
        !responses
            .iter()
            .any(|(replica, at)| replica.node_id == node_id && *at > broke)
    }

    pub(crate) fn last_response(&self, replica: ReplicaKey) -> Option<Instant> {
        self.responses.lock().get(&replica).copied()
    }
}

fn set_timeouts(endpoint: Endpoint) -> Endpoint {
    endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_address_is_written_in_brackets() {
        let host = "::1".to_owned();
        let port = 9093;
        assert_eq!(Address { host, port }.to_string(), "[::1]:9093");
    }

    #[tokio::test]
    async fn a_node_counts_as_lost_from_the_end_of_its_stream_until_its_next_response() {
        let replica = |node| ReplicaKey {
            node_id: BrokerId(node),
            directory_id: uuid::Uuid::nil(),
        };
        let peers = Peers::new(replica(1), &[], Arc::default(), Connector::default());
        assert!(!peers.is_lost(BrokerId(2)));
        peers.record_response(replica(2));
        peers.broke(BrokerId(2));
        assert!(peers.is_lost(BrokerId(2)) && !peers.is_lost(BrokerId(3)));
        peers.record_response(replica(3));
        assert!(peers.is_lost(BrokerId(2)));
        peers.record_response(replica(2));
        assert!(!peers.is_lost(BrokerId(2)));
    }
}

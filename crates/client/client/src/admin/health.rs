//! Queries every broker to build a [`Health`] report.
//!
//! A broker's metadata shows a failure only after seconds, and never changes without a controller
//! quorum. A node therefore counts as up only if it has responded, to this client or to the active
//! controller, since the check began.

mod reports;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, sleep};

use ottla_types::{BrokerId, LinkState, MoveState};
use ottla_wire::{
    ErrorCode,
    messages::{DescribeHealthRequest, DescribeHealthResponse},
};

use super::{
    Admin, AdminError, BalancerScope, ConfigResource, QuorumDescription,
    route::{RetryPolicy, check_response},
};
use crate::{
    error::RequestError,
    health::{Health, Link, LinkKind, NodeStatus, PartitionHealth, PartitionStatus},
    metadata::{Metadata, TopicPartition},
};

/// A broker that does not respond to a small request within this time is unreachable.
const RESPONSE_LIMIT: Duration = Duration::from_secs(3);
/// Timeout for requests whose response lists every partition.
const LISTING_LIMIT: Duration = Duration::from_secs(10);
/// How long to wait for proof that the controller quorum works. It must be well above 500 ms, the
/// interval at which Kafka's idle voters fetch.
const QUORUM_LIMIT: Duration = Duration::from_secs(2);
/// How long to wait for the controller quorum in a second check, if a broker reports saturation.
/// The metadata log may be on that broker's overloaded disk, and so be slow without having failed.
const SATURATED_QUORUM_LIMIT: Duration = Duration::from_secs(10);
const QUORUM_POLL: Duration = Duration::from_millis(50);
/// How long to wait for a network link whose state is unknown because its ping is still unanswered.
/// After this time, the brokers report a dead link as silent.
const LINKS_LIMIT: Duration = Duration::from_secs(3);
/// How long to wait for a silent network link to recover, in case its target has just restarted.
const SILENT_LIMIT: Duration = Duration::from_secs(1);
const LINKS_POLL: Duration = Duration::from_millis(100);
const TOPICS_PER_REQUEST: usize = 1000;

/// The results of querying one broker that responded.
#[derive(Default)]
struct Probe {
    fenced: Vec<BrokerId>,
    has_failed_disk: bool,
    /// The topics of the broker's replicas, including topics that the caller may not describe.
    topics: BTreeSet<Arc<str>>,
    /// The broker's report about itself; empty if the broker does not support DescribeHealth.
    own: DescribeHealthResponse,
    /// The active controller and each controller's status. `None` unless the active controller has
    /// heard from a majority of the voters.
    quorum: Option<(BrokerId, BTreeMap<BrokerId, NodeStatus>)>,
    is_stale: bool,
    unchecked: Vec<String>,
}

impl Probe {
    /// Returns whether the broker or a controller still lacked the latest metadata at the timeout.
    fn found_lag(&self) -> bool {
        let mut controllers = self.quorum.iter().flat_map(|(_, all)| all.values());
        self.is_stale
            || controllers
                .any(|status| matches!(status, NodeStatus::Lagging | NodeStatus::Unreachable))
    }
}

impl Admin {
    /// Checks the controller quorum and every broker, network link and partition. Failures to check
    /// something are part of the result. The call takes about 0.1 s on a healthy Ottla cluster, and
    /// about 3 s if nodes or links do not respond. If a broker's disk is saturated, the call waits
    /// up to 10 s more for the quorum.
    ///
    /// The caller needs DESCRIBE on the cluster and on all topics. Only Ottla brokers
    /// report links, hangs, a full disk or a controlled shutdown.
    pub fn health(&self) -> BoxFuture<'_, Health> {
        Box::pin(async move {
            let mut health = Health::default();
            let began = Instant::now();
            let ids = match self.current_brokers().await {
                Ok(ids) => ids,
                Err(error) => {
                    let reason = match error {
                        AdminError::Request(RequestError::NotSentInTime) => {
                            format!(
                                "no response from {}",
                                self.cluster.config().bootstrap.join(",")
                            )
                        }
                        error => error.to_string(),
                    };
                    health.unchecked.push(format!("the cluster: {reason}"));
                    return health;
                }
            };
            health
                .brokers
                .extend(ids.iter().map(|id| (*id, NodeStatus::Unreachable)));
            let mut responding = self.probe_all(&ids, began, QUORUM_LIMIT).await;
            let is_saturated = |probe: &Probe| !probe.own.saturations.is_empty();
            if responding.values().any(is_saturated) && responding.values().any(Probe::found_lag) {
                responding = self
                    .probe_all(&ids, Instant::now(), SATURATED_QUORUM_LIMIT)
                    .await;
            }
            if let Some(source) = survey_nodes(&mut health, &responding) {
                self.add_links(&mut health, LINKS_LIMIT).await;
                let topics = responding.values().flat_map(|probe| &probe.topics);
                let admin = self.pinned_to(source).timeout(LISTING_LIMIT);
                if let Err(error) = admin.survey_topics(&mut health, topics.collect()).await {
                    health.unchecked.push(format!("the partitions: {error}"));
                }
            }
            health
        })
    }

    /// Asks one broker whether it knows that its metadata is stale, and returns the reason if so.
    /// The call costs one round trip.
    pub fn staleness(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async move {
            let admin = self.clone().timeout(self.timeout.min(RESPONSE_LIMIT));
            let own = admin.describe_health(Duration::ZERO).await.ok()?;
            own.stale.map(|reason| reason.to_string())
        })
    }

    /// Returns each broker's flags, as in [`Health::flags`]. The result is empty if the caller
    /// lacks DESCRIBE on the cluster.
    ///
    /// # Errors
    /// No broker responded.
    pub async fn broker_flags(&self) -> Result<BTreeMap<BrokerId, Vec<String>>, AdminError> {
        Ok(flags(&self.describe_health(Duration::ZERO).await?))
    }

    /// Returns one broker's entry of [`Health::degraded_dirs`].
    ///
    /// # Errors
    /// The broker did not respond.
    pub async fn degraded_dirs(
        &self,
        broker: BrokerId,
    ) -> Result<BTreeMap<String, String>, AdminError> {
        let admin = self.pinned_to(broker).timeout(self.timeout);
        Ok(degraded_dirs(&admin.describe_health(Duration::ZERO).await?))
    }

    /// Returns a partial [`Health`] with what `brokers` report about themselves, such as
    /// [`Health::degradations`], [`Health::possible_losses`] and [`Health::links`]. Omits brokers
    /// that do not respond. The call costs one round trip.
    pub fn self_reports(&self, brokers: Vec<BrokerId>) -> BoxFuture<'_, Health> {
        Box::pin(async move {
            // Fetch the metadata first, because a new client does not know the brokers' addresses
            // yet.
            let _ = self.brokers(self.deadline()).await;
            let calls = brokers.into_iter().map(|id| async move {
                let admin = self.pinned_to(id).timeout(self.timeout);
                Some((id, admin.describe_health(Duration::ZERO).await.ok()?))
            });
            let mut health = Health::default();
            for (id, own) in join_all(calls).await.into_iter().flatten() {
                reports::add_own(&mut health, id, &own);
                health.links.extend(own.links.iter().map(reports::link));
            }
            health
        })
    }

    /// Fills in [`Health::links`] for the nodes that `health` lists as responding. Also adds a
    /// broker as not registered if its node is a voter with the broker role but is missing from
    /// `health`. Waits at most `limit` for links that are not up.
    pub fn add_links<'a>(&'a self, health: &'a mut Health, limit: Duration) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let began = Instant::now();
            let mut seen_up = BTreeMap::new();
            loop {
                let elapsed = began.elapsed();
                let is_complete = self.read_links(health).await;
                for link in &mut health.links {
                    let key = (link.kind, link.from, link.to);
                    if link.state == LinkState::Up {
                        seen_up.insert(key, link.clone());
                    } else if let Some(earlier) = seen_up.get(&key) {
                        link.clone_from(earlier);
                    }
                }
                let is_awaited = |link: &Link| match link.state {
                    LinkState::Silent => elapsed < SILENT_LIMIT.min(limit),
                    LinkState::Unknown => elapsed < limit,
                    LinkState::Up => false,
                };
                if !is_complete || !health.links.iter().any(is_awaited) {
                    return;
                }
                sleep(LINKS_POLL).await;
            }
        })
    }

    /// Asks each responding broker for its network links, and stores them in `health`. Returns
    /// false if a broker did not report its links.
    async fn read_links(&self, health: &mut Health) -> bool {
        let mut brokers = Vec::from_iter(health.brokers.keys().copied());
        brokers.retain(|id| health.responds(LinkKind::Replication, *id));
        let healthiest = brokers.iter().copied().max_by_key(|id| health.brokers[id]);
        let calls = brokers.iter().map(|id| async move {
            let request =
                DescribeHealthRequest::default().with_include_voters(healthiest == Some(*id));
            self.pinned_to(*id).request_health(request).await
        });
        let mut links = Vec::new();
        let mut is_complete = true;
        for (id, response) in brokers.iter().zip(join_all(calls).await) {
            match response {
                Ok(own) => {
                    links.extend(own.links.iter().map(reports::link));
                    reports::add_unregistered(health, &own);
                }
                Err(error) => {
                    health
                        .unchecked
                        .push(format!("the links of broker {id}: {error}"));
                    is_complete = false;
                }
            }
        }
        links.retain(|link| {
            [link.from, link.to]
                .iter()
                .all(|id| health.responds(link.kind, *id))
        });
        links.sort_by_key(|link| (link.kind, link.from, link.to));
        health.links = links;
        is_complete
    }

    /// Returns the reassignments that make no progress, as in [`Health::blocked_moves`]. The result
    /// is empty if the cluster has no balancer.
    ///
    /// # Errors
    /// The active controller did not respond.
    pub async fn blocked_moves(&self) -> Result<Vec<(String, TopicPartition)>, AdminError> {
        let rows = match self.describe_balancer(BalancerScope::Cluster).await {
            Ok(status) => status.partitions,
            Err(error) if is_unsupported(&error) || is_level_too_low(&error) => Vec::new(),
            Err(error) => return Err(error),
        };
        let blocked = rows
            .iter()
            .filter(|row| row.state.parse() == Ok(MoveState::Blocked) && !row.target.is_empty());
        let blocked = blocked.map(|row| {
            (
                row.reason.to_string(),
                TopicPartition::new(row.topic.as_str(), row.partition),
            )
        });
        Ok(blocked.collect())
    }

    /// Asks every broker that the metadata lists as live to confirm its metadata with the
    /// controller quorum. Returns the brokers that are unreachable or stale, each with a reason.
    /// Unlike [`Admin::staleness`], this finds failures that the cluster itself has not detected
    /// yet.
    pub fn unconfirmed_brokers(&self) -> BoxFuture<'_, BTreeMap<BrokerId, (NodeStatus, String)>> {
        Box::pin(async move {
            let ids = Vec::from_iter(self.cluster.metadata().brokers.keys().copied());
            let checks = ids.into_iter().map(|id| async move {
                let finding = match self.pinned_to(id).describe_health(QUORUM_LIMIT).await {
                    Ok(own) => (NodeStatus::Stale, own.stale?.to_string()),
                    Err(_) => {
                        let reason = format!("broker {id} is listed as live, but does not respond");
                        (NodeStatus::Unreachable, reason)
                    }
                };
                Some((id, finding))
            });
            join_all(checks).await.into_iter().flatten().collect()
        })
    }

    /// Returns a client that sends every request to `broker`, without retries.
    fn pinned_to(&self, broker: BrokerId) -> Admin {
        let mut admin = self.clone().timeout(RESPONSE_LIMIT);
        admin.pinned = Some(broker);
        admin
    }

    async fn current_brokers(&self) -> Result<Vec<BrokerId>, AdminError> {
        let deadline = Instant::now() + RESPONSE_LIMIT;
        self.cluster.refresh(deadline).await?;
        self.brokers(deadline).await
    }

    /// Sends DescribeHealth. Unless `confirm` is zero, the broker first proves that its metadata is
    /// current: it commits an entry to the metadata log and waits up to `confirm` to read it back.
    async fn describe_health(
        &self,
        confirm: Duration,
    ) -> Result<DescribeHealthResponse, AdminError> {
        let timeout_ms = i32::try_from(confirm.as_millis()).unwrap_or(i32::MAX);
        let request = DescribeHealthRequest::default().with_confirm_timeout_ms(timeout_ms);
        self.request_health(request).await
    }

    async fn request_health(
        &self,
        request: DescribeHealthRequest,
    ) -> Result<DescribeHealthResponse, AdminError> {
        let build = |_| request.clone();
        let sent = self.send_to_any(RetryPolicy::Always, build, |_| ErrorCode::None);
        match sent.await {
            Ok(own) => check_response(own.error_code, own.error_message.as_ref()).map(|()| own),
            Err(error) if is_unsupported(&error) => Ok(DescribeHealthResponse::default()),
            Err(error) => Err(error),
        }
    }

    /// Queries all brokers in `ids` concurrently, and returns the results of those that respond.
    async fn probe_all(
        &self,
        ids: &[BrokerId],
        began: Instant,
        quorum_limit: Duration,
    ) -> BTreeMap<BrokerId, Probe> {
        let probes = ids.iter().map(|&id| async move {
            let admin = self
                .pinned_to(id)
                .timeout(quorum_limit + RESPONSE_LIMIT - QUORUM_LIMIT);
            Some((id, admin.probe(id, began, quorum_limit).await.ok()?))
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Queries one broker about itself, its disks and the controller quorum. Fails if the broker
    /// does not respond.
    async fn probe(
        self,
        id: BrokerId,
        began: Instant,
        quorum_limit: Duration,
    ) -> Result<Probe, AdminError> {
        let mut probe = Probe {
            own: self.describe_health(quorum_limit).await?,
            fenced: self.fenced_brokers().await?,
            ..Probe::default()
        };
        probe.is_stale = probe.own.stale.is_some();
        let lister = self.clone().timeout(LISTING_LIMIT);
        match lister.describe_log_dirs(id).await {
            Ok(dirs) => {
                probe.has_failed_disk = dirs.iter().any(|dir| dir.error.is_some());
                let replicas = dirs.iter().flat_map(|dir| dir.replicas.keys());
                probe.topics = replicas
                    .map(|partition| Arc::clone(&partition.topic))
                    .collect();
            }
            Err(error) => probe.unchecked.push(unchecked("the disks", &error)),
        }
        if !probe.is_stale {
            match self.confirm_quorum(began, quorum_limit).await {
                Err(error) if is_denied(&error) || is_unsupported(&error) => {
                    probe
                        .unchecked
                        .push(unchecked("the controller quorum", &error));
                }
                Ok(Some(quorum)) => probe.quorum = Some(quorum),
                Ok(None) | Err(_) => probe.is_stale = true,
            }
        }
        Ok(probe)
    }

    /// Polls until the active controller has heard from every voter since `began`, for at most
    /// `limit`. Returns the active controller and each controller's status, or `None` if it has not
    /// heard from a majority.
    async fn confirm_quorum(
        &self,
        began: Instant,
        limit: Duration,
    ) -> Result<Option<(BrokerId, BTreeMap<BrokerId, NodeStatus>)>, AdminError> {
        let deadline = Instant::now() + limit;
        let mut committed = None;
        loop {
            let elapsed = began.elapsed();
            let quorum = self.describe_quorum().await?;
            let committed = *committed.get_or_insert(quorum.high_watermark);
            let statuses = quorum.statuses(elapsed, committed);
            // Stop early if the only missing voters have been silent for longer than
            // RESPONSE_LIMIT.
            let is_settled = statuses == quorum.statuses(RESPONSE_LIMIT.max(elapsed), 0);
            if is_settled || Instant::now() >= deadline {
                let leader = quorum.leader.filter(|_| Health::has_majority(&statuses));
                return Ok(leader.map(|leader| (leader, statuses)));
            }
            sleep(QUORUM_POLL).await;
        }
    }

    /// Adds the state of every partition to `health`. `stored` are the topics that were found on
    /// the brokers' disks.
    async fn survey_topics(
        &self,
        health: &mut Health,
        mut stored: BTreeSet<&Arc<str>>,
    ) -> Result<(), AdminError> {
        let mut metadata = self.describe_topics(None).await?;
        // A topic that is on disk but not in the metadata is hidden by an ACL, or was just deleted.
        stored.retain(|name| !metadata.topics.contains_key(*name));
        if !stored.is_empty() {
            let names = Vec::from_iter(stored.iter().map(|name| &***name));
            let others = self.describe_topics(Some(&names)).await?.topics;
            let denied = Some(ErrorCode::TopicAuthorizationFailed);
            if others.values().any(|topic| topic.error == denied) {
                let reason = "every topic: it needs DESCRIBE on all topics";
                health.unchecked.push(reason.to_owned());
            }
        }
        let min_isrs = self.min_isrs(&mut metadata).await?;
        let mut all = metadata
            .topics
            .values()
            .flat_map(|topic| topic.partitions.values());
        let moving = if all.any(|partition| partition.isr.len() < partition.replicas.len()) {
            self.list_reassignments().await.unwrap_or_default()
        } else {
            BTreeMap::new()
        };
        for (name, topic) in &metadata.topics {
            if let (Some(error), true) = (topic.error, topic.partitions.is_empty()) {
                health.unchecked.push(format!("topic {name}: {error}"));
            }
            for (index, state) in &topic.partitions {
                let partition = TopicPartition::new(Arc::clone(name), *index);
                let reassignment = moving.get(&partition);
                let min_isr = min_isrs.get(&**name).copied();
                let found = partition_health(partition, state, reassignment, min_isr);
                health.partitions.push(found);
                // A replica's broker that the metadata omits is down. Kafka before 4.0 has no other
                // way to list fenced brokers.
                for id in state
                    .replicas
                    .iter()
                    .filter(|id| !metadata.brokers.contains_key(id))
                {
                    health.brokers.insert(*id, NodeStatus::Down);
                }
            }
        }
        self.add_elrs(&mut health.partitions).await;
        if !moving.is_empty() {
            match self.blocked_moves().await {
                Ok(blocked) => health.blocked_moves = blocked,
                Err(error) => health.unchecked.push(unchecked("the moves", &error)),
            }
        }
        health
            .notices
            .extend(capped_min_isr(&health.partitions, &min_isrs));
        for id in metadata.brokers.keys() {
            if !health.brokers.contains_key(id) {
                health
                    .unchecked
                    .push(format!("broker {id}: it has only just joined"));
            }
        }
        Ok(())
    }

    /// Fills in the eligible leader replicas (ELR), which only partitions below min ISR have. If
    /// the request fails, the ELRs stay empty, which can only make a node look less safe to stop.
    async fn add_elrs(&self, partitions: &mut [PartitionHealth]) {
        let short = partitions
            .iter()
            .filter(|state| state.status == PartitionStatus::BelowMinIsr);
        let mut topics = Vec::from_iter(short.map(|state| &*state.partition.topic));
        topics.dedup();
        if topics.is_empty() {
            return;
        }
        let mut described = self.describe_partitions(&topics).await.unwrap_or_default();
        for state in partitions {
            if let Some(found) = described.remove(&state.partition) {
                state.elr = found.eligible_leader_replicas;
            }
        }
    }

    /// Returns `min.insync.replicas` of each topic whose configs the caller may read. Removes
    /// topics from `metadata` if they turn out to have been deleted.
    async fn min_isrs(
        &self,
        metadata: &mut Metadata,
    ) -> Result<BTreeMap<String, usize>, AdminError> {
        const KEY: &str = "min.insync.replicas";
        let names = metadata.topics.keys();
        let topics = Vec::from_iter(names.map(|name| ConfigResource::Topic(name.to_string())));
        let mut found = BTreeMap::new();
        for topics in topics.chunks(TOPICS_PER_REQUEST) {
            for described in self
                .describe_configs_of(topics, Some(&[KEY]), false)
                .await?
            {
                if let (ConfigResource::Topic(name), Err(error)) = &described
                    && error.code == ErrorCode::UnknownTopicOrPartition
                {
                    metadata.topics.remove(name.as_str());
                } else if let (ConfigResource::Topic(name), Ok(configs)) = described
                    && let Some(value) = configs.get(KEY).and_then(|config| config.value.as_ref())
                    && let Ok(value) = value.trim().parse()
                {
                    found.insert(name, value);
                }
            }
        }
        Ok(found)
    }
}

/// Classifies one partition. `min_isr` is the topic's `min.insync.replicas`, if it is known.
fn partition_health(
    partition: TopicPartition,
    state: &crate::Partition,
    reassignment: Option<&crate::Reassignment>,
    min_isr: Option<usize>,
) -> PartitionHealth {
    let adding = reassignment.map_or(0, |moving| {
        let out_of_sync = moving.adding.iter().filter(|id| !state.isr.contains(id));
        out_of_sync.count()
    });
    let removing = reassignment.map_or(0, |moving| moving.removing.len());
    let replicas = state.replicas.len();
    let in_sync = state.isr.len();
    let factor = replicas.saturating_sub(adding.max(removing));
    let min_isr = min_isr.map(|min| factor.min(min));
    let has_leader = state.leader.is_some();
    PartitionHealth {
        status: PartitionStatus::of(has_leader, replicas, in_sync, adding, min_isr.unwrap_or(1)),
        leader: state.leader,
        replicas: state.replicas.clone(),
        isr: state.isr.clone(),
        elr: Vec::new(),
        partition,
        min_isr,
    }
}

/// Adds the state of the controller quorum and of each node to `health`. Returns the broker with
/// the most recent metadata, or `None` if every broker's metadata is stale.
fn survey_nodes(health: &mut Health, probes: &BTreeMap<BrokerId, Probe>) -> Option<BrokerId> {
    let current = || probes.iter().filter(|(_, probe)| !probe.is_stale);
    let is_leader =
        |id: &BrokerId, probe: &Probe| probe.quorum.as_ref().is_some_and(|quorum| quorum.0 == *id);
    let source = current().max_by_key(|(id, probe)| (is_leader(id, probe), probe.quorum.is_some()));
    health.lacks_quorum = source.is_none() && !probes.is_empty();
    for (id, probe) in probes {
        reports::add_own(health, *id, &probe.own);
        let conditions = [
            (probe.is_stale, NodeStatus::Stale),
            (probe.has_failed_disk, NodeStatus::FailedDisk),
            (probe.own.no_space, NodeStatus::FullDisk),
            (probe.own.shutting_down, NodeStatus::ShuttingDown),
        ];
        let found = conditions
            .into_iter()
            .filter_map(|(applies, status)| applies.then_some(status));
        let worst = found.chain(health.worst_degradation(*id)).min();
        health.brokers.insert(*id, worst.unwrap_or(NodeStatus::Up));
        health.degraded_dirs.insert(*id, degraded_dirs(&probe.own));
        if probe.own.strays > probe.own.possible_losses {
            health.notices.push(format!(
                "broker {id} keeps records that the cluster does not serve (see `ottla stray list`)"
            ));
        }
        for problem in &probe.own.bucket_problems {
            let problems = health.bucket_problems.entry(*id).or_default();
            problems.push(problem.to_string());
        }
        let of_mirrors = probe.own.mirror_problems.iter().map(ToString::to_string);
        health.mirror_problems.extend(of_mirrors);
        health.unchecked.extend(probe.unchecked.iter().cloned());
    }
    if probes.is_empty() {
        let reason = "the cluster: no broker responded at its advertised address";
        health.unchecked.push(reason.to_owned());
    }
    health.unchecked.sort_unstable();
    health.unchecked.dedup();
    let trusted = probes
        .values()
        .filter(|probe| !probe.is_stale || source.is_none());
    for id in trusted.flat_map(|probe| &probe.fenced) {
        health.brokers.insert(*id, NodeStatus::Down);
    }
    let (source, probe) = source?;
    health.flags = flags(&probe.own);
    if let Some((leader, controllers)) = &probe.quorum {
        health.active_controller = Some(*leader);
        health.controllers = controllers.clone();
        let is_removed = |id: &BrokerId| probe.own.removed_voters.contains(&id.get());
        health
            .controllers
            .retain(|id, status| *status != NodeStatus::NotVoter || !is_removed(id));
    }
    Some(*source)
}

fn flags(response: &DescribeHealthResponse) -> BTreeMap<BrokerId, Vec<String>> {
    let mut flags = BTreeMap::<_, Vec<_>>::new();
    for flag in &response.flags {
        let names = flags.entry(BrokerId(flag.broker)).or_default();
        names.push(flag.name.to_string());
    }
    flags
}

/// Returns a notice if any partition's replication factor is below its topic's
/// `min.insync.replicas`. Such a partition acknowledges writes with fewer replicas than the config
/// suggests.
fn capped_min_isr(
    partitions: &[PartitionHealth],
    configured: &BTreeMap<String, usize>,
) -> Option<String> {
    let mut capped = partitions
        .iter()
        .filter(|state| state.min_isr.as_ref() < configured.get(&*state.partition.topic));
    let first = &capped.next()?.partition;
    let others = capped.count();
    let others = if others > 0 {
        format!(" and {others} more")
    } else {
        String::new()
    };
    Some(format!(
        "min.insync.replicas is capped by a lower replication factor in partition {first}{others}"
    ))
}

fn degraded_dirs(response: &DescribeHealthResponse) -> BTreeMap<String, String> {
    let dirs = response.directories.iter();
    dirs.map(|directory| (directory.path.to_string(), directory.condition.to_string()))
        .collect()
}

impl QuorumDescription {
    /// Returns the status of each controller. A voter is up if the active controller has heard from
    /// it within `silence_max`, and the voter's log reaches offset `committed`. Only timestamps
    /// from the active controller's clock are compared, so clock skew does not matter.
    pub fn statuses(
        &self,
        silence_max: Duration,
        committed: i64,
    ) -> BTreeMap<BrokerId, NodeStatus> {
        let contacts = self
            .voters
            .iter()
            .filter_map(|voter| voter.last_fetch_timestamp);
        let now = contacts.max();
        let limit = i64::try_from(silence_max.as_millis());
        let voters = self.voters.iter().map(|voter| {
            let silence = now
                .zip(voter.last_fetch_timestamp)
                .map(|(now, at)| now.saturating_sub(at));
            let status = if self.leader == Some(voter.id) {
                NodeStatus::Up
            } else if silence.is_none_or(|silence| silence >= limit.unwrap_or(i64::MAX)) {
                NodeStatus::Unreachable
            } else if voter.log_end_offset < committed {
                NodeStatus::Lagging
            } else {
                NodeStatus::Up
            };
            (voter.id, status)
        });
        // Use the endpoints to find non-voters, because a new controller has an endpoint even
        // before it is listed as an observer.
        let joining = self.endpoints.keys().map(|id| (*id, NodeStatus::NotVoter));
        joining.chain(voters).collect()
    }
}

fn is_unsupported(error: &AdminError) -> bool {
    use RequestError::{NotOttla, UnsupportedVersion};
    matches!(
        error,
        AdminError::Request(NotOttla { .. } | UnsupportedVersion { .. })
    )
}

fn is_level_too_low(error: &AdminError) -> bool {
    matches!(error, AdminError::Rejected(rejection) if rejection.code == ErrorCode::UnsupportedVersion)
}

fn is_denied(error: &AdminError) -> bool {
    matches!(error, AdminError::Rejected(rejection) if rejection.code == ErrorCode::ClusterAuthorizationFailed)
}

fn unchecked(what: &str, error: &AdminError) -> String {
    if is_denied(error) {
        format!("{what}: it needs DESCRIBE on the cluster")
    } else {
        format!("{what}: {error}")
    }
}

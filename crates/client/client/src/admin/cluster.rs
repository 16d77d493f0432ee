//! Admin calls for brokers, log directories and the controller quorum.

use std::{collections::BTreeMap, time::Duration};

use uuid::Uuid;

use ottla_types::BrokerId;
use ottla_wire::{
    ErrorCode,
    messages::{
        AddRaftVoterRequest, AlterReplicaLogDirsRequest, DescribeClusterRequest,
        DescribeLogDirsRequest, DescribeQuorumRequest, RemoveRaftVoterRequest,
        UnregisterBrokerRequest, UnregisterBrokerResponse,
        add_raft_voter_request::Listener,
        alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic},
        describe_log_dirs_request::DescribableLogDirTopic,
        describe_quorum_request::{PartitionData, TopicData},
        describe_quorum_response::ReplicaState,
    },
};

use super::{
    Admin, AdminError, BrokerError, check_item,
    route::{RetryPolicy, check_response, first_transient, missing_in_response},
};
use crate::{
    leaders::{by_topic, wire_name},
    metadata::{Node, TopicPartition},
};

/// The result of DescribeCluster.
#[derive(Clone, Debug)]
pub struct ClusterDescription {
    /// The cluster's id.
    pub cluster_id: String,
    /// The broker that is advertised as the controller.
    pub controller: Option<BrokerId>,
    /// The live brokers.
    pub brokers: Vec<Node>,
    /// The registered brokers that are fenced; empty before Kafka 4.0 (KIP-1073).
    pub fenced: Vec<Node>,
}

/// One of a broker's log directories.
#[derive(Clone, Debug)]
pub struct LogDir {
    /// The directory's path on the broker.
    pub path: String,
    /// The error, if the directory is offline.
    pub error: Option<BrokerError>,
    /// Total size of the volume, if the broker reports it.
    pub total_bytes: Option<i64>,
    /// Free space on the volume, if the broker reports it.
    pub usable_bytes: Option<i64>,
    /// The replicas stored in the directory.
    pub replicas: BTreeMap<TopicPartition, LogDirReplica>,
    /// The future replicas in the directory: incomplete copies of replicas that are being moved
    /// here from another log directory of the broker (KIP-113).
    pub future_replicas: BTreeMap<TopicPartition, LogDirReplica>,
    /// Whether the directory is cordoned, so that no new replicas are placed on it (KIP-1066).
    pub is_cordoned: bool,
}

/// One partition's log in a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogDirReplica {
    /// The size of the replica's log.
    pub size_bytes: i64,
    /// Number of offsets by which the replica lags the high watermark.
    pub offset_lag: i64,
}

/// The state of the controller quorum.
#[derive(Clone, Debug)]
pub struct QuorumDescription {
    /// The active controller.
    pub leader: Option<BrokerId>,
    /// The quorum's current leader epoch.
    pub leader_epoch: i32,
    /// The committed offset of the metadata log.
    pub high_watermark: i64,
    /// The voting controllers.
    pub voters: Vec<QuorumReplica>,
    /// The nodes that replicate the metadata log without voting.
    pub observers: Vec<QuorumReplica>,
    /// The listeners of each controller, if the broker reports them.
    pub endpoints: BTreeMap<BrokerId, Vec<VoterEndpoint>>,
}

/// One listener of a controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterEndpoint {
    /// The listener's name, such as `CONTROLLER`.
    pub listener: String,
    /// Host name or IP address.
    pub host: String,
    /// The listener's port.
    pub port: u16,
}

/// One node's copy of the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumReplica {
    /// The node id.
    pub id: BrokerId,
    /// The node's metadata directory id, if known.
    pub directory_id: Option<Uuid>,
    /// The end offset of the node's metadata log.
    pub log_end_offset: i64,
    /// Time of the node's last fetch from the leader, in Unix milliseconds, if reported.
    pub last_fetch_timestamp: Option<i64>,
    /// Time when the node was last caught up with the leader, in Unix milliseconds, if reported.
    pub last_caught_up_timestamp: Option<i64>,
}

impl Admin {
    /// Returns the cluster id, the controller and the brokers.
    ///
    /// # Errors
    /// The request failed.
    pub async fn describe_cluster(&self) -> Result<ClusterDescription, AdminError> {
        let build =
            |version| DescribeClusterRequest::default().with_include_fenced_brokers(version >= 2);
        let response = self
            .send_to_any(RetryPolicy::Always, build, |_| ErrorCode::None)
            .await?;
        check_response(response.error_code, response.error_message.as_ref())?;
        let nodes = |is_fenced: bool| {
            let brokers = response
                .brokers
                .iter()
                .filter(|broker| broker.is_fenced == is_fenced);
            Vec::from_iter(brokers.map(|broker| Node {
                id: BrokerId(broker.broker_id.0),
                host: broker.host.to_string(),
                port: broker.port,
                rack: broker.rack.as_ref().map(ToString::to_string),
            }))
        };
        Ok(ClusterDescription {
            cluster_id: response.cluster_id.to_string(),
            controller: BrokerId::new(response.controller_id.0),
            brokers: nodes(false),
            fenced: nodes(true),
        })
    }

    /// Describes one broker's log directories.
    ///
    /// # Errors
    /// The request failed.
    pub async fn describe_log_dirs(&self, broker: BrokerId) -> Result<Vec<LogDir>, AdminError> {
        self.describe_log_dirs_of(broker, None).await
    }

    /// Like [`Admin::describe_log_dirs`], but lists only the replicas of `partitions`, if given.
    ///
    /// # Errors
    /// The request failed.
    pub async fn describe_log_dirs_of(
        &self,
        broker: BrokerId,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<Vec<LogDir>, AdminError> {
        let topics = partitions.map(|partitions| {
            let topics = by_topic(partitions.iter().map(|partition| (partition.clone(), ())));
            let topics = topics.into_iter().map(|(name, rows)| {
                DescribableLogDirTopic::default()
                    .with_topic(wire_name(&name))
                    .with_partitions(rows.into_iter().map(|(index, ())| index).collect())
            });
            topics.collect::<Vec<_>>()
        });
        let build = |_version: i16| DescribeLogDirsRequest::default().with_topics(topics.clone());
        let response = self.send_to_broker(broker, build).await?;
        check_response(response.error_code, None)?;
        let dirs = response.results.into_iter().map(|dir| {
            let mut replicas = BTreeMap::new();
            let mut future_replicas = BTreeMap::new();
            for topic in &dir.topics {
                for row in &topic.partitions {
                    let replica = LogDirReplica {
                        size_bytes: row.partition_size,
                        offset_lag: row.offset_lag,
                    };
                    let partition = TopicPartition::new(&*topic.name.0, row.partition_index);
                    if row.is_future_key {
                        future_replicas.insert(partition, replica)
                    } else {
                        replicas.insert(partition, replica)
                    };
                }
            }
            LogDir {
                path: dir.log_dir.to_string(),
                error: check_item(dir.error_code, None).err(),
                total_bytes: (dir.total_bytes >= 0).then_some(dir.total_bytes),
                usable_bytes: (dir.usable_bytes >= 0).then_some(dir.usable_bytes),
                replicas,
                future_replicas,
                is_cordoned: dir.is_cordoned,
            }
        });
        Ok(dirs.collect())
    }

    /// Starts to move a broker's replica to its log directory `path` (KIP-113). Naming the current
    /// directory cancels a move.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn alter_replica_log_dir(
        &self,
        broker: BrokerId,
        partition: &TopicPartition,
        path: &str,
    ) -> Result<(), AdminError> {
        let topic = AlterReplicaLogDirTopic::default()
            .with_name(wire_name(&partition.topic))
            .with_partitions(vec![partition.partition]);
        let dir = AlterReplicaLogDir::default()
            .with_path(path.to_owned().into())
            .with_topics(vec![topic]);
        let build =
            |_version: i16| AlterReplicaLogDirsRequest::default().with_dirs(vec![dir.clone()]);
        let response = self.send_to_broker(broker, build).await?;
        let mut rows = response.results.iter().flat_map(|topic| &topic.partitions);
        let row = rows
            .next()
            .ok_or_else(|| missing_in_response("the partition"))?;
        check_response(row.error_code, None)
    }

    /// Removes the registration of a permanently decommissioned broker.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn unregister_broker(&self, broker: BrokerId) -> Result<(), AdminError> {
        let build =
            |_version: i16| UnregisterBrokerRequest::default().with_broker_id(broker.get().into());
        let error_of = |response: &UnregisterBrokerResponse| first_transient([response.error_code]);
        let response = self
            .send_to_any(RetryPolicy::IfNotSent, build, error_of)
            .await?;
        check_response(response.error_code, response.error_message.as_ref())
    }

    /// Describes the controller quorum.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn describe_quorum(&self) -> Result<QuorumDescription, AdminError> {
        let build = |_version: i16| {
            let topic = TopicData::default()
                .with_topic_name(wire_name("__cluster_metadata"))
                .with_partitions(vec![PartitionData::default()]);
            DescribeQuorumRequest::default().with_topics(vec![topic])
        };
        let response = self
            .send_to_any(RetryPolicy::Always, build, |_| ErrorCode::None)
            .await?;
        check_response(response.error_code, response.error_message.as_ref())?;
        let partition = response
            .topics
            .first()
            .and_then(|topic| topic.partitions.first());
        let partition = partition.ok_or_else(|| missing_in_response("the quorum"))?;
        check_response(partition.error_code, partition.error_message.as_ref())?;
        let endpoints = response.nodes.iter().map(|node| {
            let listeners = node.listeners.iter().map(|listener| VoterEndpoint {
                listener: listener.name.to_string(),
                host: listener.host.to_string(),
                port: listener.port,
            });
            (BrokerId(node.node_id.0), listeners.collect())
        });
        Ok(QuorumDescription {
            leader: BrokerId::new(partition.leader_id.0),
            leader_epoch: partition.leader_epoch,
            high_watermark: partition.high_watermark,
            voters: partition.current_voters.iter().map(replica).collect(),
            observers: partition.observers.iter().map(replica).collect(),
            endpoints: endpoints.collect(),
        })
    }

    /// Makes a running controller a voter (KIP-853). Waits up to `timeout` for it to catch up. Only
    /// Ottla accepts a request without a `directory_id`.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn add_voter(
        &self,
        id: BrokerId,
        directory_id: Option<Uuid>,
        endpoint: &VoterEndpoint,
        timeout: Duration,
    ) -> Result<(), AdminError> {
        let build = |_version: i16| {
            let listener = Listener::default()
                .with_name(endpoint.listener.clone().into())
                .with_host(endpoint.host.clone().into())
                .with_port(endpoint.port);
            AddRaftVoterRequest::default()
                .with_cluster_id(None)
                .with_timeout_ms(i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX))
                .with_voter_id(id.get())
                .with_voter_directory_id(directory_id.unwrap_or_default())
                .with_listeners(vec![listener])
        };
        let response = self
            .send_to_any(RetryPolicy::IfNotSent, build, |_| ErrorCode::None)
            .await?;
        check_response(response.error_code, response.error_message.as_ref())
    }

    /// Removes a voter from the controller quorum (KIP-853). Only Ottla accepts a request without a
    /// `directory_id`.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn remove_voter(
        &self,
        id: BrokerId,
        directory_id: Option<Uuid>,
    ) -> Result<(), AdminError> {
        let build = |_version: i16| {
            RemoveRaftVoterRequest::default()
                .with_cluster_id(None)
                .with_voter_id(id.get())
                .with_voter_directory_id(directory_id.unwrap_or_default())
        };
        let response = self
            .send_to_any(RetryPolicy::IfNotSent, build, |_| ErrorCode::None)
            .await?;
        check_response(response.error_code, response.error_message.as_ref())
    }
}

fn replica(state: &ReplicaState) -> QuorumReplica {
    QuorumReplica {
        id: BrokerId(state.replica_id.0),
        directory_id: Some(state.replica_directory_id).filter(|id| !id.is_nil()),
        log_end_offset: state.log_end_offset,
        last_fetch_timestamp: Some(state.last_fetch_timestamp).filter(|time| *time >= 0),
        last_caught_up_timestamp: Some(state.last_caught_up_timestamp).filter(|time| *time >= 0),
    }
}

//! The routes of Kafka's admin APIs, which are added to the gateway's route table. See [`routes!`]
//! for their syntax.

use ottla_access::{Operation, Resource, ResourceType};
use ottla_gateway::{Route, routes};
use ottla_wire::Api;

use crate::{
    acls::{create_acls, delete_acls, describe_acls},
    clients::{get_telemetry_subscriptions, push_telemetry},
    cluster::{
        add_raft_voter, alter_replica_log_dirs, describe_cluster, describe_log_dirs,
        describe_quorum, remove_raft_voter, unregister_broker, unregister_controller,
        update_features,
    },
    configs::{alter_configs, describe_configs, incremental_alter_configs, list_config_resources},
    denied,
    groups::{
        alter_share_group_offsets, delete_groups, delete_share_group_offsets, describe_groups,
        describe_members::{consumer_group_describe, share_group_describe},
        describe_share_group_offsets, list_groups, offset_delete, streams_group_describe,
        topology_description,
    },
    topics::{
        alter_partition_reassignments, create_partitions, create_topics, delete_records,
        delete_topics, describe_topic_partitions, elect_leaders, list_partition_reassignments,
    },
    transactions::{
        describe_producers, describe_transactions, list_transactions, write_txn_markers,
    },
    users::{
        alter_client_quotas, alter_user_scram_credentials, describe_client_quotas,
        describe_user_scram_credentials,
    },
};

pub(crate) static ROUTES: &[Route] = routes! {
    DescribeGroups 0..=6 => describe_groups [each Describe Group];
    ListGroups 0..=5 => list_groups [each Describe Group | Cluster];
    CreateTopics 0..=7 => create_topics [each Create Topic | Cluster];
    DeleteTopics 0..=6 => delete_topics [each Delete Topic | Cluster];
    DeleteRecords 0..=2 => delete_records [each Delete Topic];
    WriteTxnMarkers 1..=2 => write_txn_markers [each ClusterAction Cluster] no_throttle_field;
    DescribeAcls 0..=3 => describe_acls [Describe Cluster];
    CreateAcls 0..=3 => create_acls [Alter Cluster];
    DeleteAcls 0..=3 => delete_acls [Alter Cluster];
    DescribeConfigs 0..=4 => describe_configs [each DescribeConfigs Topic | Group | Cluster];
    AlterConfigs 0..=2 => alter_configs [each AlterConfigs Topic | Group | Cluster];
    AlterReplicaLogDirs 1..=2 => alter_replica_log_dirs [Alter Cluster];
    DescribeLogDirs 0..=5 => describe_log_dirs [Describe Cluster];
    CreatePartitions 0..=3 => create_partitions [each Alter Topic];
    DeleteGroups 0..=3 => delete_groups [each Delete Group];
    ElectLeaders 0..=2 => elect_leaders [Alter Cluster];
    IncrementalAlterConfigs 0..=1 => incremental_alter_configs
        [each AlterConfigs Topic | Group | Cluster];
    AlterPartitionReassignments 0..=1 => alter_partition_reassignments [Alter Cluster];
    ListPartitionReassignments 0..=0 => list_partition_reassignments [Describe Cluster];
    OffsetDelete 0..=0 => offset_delete [Delete Group(group_id), each Read Topic];
    DescribeClientQuotas 0..=1 => describe_client_quotas [DescribeConfigs Cluster];
    AlterClientQuotas 0..=1 => alter_client_quotas [AlterConfigs Cluster];
    DescribeUserScramCredentials 0..=0 => describe_user_scram_credentials [Describe Cluster];
    AlterUserScramCredentials 0..=0 => alter_user_scram_credentials [Alter Cluster];
    DescribeQuorum 0..=2 => describe_quorum [Describe Cluster] no_throttle_field;
    UpdateFeatures 0..=2 => update_features [Alter Cluster];
    DescribeCluster 0..=2 => describe_cluster [open];
    DescribeProducers 0..=0 => describe_producers [each Read Topic];
    UnregisterBroker 0..=0 => unregister_broker [Alter Cluster];
    DescribeTransactions 0..=0 => describe_transactions [each Describe TransactionalId | Topic];
    ListTransactions 0..=2 => list_transactions [each Describe TransactionalId];
    ConsumerGroupDescribe 0..=1 => consumer_group_describe [each Describe Group | Topic];
    GetTelemetrySubscriptions 0..=0 => get_telemetry_subscriptions [open];
    PushTelemetry 0..=0 => push_telemetry [open];
    ListConfigResources 0..=1 => list_config_resources [DescribeConfigs Cluster];
    DescribeTopicPartitions 0..=0 => describe_topic_partitions [each Describe Topic];
    ShareGroupDescribe 1..=1 => share_group_describe [each Describe Group | Topic];
    AddRaftVoter 0..=1 => add_raft_voter [Alter Cluster];
    RemoveRaftVoter 0..=0 => remove_raft_voter [Alter Cluster];
    StreamsGroupDescribe 0..=1 => streams_group_describe [each Describe Group | Topic];
    DescribeShareGroupOffsets 0..=1 => describe_share_group_offsets [each Describe Group | Topic];
    AlterShareGroupOffsets 0..=0 => alter_share_group_offsets
        [Read Group(group_id), each Read Topic];
    DeleteShareGroupOffsets 0..=0 => delete_share_group_offsets
        [Delete Group(group_id), each Read Topic];
    StreamsGroupTopologyDescriptionUpdate 0..=0 => topology_description [Read Group(group_id)];
    UnregisterController 0..=0 => unregister_controller [Alter Cluster];
};

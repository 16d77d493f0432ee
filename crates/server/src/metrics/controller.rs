//! Metrics of the controller role.

use std::fmt;

use ottla_controller::ControllerMetrics;
use prometheus_client::encoding::DescriptorEncoder;

use super::encode::metrics;

pub(super) fn encode(encoder: &mut DescriptorEncoder, stats: &ControllerMetrics) -> fmt::Result {
    metrics! { encoder;
        gauge "kafka_controller_kafkacontroller_activecontrollercount" = u64::from(stats.active),
            "1 on the active controller, 0 on others (M-3).";
        gauge "kafka_controller_kafkacontroller_offlinepartitionscount" = stats.offline_partitions,
            "Partitions in the cluster without a leader (M-2).";
        gauge "kafka_controller_kafkacontroller_activebrokercount" = stats.active_brokers,
            "Registered brokers that are not fenced (M-8).";
        gauge "kafka_controller_kafkacontroller_fencedbrokercount" = stats.fenced_brokers,
            "Registered brokers that are fenced (M-8).";
        gauge "kafka_controller_kafkacontroller_globaltopiccount" = stats.topics,
            "Topics in the cluster.";
        gauge "kafka_controller_kafkacontroller_globalpartitioncount" = stats.partitions,
            "Partitions in the cluster.";
        gauge "kafka_controller_kafkacontroller_preferredreplicaimbalancecount"
            = stats.preferred_replica_imbalance,
            "Partitions not led by their preferred replica.";
        counter "kafka_controller_kafkacontroller_newactivecontrollers_total" = stats.activations,
            "Times this controller became the active one.";
        gauge "kafka_controller_kafkacontroller_lastappliedrecordoffset" = stats.applied_index,
            "Index of the last metadata log entry applied by this controller.";
        gauge "kafka_controller_kafkacontroller_lastappliedrecordlagms" = stats.last_applied_lag_ms,
            "Milliseconds for which the applied state has been behind the log (M-9).";
        counter "ottla_controller_broker_fencings_total" = stats.broker_fencings,
            "Brokers fenced by this controller.";
        gauge "ottla_controller_stale_store" = u64::from(stats.stale_store),
            "1 while this controller's store is an older copy that has not caught up (C-15).";
        counter "ottla_controller_log_reversions_total" = stats.log_reversions,
            "Responses from voters that lost log entries they had acknowledged (C-15).";
        gauge "kafka_server_raftmetrics_number_of_voters" = stats.voters,
            "Voters in the controller quorum.";
        counter "kafka_controller_controllerstats_leaderelections_total" = stats.leader_elections,
            "Partition leader elections (M-7).";
        counter "kafka_controller_controllerstats_uncleanleaderelections_total"
            = stats.unclean_leader_elections,
            "Partition leaders elected from outside the ISR (M-6).";
        counter "ottla_controller_possible_loss_elections_total" = stats.possible_loss_elections,
            "Elections by longest log after every replica lost power (P-13).";
        gauge "kafka_server_raftmetrics_current_epoch" = stats.term,
            "Current Raft term of the controller quorum.";
    }
}

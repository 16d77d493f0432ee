//! Metrics of the controller role.

use std::fmt;

use ottla_controller::ControllerMetrics;
use prometheus_client::encoding::DescriptorEncoder;

use super::encode::{gauge_family, metrics};

pub(super) fn encode(encoder: &mut DescriptorEncoder, stats: &ControllerMetrics) -> fmt::Result {
    raft(encoder, stats)?;
    metrics! { encoder;
        gauge "kafka_controller_kafkacontroller_activecontrollercount" = u64::from(stats.active),
            "1 on the active controller, 0 on others.";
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
            "Milliseconds for which the applied state has been behind the log.";
        counter "ottla_controller_broker_fencings_total" = stats.broker_fencings,
            "Brokers fenced by this controller.";
        gauge "ottla_balancer_moving_partitions" = stats.balancer.totals.moving,
            "Partitions that are being reassigned; 0 on a standby controller.";
        gauge "ottla_balancer_planned_partitions" = stats.balancer.totals.planned,
            "Partitions that the balancer will move as soon as its limits allow.";
        gauge "ottla_balancer_blocked_partitions" = stats.balancer.totals.blocked,
            "Partitions that need a repair, a drain or another change, and cannot have it.";
        gauge "ottla_balancer_pending_bytes" = stats.balancer.totals.bytes,
            "Size of the replicas that the moving and planned partitions add.";
        counter "ottla_balancer_moves_total" = stats.balancer.moves,
            "Moves and cancellations proposed by this controller's balancer.";
        counter "ottla_balancer_rounds_total" = stats.balancer.rounds,
            "Times that this controller's balancer has planned.";
        gauge "ottla_controller_stale_store" = u64::from(stats.stale_store),
            "1 while this controller's store is an older copy that has not caught up (guarantee durable-metadata).";
        counter "ottla_controller_log_reversions_total" = stats.log_reversions,
            "Responses from voters that lost log entries they had acknowledged (guarantee durable-metadata).";
        gauge "kafka_server_raftmetrics_number_of_voters" = stats.voters,
            "Voters in the controller quorum.";
        counter "kafka_controller_controllerstats_leaderelections_total" = stats.leader_elections,
            "Partition leader elections.";
        counter "kafka_controller_controllerstats_uncleanleaderelections_total"
            = stats.unclean_leader_elections,
            "Partition leaders elected from outside the ISR.";
        counter "ottla_controller_possible_loss_elections_total" = stats.possible_loss_elections,
            "Elections by longest log after every replica lost power (guarantee acked-records-survive).";
        gauge "kafka_server_raftmetrics_current_epoch" = stats.term,
            "Current Raft term of the controller quorum.";
    }
}

/// Encodes the gauges of offline partitions and fenced brokers, which are correct only with current
/// metadata.
pub(super) fn availability(
    encoder: &mut DescriptorEncoder,
    stats: &ControllerMetrics,
) -> fmt::Result {
    metrics! { encoder;
        gauge "kafka_controller_kafkacontroller_offlinepartitionscount" = stats.offline_partitions,
            "Partitions in the cluster without a leader.";
        gauge "kafka_controller_kafkacontroller_activebrokercount" = stats.active_brokers,
            "Registered brokers that are not fenced.";
        gauge "kafka_controller_kafkacontroller_fencedbrokercount" = stats.fenced_brokers,
            "Registered brokers that are fenced.";
        gauge "ottla_controller_maintenance_brokers" = stats.maintenance_brokers,
            "Registered brokers that are in maintenance.";
    }
}

fn raft(encoder: &mut DescriptorEncoder, stats: &ControllerMetrics) -> fmt::Result {
    gauge_family(
        encoder,
        "kafka_server_raftmetrics_current_state",
        "Always 1, labelled with this controller's Raft role.",
        [([("current_state", stats.role.name())], 1_u64)],
    )?;
    let traffic = &stats.traffic;
    metrics! { encoder;
        gauge "kafka_server_raftmetrics_current_leader" = stats.leader.map_or(-1, |id| id.get()),
            "Id of the quorum's leader, or -1 if unknown.";
        gauge "kafka_server_raftmetrics_current_vote" = stats.vote.map_or(-1, |id| id.get()),
            "Id of the candidate or leader accepted in this term, or -1.";
        gauge "kafka_server_raftmetrics_high_watermark" = stats.committed_index,
            "Index of the last committed metadata log entry.";
        gauge "kafka_server_raftmetrics_log_end_offset" = stats.log_end_index,
            "Index of the last metadata log entry.";
        counter "kafka_server_raftchannelmetrics_request_total" = traffic.requests,
            "Raft calls sent to other controllers.";
        counter "kafka_server_raftchannelmetrics_outgoing_byte_total" = traffic.request_bytes,
            "Payload bytes of Raft calls sent, without snapshots.";
        counter "kafka_server_raftchannelmetrics_response_total" = traffic.responses,
            "Raft responses received from other controllers.";
        counter "kafka_server_raftchannelmetrics_incoming_byte_total" = traffic.response_bytes,
            "Payload bytes of Raft responses received.";
    }
}

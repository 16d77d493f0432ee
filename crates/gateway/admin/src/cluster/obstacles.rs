//! Explains why partitions take no writes or are not replicated, for DescribeHealth.

use ottla_coordinator_runtime::{groups::OFFSETS_TOPIC, transactions::TRANSACTIONS_TOPIC};
use ottla_gateway::RequestContext;
use ottla_metadata::{Image, PartitionRecord};
use ottla_types::{BrokerId, PartitionId};
use ottla_wire::messages::describe_health_response::PartitionObstacle;

/// Maximum number of rows of each kind in a response.
const ROWS_MAX: usize = 1_000;

/// Lists what keeps partitions from working: internal topics that cannot be created, replicas that
/// this broker's clients cannot reach, this broker's failing replicas, and partitions without a
/// leader.
pub(super) fn list(cx: &RequestContext, image: &Image) -> Vec<PartitionObstacle> {
    let broker = cx.broker();
    let own_id = broker.broker_id();
    let row = |id: PartitionId, reason: String| {
        let topic = image.topic_name(id.topic_id).unwrap_or_default();
        PartitionObstacle::default()
            .with_topic(topic.to_owned().into())
            .with_partition(id.partition.get())
            .with_reason(reason.into())
    };
    let mut rows = impossible_internal_topics(cx, image);
    for (other, listener) in cx.listener_gaps().unreachable_brokers(image) {
        let reason = format!(
            "broker {other} lacks the listener {listener}, whose clients cannot reach its replicas"
        );
        let replicas = image.partitions_of(other).take(ROWS_MAX - rows.len());
        rows.extend(replicas.map(|(id, _)| row(id, reason.clone())));
    }
    let own = broker
        .failing_replicas(ROWS_MAX)
        .into_iter()
        .map(|(id, reason)| row(id, format!("broker {own_id} {reason}")).with_is_own_replica(true));
    let leaderless = image
        .partitions()
        .filter(|(_, record)| record.leader().is_none());
    let waiting = leaderless.map(|(id, record)| row(id, awaited_by(image, record)));
    rows.extend(own.chain(waiting.take(ROWS_MAX)));
    rows
}

/// Lists the missing internal topics whose replication factor exceeds the number of brokers. Such a
/// setting cannot be refused at startup, because more brokers may join later.
fn impossible_internal_topics(cx: &RequestContext, image: &Image) -> Vec<PartitionObstacle> {
    let server = &cx.config().server;
    let brokers = image.brokers.len();
    let check = |topic: &'static str, key: &str, factor: Option<i16>| {
        let factor = usize::try_from(factor?).ok()?;
        (factor > brokers && image.topic(topic).is_none()).then(|| {
            let reason = format!("an internal topic cannot be created, because {key}={factor} exceeds the number of brokers, {brokers}");
            PartitionObstacle::default().with_topic(topic.into()).with_reason(reason.into())
        })
    };
    let offsets = check(
        OFFSETS_TOPIC,
        "offsets.topic.replication.factor",
        server.groups.offsets_topic_replication_factor,
    );
    let transactions = check(
        TRANSACTIONS_TOPIC,
        "transaction.state.log.replication.factor",
        server.transactions.state_log_replication_factor,
    );
    offsets.into_iter().chain(transactions).collect()
}

/// Explains what the election of a partition without a leader is waiting for.
fn awaited_by(image: &Image, record: &PartitionRecord) -> String {
    let brokers = |is_awaited: &dyn Fn(BrokerId) -> bool, conjunction: &str| {
        let awaited = record.replicas().iter().filter(|id| is_awaited(**id));
        let mut ids = Vec::from_iter(awaited.map(ToString::to_string));
        ids.sort_unstable();
        (!ids.is_empty()).then(|| ids.join(conjunction))
    };
    let is_complete = |id| {
        record.is_complete_on(id) || record.absent_logs().iter().any(|log| log.broker_id == id)
    };
    let is_down = |id| !image.broker(id).is_some_and(|broker| broker.in_service());
    if record.restoring().is_some() {
        "the election waits for a download from the backup".to_owned()
    } else if let Some(complete) = brokers(&is_complete, " or ") {
        let advice = if brokers(&|id| is_complete(id) && is_down(id), "").is_some() {
            ""
        } else {
            " (correct that broker's disk or permissions and restart it; if the log is lost, see \"No replica is eligible\" in docs/operations/recovery.md)"
        };
        format!(
            "the election waits for the log of broker {complete}, because no other is known to be complete{advice}"
        )
    } else if let Some(down) = brokers(&is_down, " and ") {
        format!(
            "the election waits to compare the log of broker {down}, because none is known to be complete"
        )
    } else {
        "no log is known to be complete (see \"No replica is eligible\" in docs/operations/recovery.md)".to_owned()
    }
}

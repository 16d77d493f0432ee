//! The reading side of the workload: polls that are recorded in the history, the consumer without a
//! group, and the final read.

use std::{borrow::Cow, sync::Arc, time::Duration};

use ottla_client::{
    Admin, ClientConfig, Consumer, ConsumerConfig, ConsumerRecord, IsolationLevel, OffsetReset,
    Polled, RebalanceEvent, TopicPartition,
};
use ottla_verifier::format::{self, Line, Op, Record, Value};

use super::{
    Load,
    history::{History, place, places},
    offsets::ends,
    partitions,
};
use crate::error::{ChaosError, Context, Result};

const POLL_TIMEOUT: Duration = Duration::from_millis(100);
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Creates a `read_committed` consumer that starts at the beginning and never commits by itself.
pub(super) fn consumer(client: ClientConfig, group: Option<&str>) -> Result<Consumer> {
    let config = ConsumerConfig {
        group_id: group.map(str::to_owned),
        offset_reset: OffsetReset::Earliest,
        isolation: IsolationLevel::ReadCommitted,
        auto_commit: None,
        session_timeout: Duration::from_secs(10),
        heartbeat_interval: Duration::from_millis(500),
        poll_records_max: 5000,
        ..ConsumerConfig::new(client)
    };
    Consumer::new(config).context("create a consumer")
}

/// Joins `group` as a consumer of the `records` topic.
pub(super) async fn subscribe(
    load: &Load,
    client_id: &str,
    process: &str,
    group: &str,
) -> Result<Consumer> {
    let mut consumer = consumer(load.client(client_id), Some(group))?;
    let topic = &load.names.records;
    let subscription = Line {
        topics: Some(vec![topic.into()]),
        group: Some(group.into()),
        ..Line::default()
    };
    load.history.note(process, Op::Subscribe, subscription)?;
    consumer.subscribe([&**topic]).await.context("subscribe")?;
    Ok(consumer)
}

/// Polls once. An error is recorded and gives no records.
pub(super) async fn poll(
    history: &History,
    process: &str,
    consumer: &mut Consumer,
) -> Result<Polled> {
    let poll = history.invoke(process, Op::Poll, Line::default())?;
    match consumer.poll(POLL_TIMEOUT).await {
        Ok(polled) => poll.ok(poll_line(&polled)).map(|()| polled),
        Err(error) => {
            poll.unknown(error)?;
            tokio::time::sleep(POLL_TIMEOUT).await;
            Ok(Polled::default())
        }
    }
}

/// Reads the copy job's output and the compacted topic, without a group, until the workload stops.
pub(super) async fn tail(load: Arc<Load>) -> Result {
    let process = "reader";
    let mut consumer = consumer(load.client(process), None)?;
    let partitions = partitions(&[&load.names.copies, &load.names.keyed]);
    let assignment = places(partitions.iter().map(place));
    load.history.note(process, Op::Assign, assignment)?;
    consumer.assign(partitions).await;
    while load.keeps_reading(100).await {
        poll(&load.history, process, &mut consumer).await?;
    }
    consumer.close(CLOSE_TIMEOUT).await;
    Ok(())
}

/// Reads every partition from its beginning to its end, with a new consumer.
pub(super) async fn all(load: &Load, direct: &ClientConfig, admin: &Admin) -> Result {
    let process = "final-reader";
    let history = &load.history;
    let read = history.invoke(process, Op::FinalRead, Line::default())?;
    let partitions = partitions(&load.names.topics());
    let ends = ends(admin, &partitions, IsolationLevel::ReadCommitted).await;
    if ends.len() < partitions.len() {
        return Err(ChaosError("a partition has no end offset".to_owned()));
    }
    let mut consumer = consumer(direct.clone(), None)?;
    history.note(process, Op::Assign, places(partitions.iter().map(place)))?;
    consumer.assign(partitions).await;
    while ends
        .iter()
        .any(|(at, end)| consumer.position(at) < Some(*end))
    {
        poll(history, process, &mut consumer).await?;
    }
    consumer.close(CLOSE_TIMEOUT).await;
    let ranges = ends.iter();
    read.ok(places(
        ranges.map(|(at, end)| place(at).between(0, end.unsigned_abs())),
    ))
}

/// Returns the number that identifies a record. A tombstone carries it in a header.
pub(super) fn identity(record: &ConsumerRecord) -> Cow<'_, str> {
    let header = || record.headers.first()?.1.as_deref();
    String::from_utf8_lossy(record.value.as_deref().or_else(header).unwrap_or_default())
}

pub(super) fn moved(event: &RebalanceEvent) -> &[TopicPartition] {
    let (RebalanceEvent::Assigned(partitions)
    | RebalanceEvent::Revoked(partitions)
    | RebalanceEvent::Lost(partitions)) = event;
    partitions
}

fn poll_line(polled: &Polled) -> Line<'_> {
    let runs = polled.records.chunk_by(|a, b| a.partition == b.partition);
    let polls = runs.map(|run| {
        let records = run.iter().map(|record| Record {
            offset: record.offset.unsigned_abs(),
            value: Value(identity(record)),
            epoch: record.leader_epoch.and_then(|epoch| epoch.try_into().ok()),
        });
        let place = place(&run[0].partition);
        format::Polled {
            topic: place.topic,
            partition: place.partition,
            records: records.collect(),
        }
    });
    let rebalanced: Vec<_> = polled.events.iter().flat_map(moved).map(place).collect();
    Line {
        polls: Some(polls.collect()),
        rebalanced: (!rebalanced.is_empty()).then_some(rebalanced),
        ..Line::default()
    }
}

//! The workload's consumer, which reads all partitions from the beginning without a group.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Result, ensure};
use ottla_client::{Consumer, ConsumerConfig, ConsumerRecord, OffsetReset, TopicPartition};
use ottla_verifier::format::{Kind, Line, Op, Place, Polled, Record, Value};
use tokio::{sync::watch, time::Instant};

use crate::{Load, write::Ends};

const POLL: Duration = Duration::from_millis(200);
/// Maximum time for the consumer to catch up after the producer stops (F-6).
const CATCH_UP_LIMIT: Duration = Duration::from_secs(60);

/// Consumes up to the end offsets that the producer publishes in `acknowledged` when it stops.
pub(crate) async fn read(load: &Load, acknowledged: watch::Receiver<Option<Ends>>) -> Result<()> {
    let process = format!("reader-{}", load.topic);
    let mut config = ConsumerConfig::new(load.client.clone());
    config.offset_reset = OffsetReset::Earliest;
    config.auto_commit = None;
    let mut consumer = Consumer::new(config)?;
    let partitions = (0..load.partitions).map(|number| Place::new(&load.topic, number).at(0));
    let places = Line {
        partitions: Some(partitions.collect()),
        ..Line::default()
    };
    load.history.note(&process, Op::Assign, places)?;
    let numbers = 0..i32::try_from(load.partitions)?;
    consumer
        .assign(numbers.map(|number| TopicPartition::new(&*load.topic, number)))
        .await;
    let (mut positions, mut deadline, mut count) = (BTreeMap::<u32, i64>::new(), None, 0);
    while !has_caught_up(acknowledged.borrow().as_ref(), &positions) {
        if acknowledged.borrow().is_some() {
            let deadline = *deadline.get_or_insert_with(|| now() + CATCH_UP_LIMIT);
            ensure!(
                now() < deadline,
                "read up to {positions:?}, acknowledged up to {:?}, {CATCH_UP_LIMIT:?} after the last send",
                acknowledged.borrow()
            );
        }
        let poll = load.history.invoke(&process, Op::Poll, Line::default())?;
        let result = consumer.poll(POLL).await;
        let (kind, line) = match &result {
            Ok(polled) => (Kind::Ok, poll_line(load, &polled.records)?),
            Err(error) => (
                Kind::Info,
                Line {
                    error: Some(error.to_string().into()),
                    ..Line::default()
                },
            ),
        };
        // Positions also move past records that compaction has removed.
        for (partition, position) in consumer.positions() {
            positions.insert(u32::try_from(partition.partition)?, position.offset);
        }
        count += result.as_ref().map_or(0, |polled| polled.records.len());
        load.history
            .complete(&process, Op::Poll, (poll, kind), line)?;
        if let Err(error) = result {
            println!("poll: {error}");
            tokio::time::sleep(POLL).await;
        }
    }
    consumer.close(Duration::from_secs(5)).await;
    println!("{count} records read");
    Ok(())
}

fn has_caught_up(acknowledged: Option<&Ends>, positions: &BTreeMap<u32, i64>) -> bool {
    acknowledged.is_some_and(|ends| {
        let is_read = |(partition, end)| positions.get(partition).is_some_and(|at| at >= end);
        ends.iter().all(is_read)
    })
}

/// Builds the history line for the records of one poll.
fn poll_line<'a>(load: &'a Load, records: &'a [ConsumerRecord]) -> Result<Line<'a>> {
    let mut polls: Vec<Polled<'_>> = Vec::new();
    for record in records {
        let partition = u32::try_from(record.partition.partition)?;
        // A tombstone has no value, so its record number is read from a header.
        let identity = record
            .value
            .as_deref()
            .or_else(|| record.headers.first()?.1.as_deref());
        let read = Record {
            offset: u64::try_from(record.offset)?,
            value: Value(String::from_utf8_lossy(identity.unwrap_or_default())),
            epoch: record
                .leader_epoch
                .and_then(|epoch| u32::try_from(epoch).ok()),
        };
        match polls.last_mut() {
            Some(last) if last.partition == partition => last.records.push(read),
            _ => polls.push(Polled {
                topic: (&*load.topic).into(),
                partition,
                records: vec![read],
            }),
        }
    }
    Ok(Line {
        polls: Some(polls),
        ..Line::default()
    })
}

#[allow(
    clippy::disallowed_methods,
    reason = "this test program reads the real clock"
)]
fn now() -> Instant {
    Instant::now()
}

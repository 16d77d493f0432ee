//! The consumer: every partition from its start, by assignment.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Result, ensure};
use ottla_client::{Consumer, ConsumerConfig, ConsumerRecord, OffsetReset, TopicPartition};
use ottla_verifier::format::{Kind, Line, Op, Place, Polled, Record, Value};
use tokio::{sync::watch, time::Instant};

use crate::{Load, write::Ends};

const POLL: Duration = Duration::from_millis(200);
/// F-6: how long after the last fault a reader may take to arrive at the end.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(60);

/// Reads until everything that was acknowledged has come, which `acknowledged` tells at the end.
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
    while !has_arrived(acknowledged.borrow().as_ref(), &positions) {
        if acknowledged.borrow().is_some() {
            let deadline = *deadline.get_or_insert_with(|| now() + CATCH_UP_LIMIT);
            ensure!(
                now() < deadline,
                "read up to {positions:?}, acknowledged up to {:?}, {CATCH_UP_LIMIT:?} after the last answer",
                acknowledged.borrow()
            );
        }
        let poll = load.history.invoke(&process, Op::Poll, Line::default())?;
        let answer = consumer.poll(POLL).await;
        let (kind, line) = match &answer {
            Ok(polled) => (Kind::Ok, found(load, &polled.records)?),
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
        count += answer.as_ref().map_or(0, |polled| polled.records.len());
        load.history
            .complete(&process, Op::Poll, (poll, kind), line)?;
        if let Err(error) = answer {
            println!("poll: {error}");
            tokio::time::sleep(POLL).await;
        }
    }
    consumer.close(Duration::from_secs(5)).await;
    println!("{count} records read");
    Ok(())
}

fn has_arrived(acknowledged: Option<&Ends>, positions: &BTreeMap<u32, i64>) -> bool {
    acknowledged.is_some_and(|ends| {
        let is_read = |(partition, end)| positions.get(partition).is_some_and(|at| at >= end);
        ends.iter().all(is_read)
    })
}

/// The line for what a poll brought.
fn found<'a>(load: &'a Load, records: &'a [ConsumerRecord]) -> Result<Line<'a>> {
    let mut polls: Vec<Polled<'_>> = Vec::new();
    for record in records {
        let partition = u32::try_from(record.partition.partition)?;
        // A tombstone has its number only in its header.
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
    reason = "the edge of a program that times others"
)]
fn now() -> Instant {
    Instant::now()
}

//! A `read_committed` consumer that reads a partition from its start, across both tiers.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ottla_broker::{FetchError, FetchPartition, FetchRequest, Isolation, OffsetQuery, Reader};
use ottla_client::TopicPartition;
use ottla_records::{batches, decode_records, end_transaction};
use ottla_storage::AbortedTransaction;
use ottla_types::{LeaderEpoch, Offset};

use super::model::Log;
use crate::{
    cluster::{
        handlers::{Failure, Handler},
        mirrors::bytes_of,
        tasks::Sim,
    },
    params::{MS, Micros},
};

/// The offsets of the batches that were read, by leader epoch.
type Epochs = BTreeMap<LeaderEpoch, Range<Offset>>;

/// Reads a partition from its start to its end, waiting for open transactions to end.
pub(super) async fn read(sim: &Sim, partition: &TopicPartition) -> Log {
    loop {
        if let Some(log) = try_read(sim, partition).await {
            return log;
        }
        sim.sleep(100 * MS).await;
    }
}

async fn try_read(sim: &Sim, partition: &TopicPartition) -> Option<Log> {
    let list = |query| sim.list_offset(partition, query, Isolation::ReadUncommitted);
    let end = list(OffsetQuery::Latest).await?;
    let start = list(OffsetQuery::Earliest).await?;
    let mut log = Log {
        start,
        ..Log::default()
    };
    let mut epochs = Epochs::new();
    let mut offset = Offset::saturating(start);
    while offset.get() < end {
        let fetch = async move |handler: Handler, id| {
            let (broker, deadline) = handler.broker().await?;
            let max_bytes = 1 << 20;
            let partitions = vec![FetchPartition {
                id,
                offset,
                max_bytes,
                current_leader_epoch: None,
                last_fetched_epoch: None,
            }];
            let request = FetchRequest {
                partitions,
                max_bytes,
                min_bytes: 1,
                deadline,
                isolation: Isolation::ReadCommitted,
                reader: Reader::LeaderConsumer,
                tenant: None,
            };
            match broker.fetch(request).await.remove(0).result {
                Ok(fetched) if !fetched.records.is_empty() => Ok((
                    bytes_of(fetched.records, &handler.corrupt_batches().await)
                        .ok_or(Failure::Retriable)?,
                    fetched.aborted,
                )),
                Err(FetchError::OffsetOutOfRange { .. }) => Err(Failure::Fatal),
                other => {
                    handler
                        .sim
                        .with(move |world| {
                            world.trace.line(world.now, || {
                                format!("a fetch of {id} at {offset} gives {other:?}")
                            })
                        })
                        .await;
                    Err(Failure::Retriable)
                }
            }
        };
        let (bytes, aborted) = sim.on_leader(partition, Micros::MAX, fetch).await?;
        deliver(&bytes, aborted, &mut log);
        for (header, _) in batches(&bytes).flatten() {
            offset = header.next_offset();
            if header.record_count > 0 {
                epochs
                    .entry(header.leader_epoch()?)
                    .or_insert(header.first_offset()..offset)
                    .end = offset;
            }
        }
    }
    check_epochs(sim, partition, &epochs).await?;
    Some(log)
}

/// Filters the batches of one response as Kafka's Java consumer does.
fn deliver(bytes: &[u8], mut aborted: Vec<AbortedTransaction>, log: &mut Log) {
    let mut aborting = BTreeSet::new();
    for (header, batch) in batches(bytes).flatten() {
        let begun = aborted.extract_if(.., |transaction| {
            transaction.first_offset < header.next_offset()
        });
        aborting.extend(begun.map(|transaction| transaction.producer_id.get()));
        if header.attributes.is_control() {
            if end_transaction(batch)
                .is_ok_and(|marker| marker.is_some_and(|marker| !marker.commit))
            {
                aborting.remove(&header.producer_id);
            }
        } else if !header.attributes.is_transactional() || !aborting.contains(&header.producer_id) {
            let records = decode_records(batch, 1 << 20).expect("the batch has a valid checksum");
            for record in records
                .into_iter()
                .filter(|record| record.offset >= log.start)
            {
                let serial = record.headers[0]
                    .value
                    .as_deref()
                    .and_then(|value| value.try_into().ok());
                log.records.insert(
                    record.offset,
                    usize::from_be_bytes(serial.expect("each record has a serial number")),
                );
            }
        }
    }
}

/// Checks that a consumer which has read beyond the end of an epoch would learn of it (KIP-320).
async fn check_epochs(sim: &Sim, partition: &TopicPartition, epochs: &Epochs) -> Option<()> {
    for ((&epoch, own), next) in epochs.iter().zip(epochs.values().skip(1)) {
        let ask = async move |handler: Handler, id| {
            handler
                .broker()
                .await?
                .0
                .offset_for_leader_epoch(id, None, epoch)
                .await
                .map_err(|_| Failure::Retriable)
        };
        let found = sim.on_leader(partition, Micros::MAX, ask).await?;
        let start = sim
            .list_offset(partition, OffsetQuery::Earliest, Isolation::ReadUncommitted)
            .await?;
        if start < own.end.get()
            && !found.is_some_and(|(_, end)| (own.end..=next.start).contains(&end))
        {
            let message =
                format!("{partition}: epoch {epoch} has {own:?}, but is said to end at {found:?}");
            sim.with(|world| world.violated("log-matching", message))
                .await;
        }
    }
    Some(())
}

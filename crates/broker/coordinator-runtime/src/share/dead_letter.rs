//! Copies failed records to their dead-letter topic, with the headers of KIP-1191.
//!
//! # Invariants
//! * A record is copied only after its failure is stored, so no consumer accepts it afterwards.
//! * A record is archived only after its copy is committed. A failover can repeat the copy
//!   (guarantee `share-group-delivery`).

use std::{borrow::Cow, error::Error, ops::Range, time::Duration};

use bytes::Bytes;
use tracing::{info, warn};

use ottla_broker::{FetchedRecords, Isolation};
use ottla_coordinator::share::{DeadLetterCause, DeadLetters};
use ottla_metadata::{Command, CreateTopic, Image};
use ottla_records::{BATCH_OVERHEAD, BatchBuilder, Record, RecordIter, batches, decompress};
use ottla_types::{Offset, PartitionId};

use super::{
    group::{Group, TICK},
    host::{Env, PeerRequest},
};

/// The number of bytes read from the source partition at a time. It is also the uncompressed size
/// at which a batch for the dead-letter topic is closed.
const BATCH_BYTES: usize = 256 << 10;
/// The size of the largest record that is copied. A larger record would not fit in a call between
/// brokers, so its dead letter has only the headers that name its origin.
const RECORD_BYTES_MAX: usize = 8 << 20;
/// The maximum decompressed size of a stored batch. Produce requests have the same limit.
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;
/// The group id in a dead letter's header is truncated to this length. Every dead letter repeats
/// the id, which could otherwise be far larger than the record.
const GROUP_CHARACTERS_MAX: usize = 255;
/// The maximum number of dead letters written for one run of offsets that compaction removed from
/// within a batch. Consumers acquire these offsets together with their batch, so without a limit a
/// few stored bytes could cause any number of dead letters.
const GAP_LETTERS_MAX: usize = 16;
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Copies a share group's failed records to their dead-letter topics. Never returns.
pub(super) async fn run(group: &Group) {
    let clock = group.env.broker.clock();
    let mut warn_after = clock.instant();
    loop {
        let mut is_idle = true;
        for id in pending(group) {
            match copy(group, id).await {
                Ok(()) => is_idle = false,
                Err(reason) if warn_after <= clock.instant() => {
                    let reason = reason.to_string();
                    warn!(group = group.id, partition = %id, reason, "dead letters are delayed");
                    warn_after = clock.instant() + WARNING_INTERVAL;
                }
                Err(_) => {}
            }
        }
        if is_idle {
            clock.sleep(TICK).await;
        }
    }
}

fn pending(group: &Group) -> Vec<PartitionId> {
    let leader = group.leader.lock();
    leader
        .partitions()
        .filter_map(|(id, partition)| partition.dead_letters().next().map(|_| id))
        .collect()
}

/// Why the failed records of a partition cannot be copied to the dead-letter topic yet.
#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error("the coordinator has not stored the share state")]
    StateNotStored,
    #[error("the topic was deleted")]
    SourceDeleted,
    #[error("the leadership has moved")]
    NotLeader,
    #[error("the records cannot be read")]
    Unreadable,
    /// The group's settings or the ACLs do not let the dead-letter topic be written.
    #[error(transparent)]
    Unusable(Box<dyn Error + Send + Sync>),
    #[error("the dead-letter topic does not exist")]
    TargetMissing,
    #[error("the dead-letter topic has no partition")]
    TargetWithoutPartition,
    #[error("topic {name} cannot be created: {outcome}")]
    NotCreated { name: String, outcome: String },
    #[error("the dead-letter topic did not accept the write")]
    NotWritten,
}

/// Copies at most one batch of a partition's failed records to the dead-letter topic, and then
/// archives those records.
async fn copy(group: &Group, id: PartitionId) -> Result<(), CopyError> {
    let env = &group.env;
    let broker = &group.env.broker;
    let (letters, ticket) = {
        let mut leader = group.leader.lock();
        let letters = leader.with(id, |partition| partition.dead_letters().collect::<Vec<_>>());
        (letters.unwrap_or_default(), leader.request_sync(id))
    };
    let stored = group.wait(ticket, env.call_deadline()).await;
    stored.map_err(|_| CopyError::StateNotStored)?;
    let mut end = Offset::saturating(i64::MAX);
    let image = broker.image();
    let topic = image
        .topic_name(id.topic_id)
        .ok_or(CopyError::SourceDeleted)?;
    if let Some(route) =
        (group.config().dead_letter_topic)(&image, topic).map_err(CopyError::Unusable)?
    {
        if let Some(topic) = route.creation {
            return create(env, topic).await;
        }
        let target = target_partition(&image, &route.name, id)?;
        let log = broker.leader_log(id, Isolation::ReadUncommitted);
        let log = log.map_err(|_| CopyError::NotLeader)?;
        let Some(first) = letters.first().map(|letters| letters.offsets.start) else {
            return Ok(());
        };
        let offsets = first.max(log.readable.start)..log.readable.end;
        let mut records = FetchedRecords::Empty;
        if offsets.contains(&first) {
            let read = broker
                .read_range(log, offsets.clone(), BATCH_BYTES, None)
                .await;
            let read = read.ok().filter(|(read, _)| !read.records.is_empty());
            records = read.ok_or(CopyError::Unreadable)?.0.records;
        }
        let source = Source {
            records,
            offsets,
            copies_record: route.copies_record,
            topic: topic.to_owned(),
            partition: id.partition.to_string(),
            group_id: group.id.chars().take(GROUP_CHARACTERS_MAX).collect(),
            letters: letters.clone(),
            timestamp: broker.time().timestamp.0,
        };
        let lease = env.dead_letter_reads.acquire(&group.tenant, 1).await;
        let read = broker.on_io_pool(move || source.read()).await.flatten();
        drop(lease);
        let copies = read.ok_or(CopyError::Unreadable)?;
        if copies.count > 0 {
            let append = PeerRequest::Append(target, copies.batch);
            let reply = env
                .call(|image| image.partition(target)?.leader(), append)
                .await;
            reply.ok_or(CopyError::NotWritten)?;
            env.counters.lock().dead_letters += u64::from(copies.count);
        }
        end = copies.end;
    }
    group.change(|leader| {
        for DeadLetters { offsets, .. } in letters {
            leader.with(id, |partition| {
                partition.archive_dead_letters(offsets.start..offsets.end.min(end))
            });
        }
    });
    Ok(())
}

/// Returns the partition of the dead-letter topic `name` that receives the dead letters of
/// `source`: the source's partition index modulo the topic's partition count.
fn target_partition(
    image: &Image,
    name: &str,
    source: PartitionId,
) -> Result<PartitionId, CopyError> {
    let topic = image.topic(name).ok_or(CopyError::TargetMissing)?;
    let index = source.partition.get().unsigned_abs() as usize % topic.partitions.len().max(1);
    let partition = topic.partitions.keys().nth(index);
    Ok(PartitionId {
        topic_id: topic.topic_id,
        partition: *partition.ok_or(CopyError::TargetWithoutPartition)?,
    })
}

async fn create(env: &Env, topic: CreateTopic) -> Result<(), CopyError> {
    let name = topic.name.clone();
    let deadline = env.call_deadline();
    let command = Command::CreateTopics {
        topics: vec![topic],
        validate_only: false,
    };
    let executed = env.broker.execute(command, deadline).await;
    if let Ok((index, _)) = executed {
        env.broker.wait_for_image(index, deadline).await;
    }
    if env.broker.image().topic(&name).is_some() {
        info!(topic = name, "dead-letter topic created automatically");
        return Ok(());
    }
    // Wait before the next attempt, because each attempt adds an entry to the metadata log.
    env.broker.clock().sleep(WARNING_INTERVAL).await;
    Err(CopyError::NotCreated {
        name,
        outcome: format!("{executed:?}"),
    })
}

/// Batches read from a source partition, and what is needed to turn their failed records into dead
/// letters.
struct Source {
    /// The first stored batches of the range `offsets`, which ends at the high watermark.
    records: FetchedRecords,
    offsets: Range<Offset>,
    copies_record: bool,
    topic: String,
    partition: String,
    group_id: String,
    letters: Vec<DeadLetters>,
    timestamp: i64,
}

/// A batch for the dead-letter topic. It has `count` records, and covers the source offsets below
/// `end`.
struct Copies {
    batch: Bytes,
    count: u32,
    end: Offset,
}

impl Copies {
    fn new(builder: BatchBuilder, end: Offset) -> Copies {
        Copies {
            count: builder.record_count().unsigned_abs(),
            batch: builder.build().freeze(),
            end,
        }
    }
}

impl Source {
    fn read(&self) -> Option<Copies> {
        let first = self.letters.first()?.offsets.start;
        let mut builder = BatchBuilder::new(self.timestamp);
        if first < self.offsets.start {
            let end = self.push_origins(&mut builder, first..self.offsets.start)?;
            return Some(Copies::new(builder, end));
        }
        let bytes = match &self.records {
            FetchedRecords::Empty => Bytes::new(),
            FetchedRecords::Memory(bytes) => bytes.clone(),
            FetchedRecords::File(slice) => slice.read().ok()?,
        };
        let mut end = self.offsets.end;
        // The failed records below this offset have been added to `builder`.
        let mut next = first;
        for batch in batches(&bytes) {
            let (header, batch) = batch.ok()?;
            next = next.max(self.push_origins(&mut builder, next..header.first_offset())?);
            if next < header.first_offset() {
                end = next;
                break;
            }
            end = header.next_offset();
            if header.attributes.is_control() || self.letters_in(next..end).next().is_none() {
                next = next.max(end);
                continue;
            }
            let codec = header.attributes.codec().ok()?;
            let records =
                decompress(codec, batch.get(BATCH_OVERHEAD..)?, DECOMPRESSED_BYTES_MAX).ok()?;
            builder = builder.codec(codec);
            for record in RecordIter::new(&header, &records) {
                let mut record = record.ok()?;
                if !self.copies_record || size_bytes(&record) > RECORD_BYTES_MAX {
                    record.key = None;
                    record.value = None;
                    record.headers = Vec::new();
                }
                let offset = Offset::saturating(record.offset);
                let letters = self.letters_from(offset);
                let Some(letters) = letters.filter(|letters| letters.offsets.start <= offset)
                else {
                    continue;
                };
                self.push_gap(&mut builder, next..offset)?;
                if builder.record_count() > 0
                    && builder.size_bytes() + size_bytes(&record) > BATCH_BYTES
                {
                    return Some(Copies::new(builder, offset));
                }
                self.push(&mut builder, record, letters).then_some(())?;
                next = offset.next();
            }
            self.push_gap(&mut builder, next..end)?;
            next = end;
        }
        let end = self.push_origins(&mut builder, next..end)?;
        // A new leader's high watermark can still be below the first dead letter.
        (end > first).then(|| Copies::new(builder, end))
    }

    /// Adds a dead letter for each failed record in `offsets`. Retention or compaction has removed
    /// these records, so each dead letter has only the headers that name its origin. Returns the
    /// offset up to which the dead letters fit into the batch.
    fn push_origins(&self, builder: &mut BatchBuilder, offsets: Range<Offset>) -> Option<Offset> {
        for offset in self.letters_in(offsets.clone()) {
            if builder.size_bytes() >= BATCH_BYTES {
                return Some(offset);
            }
            self.push_origin(builder, offset)?;
        }
        Some(offsets.end)
    }

    /// Adds dead letters without key and value for the failed records in `gap`, a run of offsets
    /// that compaction removed from within a stored batch. Adds at most `GAP_LETTERS_MAX`.
    fn push_gap(&self, builder: &mut BatchBuilder, gap: Range<Offset>) -> Option<()> {
        self.letters_in(gap)
            .take(GAP_LETTERS_MAX)
            .try_for_each(|offset| self.push_origin(builder, offset))
    }

    fn push_origin(&self, builder: &mut BatchBuilder, offset: Offset) -> Option<()> {
        let record = Record {
            offset: offset.get(),
            timestamp: self.timestamp,
            key: None,
            value: None,
            headers: Vec::new(),
        };
        self.push(builder, record, self.letters_from(offset)?)
            .then_some(())
    }

    /// Iterates over the offsets of the dead letters in a range.
    fn letters_in(&self, offsets: Range<Offset>) -> impl Iterator<Item = Offset> {
        let first_from = |from: Offset| Some(from.max(self.letters_from(from)?.offsets.start));
        std::iter::successors(first_from(offsets.start), move |offset| {
            first_from(offset.next())
        })
        .take_while(move |offset| *offset < offsets.end)
    }

    /// Returns the first range of failed records that ends after `offset`.
    fn letters_from(&self, offset: Offset) -> Option<&DeadLetters> {
        self.letters.get(
            self.letters
                .partition_point(|letters| letters.offsets.end <= offset),
        )
    }

    fn push(&self, builder: &mut BatchBuilder, record: Record<'_>, letters: &DeadLetters) -> bool {
        let offset = record.offset.to_string();
        let count = letters.delivery_count.to_string();
        let message = match letters.cause {
            DeadLetterCause::Rejected => "Offset rejected by client.",
            DeadLetterCause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
        };
        let origin = [
            ("__dlq.errors.topic", self.topic.as_str()),
            ("__dlq.errors.partition", &self.partition),
            ("__dlq.errors.offset", &offset),
            ("__dlq.errors.group", &self.group_id),
            ("__dlq.errors.delivery.count", &count),
            ("__dlq.errors.message", message),
        ];
        let keys: Vec<Cow<'_, str>> = record
            .headers
            .iter()
            .map(|header| String::from_utf8_lossy(header.key))
            .collect();
        let own = keys
            .iter()
            .zip(&record.headers)
            .map(|(key, header)| (&**key, header.value))
            .filter(|(key, _)| origin.iter().all(|(added, _)| added != key));
        let headers: Vec<_> = own
            .chain(origin.map(|(key, value)| (key, Some(value.as_bytes()))))
            .collect();
        builder.push(self.timestamp, record.key, record.value, &headers)
    }
}

/// Returns an upper bound on the encoded size of a record's key, value and headers.
fn size_bytes(record: &Record<'_>) -> usize {
    let size = |field: Option<&[u8]>| 5 + field.map_or(0, <[u8]>::len);
    // An invalid byte in a header key becomes a three-byte replacement character.
    let headers = record
        .headers
        .iter()
        .map(|header| 5 + 3 * header.key.len() + size(header.value));
    size(record.key) + size(record.value) + headers.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use ottla_records::end_transaction_marker;
    use ottla_types::{ProducerEpoch, ProducerId};

    use super::*;

    #[test]
    fn a_compacted_record_gets_a_dead_letter_and_a_transaction_marker_gets_none() {
        let marker = end_transaction_marker(0, ProducerId(7), ProducerEpoch::ZERO, true, 0);
        let mut builder = BatchBuilder::new(0);
        builder.push(0, None, Some(b"value"), &[]);
        // The record at offset 1 was compacted away.
        let mut last = builder.build();
        last[..8].copy_from_slice(&2_i64.to_be_bytes());
        let offsets = Offset::ZERO..Offset::saturating(3);
        let source = Source {
            records: FetchedRecords::Memory([&marker[..], &last[..]].concat().into()),
            offsets: offsets.clone(),
            copies_record: true,
            topic: "t".to_owned(),
            partition: "0".to_owned(),
            group_id: "g".to_owned(),
            letters: vec![DeadLetters {
                offsets,
                delivery_count: 1,
                cause: DeadLetterCause::Rejected,
            }],
            timestamp: 0,
        };
        let copies = source.read().unwrap();
        assert_eq!((copies.count, copies.end.get()), (2, 3));
    }
}

//! Producer state snapshot formats.
//!
//! Kafka's `.snapshot` holds each producer's last batch. Ottla's `.producers` holds the last five,
//! so that a retry of any in-flight batch is still detected as a duplicate after a restart
//! (guarantee `idempotent-writes`). The state of transaction markers follows the producers, then
//! their idle times, then the forgotten ids.

use bytes::{Buf, BufMut};

use ottla_format::{FormatError, PRODUCERS};
use ottla_types::Offset;

use crate::derived::txn_index::{Checksum, Manifest};
use crate::producers::{BATCHES_KEPT, Completed, IdRange, Producer, Producers, WrittenBatch};

/// Format version of Kafka's `.snapshot` file.
const KAFKA_VERSION: i16 = 1;
/// Size in bytes of the version, CRC and count of a `.snapshot` file.
const KAFKA_HEADER: usize = 10;
/// Size in bytes of a producer entry in a `.snapshot` file.
const KAFKA_ENTRY: usize = 46;
/// Size in bytes of a producer entry in a `.producers` file, without its batches.
const ENTRY: usize = 31;
/// Size in bytes of a batch entry in a `.producers` file.
const BATCH: usize = 24;

/// In a `.producers` file, this value in place of a producer id introduces a range of forgotten
/// ids.
const FORGOTTEN: i64 = -1;

/// A producer with its last batch, as a `.snapshot` file stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerEntry {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The last sequence number of the last batch. This and `last_offset` are -1 if the producer
    /// has no batch.
    pub last_sequence: i32,
    pub last_offset: i64,
    pub offset_delta: i32,
    /// The timestamp of the producer's last batch, in milliseconds since the Unix epoch.
    pub last_timestamp: i64,
    /// -1 if the producer has no transaction marker.
    pub coordinator_epoch: i32,
    /// The first offset of the open transaction, or -1.
    pub transaction_start: i64,
}

impl ProducerEntry {
    fn new(producer_id: i64, producer: &Producer) -> ProducerEntry {
        let last = producer.last();
        ProducerEntry {
            producer_id,
            producer_epoch: producer.epoch,
            last_sequence: last.map_or(-1, |batch| batch.last_sequence),
            last_offset: last.map_or(-1, |batch| batch.last_offset),
            offset_delta: last.map_or(0, |batch| batch.offset_delta),
            last_timestamp: producer.last_timestamp,
            coordinator_epoch: producer.coordinator_epoch,
            transaction_start: producer.transaction_start,
        }
    }

    fn encode(self, out: &mut Vec<u8>) {
        out.put_i64(self.producer_id);
        out.put_i16(self.producer_epoch);
        out.put_i32(self.last_sequence);
        out.put_i64(self.last_offset);
        out.put_i32(self.offset_delta);
        out.put_i64(self.last_timestamp);
        out.put_i32(self.coordinator_epoch);
        out.put_i64(self.transaction_start);
    }

    fn decode(bytes: &[u8; KAFKA_ENTRY]) -> ProducerEntry {
        let mut fields = &bytes[..];
        ProducerEntry {
            producer_id: fields.get_i64(),
            producer_epoch: fields.get_i16(),
            last_sequence: fields.get_i32(),
            last_offset: fields.get_i64(),
            offset_delta: fields.get_i32(),
            last_timestamp: fields.get_i64(),
            coordinator_epoch: fields.get_i32(),
            transaction_start: fields.get_i64(),
        }
    }
}

/// A `.snapshot` file in Kafka's format whose CRC matches.
#[derive(Clone, Copy, Debug)]
pub struct KafkaSnapshot<'a> {
    count: i32,
    entries: &'a [u8],
}

/// Why a `.snapshot` file is corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    #[error("file too short: {0} bytes")]
    Short(usize),
    #[error("unknown version {0}")]
    Version(i16),
    #[error("the crc does not match")]
    Crc,
    #[error("{count} producers in {size_bytes} bytes")]
    Count { count: i32, size_bytes: usize },
}

impl SnapshotError {
    /// Returns the byte position of the field that is wrong.
    pub fn position(self) -> u64 {
        match self {
            SnapshotError::Short(_) | SnapshotError::Version(_) => 0,
            SnapshotError::Crc => 2,
            SnapshotError::Count { .. } => 6,
        }
    }
}

impl KafkaSnapshot<'_> {
    /// Parses the header. Call [`KafkaSnapshot::check_count`] next.
    ///
    /// # Errors
    /// Fails if the header is incomplete, or has the wrong version or CRC.
    pub fn parse(bytes: &[u8]) -> Result<KafkaSnapshot<'_>, SnapshotError> {
        let mut input = bytes;
        if input.remaining() < KAFKA_HEADER {
            return Err(SnapshotError::Short(bytes.len()));
        }
        let version = input.get_i16();
        let crc = input.get_u32();
        if version != KAFKA_VERSION {
            return Err(SnapshotError::Version(version));
        }
        if crc32c::crc32c(input) != crc {
            return Err(SnapshotError::Crc);
        }
        Ok(KafkaSnapshot {
            count: input.get_i32(),
            entries: input,
        })
    }

    /// Checks that the file has the number of producers that its header announces.
    ///
    /// # Errors
    /// Fails if the file has more or fewer bytes than that number of entries needs.
    pub fn check_count(&self) -> Result<(), SnapshotError> {
        let count = self.count;
        let size_bytes = self.entries.len();
        let expected = usize::try_from(count).ok();
        if expected.and_then(|count| count.checked_mul(KAFKA_ENTRY)) == Some(size_bytes) {
            Ok(())
        } else {
            Err(SnapshotError::Count { count, size_bytes })
        }
    }

    /// Returns the complete entries, in file order.
    pub fn entries(&self) -> impl Iterator<Item = ProducerEntry> {
        self.entries.as_chunks().0.iter().map(ProducerEntry::decode)
    }
}

/// Estimates the combined size of both snapshot files.
pub(crate) fn size_bytes(producers: &Producers) -> u64 {
    (producers.len() * (KAFKA_ENTRY + ENTRY + BATCHES_KEPT * BATCH)) as u64
}

/// Encodes a `.snapshot` file in Kafka's format.
pub(crate) fn encode_kafka(producers: &Producers) -> Vec<u8> {
    let mut body = Vec::with_capacity(4 + producers.len() * KAFKA_ENTRY);
    body.put_i32(i32::try_from(producers.len()).unwrap_or(i32::MAX));
    let mut all: Vec<_> = producers.iter().collect();
    all.sort_unstable_by_key(|(id, _)| *id);
    for (id, producer) in all {
        ProducerEntry::new(id, producer).encode(&mut body);
    }
    let mut out = Vec::with_capacity(6 + body.len());
    out.put_i16(KAFKA_VERSION);
    out.put_u32(crc32c::crc32c(&body));
    out.put_slice(&body);
    out
}

/// Decodes a `.snapshot` file. Returns `None` if it is corrupt.
pub(crate) fn decode_kafka(bytes: &[u8]) -> Option<Producers> {
    let snapshot = KafkaSnapshot::parse(bytes).ok()?;
    snapshot.check_count().ok()?;
    let mut producers = Producers::default();
    for entry in snapshot.entries() {
        let mut producer = Producer::new(entry.producer_epoch);
        if entry.last_sequence >= 0 {
            producer.push(WrittenBatch {
                last_sequence: entry.last_sequence,
                last_offset: entry.last_offset,
                offset_delta: entry.offset_delta,
                timestamp: entry.last_timestamp,
            });
        }
        producer.last_timestamp = entry.last_timestamp;
        producer.coordinator_epoch = entry.coordinator_epoch;
        producer.transaction_start = entry.transaction_start.max(-1);
        producers.insert(entry.producer_id, producer);
    }
    Some(producers)
}

pub(crate) fn encode(producers: &Producers, manifest: &Manifest) -> Vec<u8> {
    let mut body = Vec::with_capacity(4 + producers.len() * (ENTRY + BATCH));
    body.put_u32(u32::try_from(producers.len()).unwrap_or(u32::MAX));
    let mut all: Vec<_> = producers.iter().collect();
    all.sort_unstable_by_key(|(id, _)| *id);
    for (id, producer) in all {
        body.put_i64(id);
        body.put_i16(producer.epoch);
        body.put_i32(producer.coordinator_epoch);
        body.put_i64(producer.transaction_start);
        body.put_i64(producer.last_timestamp);
        body.put_u8(u8::try_from(producer.batches().len()).unwrap_or(0));
        for batch in producer.batches() {
            body.put_i32(batch.last_sequence);
            body.put_i64(batch.last_offset);
            body.put_i32(batch.offset_delta);
            body.put_i64(batch.timestamp);
        }
    }
    encode_transactions(producers, manifest, &mut body);
    PRODUCERS.seal(&body)
}

/// Decodes a `.producers` file. Returns `None` if it is corrupt.
pub(crate) fn decode(bytes: &[u8]) -> Option<(Producers, Manifest)> {
    let mut input = PRODUCERS.open(bytes).ok()?;
    let count = input.try_get_u32().ok()?;
    let mut producers = Producers::default();
    for _ in 0..count {
        let (id, producer) = decode_producer(&mut input)?;
        producers.insert(id, producer);
    }
    let manifest = decode_transactions(input, &mut producers)?;
    Some((producers, manifest))
}

/// Returns the producers of a `.producers` file, in file order. The sections after the producers
/// are not parsed, only covered by the CRC.
///
/// # Errors
/// Fails if the file is corrupt, or was written by a newer version.
pub fn parse_producers(bytes: &[u8]) -> Result<Vec<ProducerEntry>, FormatError> {
    let mut input = PRODUCERS.open(bytes)?;
    let count = input.try_get_u32().map_err(|_| FormatError::Corrupt)?;
    let entry = |_| {
        let (id, producer) = decode_producer(&mut input).ok_or(FormatError::Corrupt)?;
        Ok(ProducerEntry::new(id, &producer))
    };
    (0..count).map(entry).collect()
}

/// Decodes the next producer of a `.producers` file, with its id.
fn decode_producer(input: &mut &[u8]) -> Option<(i64, Producer)> {
    if input.remaining() < ENTRY {
        return None;
    }
    let id = input.get_i64();
    let mut producer = Producer::new(input.get_i16());
    producer.coordinator_epoch = input.get_i32();
    producer.transaction_start = input.get_i64().max(-1);
    let last_timestamp = input.get_i64();
    let batches = usize::from(input.get_u8());
    if input.remaining() < batches * BATCH {
        return None;
    }
    for _ in 0..batches {
        producer.push(WrittenBatch {
            last_sequence: input.get_i32(),
            last_offset: input.get_i64(),
            offset_delta: input.get_i32(),
            timestamp: input.get_i64(),
        });
    }
    producer.last_timestamp = last_timestamp;
    Some((id, producer))
}

fn encode_transactions(producers: &Producers, manifest: &Manifest, out: &mut Vec<u8>) {
    let mut markers: Vec<(i64, i64)> = producers
        .iter()
        .filter_map(|(id, producer)| Some((id, producer.last_marker()?)))
        .collect();
    markers.sort_unstable();
    let completed = &producers.unstable.completed;
    let idle = producers
        .iter()
        .map(|(id, producer)| (id, producer.idle_at));
    let mut idle = Vec::from_iter(idle.filter(|(_, at)| *at != 0));
    idle.sort_unstable();
    out.put_u64(markers.len() as u64);
    for (id, offset) in markers {
        out.put_i64(id);
        out.put_i64(offset);
    }
    out.put_u64(completed.len() as u64);
    for transaction in completed {
        out.put_i64(transaction.first_offset);
        out.put_i64(transaction.marker_offset);
    }
    out.put_i64(manifest.start.get());
    out.put_u64(manifest.segments.len() as u64);
    for (base_offset, checksum) in &manifest.segments {
        out.put_i64(base_offset.get());
        out.put_u64(checksum.len as u64);
        out.put_u32(checksum.crc);
    }
    for (id, at) in idle {
        out.put_i64(id);
        out.put_i64(at);
    }
    for range in producers.forgotten.ranges() {
        out.put_i64(FORGOTTEN);
        out.put_i64(range.epoch.map_or(i64::MIN, i64::from));
        out.put_i64(!range.first);
        out.put_i64(range.last);
    }
}

fn decode_transactions(mut input: &[u8], producers: &mut Producers) -> Option<Manifest> {
    let mut manifest = Manifest::default();
    for _ in 0..input.try_get_u64().ok()? {
        producers.set_last_marker(input.try_get_i64().ok()?, input.try_get_i64().ok()?);
    }
    for _ in 0..input.try_get_u64().ok()? {
        producers.unstable.completed.push_back(Completed {
            first_offset: input.try_get_i64().ok()?,
            marker_offset: input.try_get_i64().ok()?,
        });
    }
    manifest.start = Offset::new(input.try_get_i64().ok()?)?;
    for _ in 0..input.try_get_u64().ok()? {
        let base_offset = Offset::new(input.try_get_i64().ok()?)?;
        let len = usize::try_from(input.try_get_u64().ok()?).ok()?;
        let crc = input.try_get_u32().ok()?;
        manifest.segments.insert(base_offset, Checksum { len, crc });
    }
    while !input.is_empty() {
        match (input.try_get_i64().ok()?, input.try_get_i64().ok()?) {
            (FORGOTTEN, epoch) => producers.forgotten.extend([IdRange {
                epoch: epoch.try_into().ok(),
                first: (!input.try_get_i64().ok()?).max(0),
                last: input.try_get_i64().ok()?.max(0),
            }]),
            (id, at) => producers.set_idle_at(id, at),
        }
    }
    Some(manifest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_manifest() -> Manifest {
        let start = Offset::saturating(3);
        Manifest {
            start,
            segments: [(start, Checksum { len: 34, crc: 7 })].into(),
        }
    }

    fn sample_producers() -> Producers {
        let mut producers = Producers::default();
        for id in 0..3i64 {
            let mut producer = Producer::new(7);
            for n in 0..(id * 3) {
                producer.push(WrittenBatch {
                    last_sequence: i32::try_from(n * 10 + 9).unwrap(),
                    last_offset: n * 10 + 9,
                    offset_delta: 9,
                    timestamp: 1000 + n,
                });
            }
            producer.transaction_start = if id == 2 { 55 } else { -1 };
            producers.insert(id, producer);
        }
        producers
    }

    #[test]
    fn producers_file_round_trips() {
        let producers = sample_producers();
        for manifest in [Manifest::default(), sample_manifest()] {
            assert_eq!(
                decode(&encode(&producers, &manifest)),
                Some((producers.clone(), manifest))
            );
        }
        assert_eq!(producers.unstable.first_open().map(Offset::get), Some(55));
    }

    #[test]
    fn a_kafka_snapshot_keeps_only_the_newest_batch_of_each_producer() {
        let producers = sample_producers();
        let decoded = decode_kafka(&encode_kafka(&producers)).unwrap();
        assert_eq!(decoded.len(), 3);
        for (id, producer) in decoded.iter() {
            let (_, original) = producers.iter().find(|(other, _)| *other == id).unwrap();
            assert_eq!(producer.last(), original.last());
            assert_eq!(producer.epoch, original.epoch);
        }
    }

    #[test]
    fn corrupt_snapshot_is_ignored() {
        for bytes in [
            encode(&sample_producers(), &sample_manifest()),
            encode_kafka(&sample_producers()),
        ] {
            for at in 0..bytes.len() {
                let mut bad = bytes.clone();
                bad[at] ^= 0x10;
                assert_eq!(decode(&bad), None, "byte {at}");
                assert_eq!(decode_kafka(&bad), None, "byte {at}");
                assert_eq!(decode(&bytes[..at]), None);
                assert_eq!(decode_kafka(&bytes[..at]), None);
            }
        }
    }

    #[test]
    fn golden_producers_file() {
        let mut producers = sample_producers();
        producers.set_last_marker(1, 30);
        producers.set_idle_at(1, 2_000);
        producers.unstable.completed.push_back(Completed {
            first_offset: 9,
            marker_offset: 30,
        });
        let bytes = encode(&producers, &sample_manifest());
        ottla_golden::check_bytes(ottla_types::Level::V1, "producers", &bytes);

        let evicted = IdRange {
            epoch: Some(3),
            first: 10,
            last: 19,
        };
        producers.forgotten.extend([evicted, IdRange::UNKNOWN]);
        let bytes = encode(&producers, &sample_manifest());
        ottla_golden::check_bytes(ottla_types::Level::V2, "producers-forgotten", &bytes);
        assert_eq!(decode(&bytes), Some((producers, sample_manifest())));
    }
}

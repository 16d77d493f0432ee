//! Objects that hold record batches, followed by their index: segments and tails.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use ottla_format::BUCKET_INDEX;
use ottla_metadata::ObjectId;
use ottla_records::{BatchHeader, batches};
use ottla_types::{Offset, PartitionId, ProducerId};

use crate::{
    bucket::{Bucket, encode},
    store::{BucketError, ObjectSizes},
};

/// The unit of downloads. A chunk is larger only if a single batch is.
pub const CHUNK_BYTES: usize = 1 << 20;
/// The size at which writers begin another object.
pub const OBJECT_BYTES: usize = 32 << 20;

/// Locates an object and its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DataRef {
    pub id: ObjectId,
    /// The total size of the batches, which is also the byte position of the index.
    pub batch_bytes: u64,
    pub index_bytes: u64,
}

impl DataRef {
    /// Checks that a listing has this object under `name`, with all its bytes.
    ///
    /// # Errors
    /// `Missing` if it is not listed, and `Corrupt` if it has another size.
    pub fn check_listed(self, name: &str, listed: &ObjectSizes) -> Result<(), BucketError> {
        let expected = self.batch_bytes.saturating_add(self.index_bytes);
        match listed.get(name) {
            None => Err(BucketError::Missing(name.to_owned())),
            Some(&bytes) if bytes == expected => Ok(()),
            Some(bytes) => Err(BucketError::corrupt(
                name,
                format!("it has {bytes} bytes instead of {expected}"),
            )),
        }
    }
}

/// The trailer of a segment or tail, which locates its chunks and holds their checksums.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Index {
    /// The object's own id, which reveals an object that was copied to another name.
    pub id: ObjectId,
    pub chunks: Vec<Chunk>,
    /// The aborted transactions that overlap a segment, in the order of their markers.
    pub aborted: Vec<Aborted>,
}

/// All batches of one partition in the offsets `start..end`. The last one ends at `end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Chunk {
    pub partition: PartitionId,
    pub start: Offset,
    pub end: Offset,
    pub position: u64,
    pub bytes: usize,
    pub max_timestamp: i64,
    pub crc32c: u32,
}

/// An aborted transaction, whose records a `read_committed` consumer skips.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Aborted {
    /// The offset of the marker.
    pub last_offset: Offset,
    pub first_offset: Offset,
    pub producer_id: ProducerId,
}

/// Collects the content of one object, without copying it.
#[derive(Debug, Default)]
pub struct DataWriter {
    parts: Vec<Bytes>,
    chunks: Vec<Chunk>,
    bytes: usize,
    /// The largest timestamp of the first batch.
    pub(crate) first_timestamp: Option<i64>,
}

impl DataWriter {
    /// Adds up to [`CHUNK_BYTES`] of valid batches. They must be all of the partition's batches
    /// from `start` to their own end. Returns the offset after the last batch.
    pub fn push(&mut self, partition: PartitionId, start: Offset, records: Bytes) -> Offset {
        if records.is_empty() {
            return start;
        }
        let continues = |last: &mut Chunk| {
            (last.partition, last.end) == (partition, start)
                && last.bytes + records.len() <= CHUNK_BYTES
        };
        let mut chunk = self.chunks.pop_if(continues).unwrap_or(Chunk {
            partition,
            start,
            end: start,
            position: self.bytes as u64,
            bytes: 0,
            max_timestamp: -1,
            crc32c: 0,
        });
        for (header, _) in batches(&records).map_while(Result::ok) {
            chunk.end = header.next_offset();
            self.first_timestamp.get_or_insert(header.max_timestamp);
            chunk.max_timestamp = chunk.max_timestamp.max(header.max_timestamp);
        }
        chunk.crc32c = crc32c::crc32c_append(chunk.crc32c, &records);
        chunk.bytes += records.len();
        self.bytes += records.len();
        self.parts.push(records);
        self.chunks.push(chunk);
        chunk.end
    }

    pub(crate) fn headers(&self) -> impl Iterator<Item = BatchHeader> {
        let all = self
            .parts
            .iter()
            .flat_map(|part| batches(part).map_while(Result::ok));
        all.map(|(header, _)| header)
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= OBJECT_BYTES
    }

    pub fn chunks(&self) -> &[Chunk] {
        &self.chunks
    }
}

impl Bucket {
    /// Uploads what `writer` has collected as the object `name`, which has the id `id`.
    ///
    /// # Errors
    /// `Unavailable` if the upload fails or cannot be read back. The object may exist nevertheless.
    pub async fn put_data(
        &self,
        name: &str,
        id: ObjectId,
        writer: DataWriter,
        aborted: Vec<Aborted>,
    ) -> Result<DataRef, BucketError> {
        let DataWriter {
            mut parts,
            chunks,
            bytes,
            ..
        } = writer;
        let index = encode(
            BUCKET_INDEX,
            &Index {
                id,
                chunks,
                aborted,
            },
        );
        let data = DataRef {
            id,
            batch_bytes: bytes as u64,
            index_bytes: index.len() as u64,
        };
        parts.push(index);
        self.put(name, parts).await.map(|()| data)
    }

    /// Downloads the index of the object `name`, bypassing the cache.
    ///
    /// # Errors
    /// `Missing` or `Corrupt` if the object is absent or damaged, and `Unavailable` if the store
    /// fails. The index of another object counts as damage.
    pub async fn get_index(&self, name: &str, data: DataRef) -> Result<Index, BucketError> {
        let range = data.batch_bytes..data.batch_bytes.saturating_add(data.index_bytes);
        let index: Index = self.get_value(BUCKET_INDEX, name, Some(range)).await?;
        if index.id != data.id {
            return Err(BucketError::corrupt(
                name,
                "it has the content of another object",
            ));
        }
        Ok(index)
    }

    /// Downloads consecutive chunks of one object with a single request.
    ///
    /// # Errors
    /// `Missing` if the object is absent, `Corrupt` if any chunk is short or has a wrong checksum,
    /// and `Unavailable` if the store fails.
    pub async fn get_chunks(
        &self,
        name: &str,
        chunks: &[Chunk],
    ) -> Result<Vec<Bytes>, BucketError> {
        let start = chunks.first().map_or(0, |chunk| chunk.position);
        let size = chunks.iter().map(|chunk| chunk.bytes as u64).sum::<u64>();
        let mut all = self
            .get(name, Some(start..start.saturating_add(size)))
            .await?;
        let check = |chunk: &Chunk| {
            let bytes = all.split_to(chunk.bytes.min(all.len()));
            if bytes.len() != chunk.bytes || crc32c::crc32c(&bytes) != chunk.crc32c {
                let Chunk { start, end, .. } = chunk;
                let reason = format!(
                    "the checksum of offsets {start} to {} is wrong",
                    end.plus(-1)
                );
                return Err(BucketError::corrupt(name, reason));
            }
            Ok(bytes)
        };
        chunks.iter().map(check).collect()
    }
}

//! Wraps an object store: counts its requests, confirms each write by reading it back, and verifies
//! what it reads.

use std::{
    io::Read as _,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use ottla_format::Format;
use ottla_metadata::{ObjectId, codec};
use ottla_types::TopicId;

use crate::{
    cache::Cache,
    names,
    store::{BucketError, ObjectSizes, Store},
};

/// The maximum decompressed size of a manifest, index or restore point.
pub(crate) const DECODED_BYTES_MAX: u64 = 1 << 30;
/// An object that decompresses to more than `ALWAYS_DECODED_BYTES` may expand by at most this
/// factor.
const EXPANSION_MAX: u64 = 1_000;
const ALWAYS_DECODED_BYTES: u64 = 8 << 20;
/// The magic number of a zstd frame that a decoder skips (RFC 8878, section 3.1.2).
const SKIPPABLE_FRAME: u32 = 0x184D_2A50;

/// A kind of request to the object store, by which requests and errors are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Put,
    Get,
    List,
    Delete,
}

impl Operation {
    pub const ALL: [(Operation, &str); 4] = [
        (Operation::Put, "put"),
        (Operation::Get, "get"),
        (Operation::List, "list"),
        (Operation::Delete, "delete"),
    ];
}

/// Totals since the process started. The arrays are indexed by [`Operation`].
#[derive(Debug, Default)]
pub struct Traffic {
    pub requests: [AtomicU64; 4],
    pub errors: [AtomicU64; 4],
    pub written_bytes: AtomicU64,
    pub read_bytes: AtomicU64,
}

/// A cheaply cloned handle to the object store. All its methods fail with a [`BucketError`] that
/// names the object.
#[derive(Clone, Debug)]
pub struct Bucket {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) cache: Arc<Cache>,
    traffic: Arc<Traffic>,
}

impl Bucket {
    /// Creates a handle. `cache_bytes` limits the memory of the cached objects and of the downloads
    /// in flight for clients.
    pub fn new(store: Arc<dyn Store>, cache_bytes: usize) -> Bucket {
        let cache = Arc::new(Cache::new(Arc::clone(&store), cache_bytes));
        Bucket {
            store,
            cache,
            traffic: Arc::default(),
        }
    }

    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    pub fn cached_bytes(&self) -> usize {
        self.cache.bytes()
    }

    /// Returns the use of the memory for downloads, which tenants share.
    pub fn usage(&self) -> ottla_ledger::Usage {
        self.cache.downloads.usage()
    }

    pub fn new_object(&self, version: u64) -> ObjectId {
        ObjectId {
            version,
            unique: self.store.new_id(),
        }
    }

    /// Returns the sorted names below `directory`.
    ///
    /// # Errors
    /// `Unavailable` if the store cannot be listed.
    pub async fn list(&self, directory: &str) -> Result<Vec<String>, BucketError> {
        Ok(self.sizes(directory).await?.into_keys().collect())
    }

    /// Returns the objects below `directory` with their sizes.
    ///
    /// # Errors
    /// `Unavailable` if the store cannot be listed.
    pub async fn sizes(&self, directory: &str) -> Result<ObjectSizes, BucketError> {
        let mut sizes = self.count(Operation::List, self.store.list(directory).await)?;
        // Drop names outside the directory, which SeaweedFS 4.18 can include in a listing.
        sizes.retain(|name, _| {
            name.strip_prefix(directory)
                .is_some_and(|rest| rest.starts_with('/'))
        });
        Ok(sizes)
    }

    /// Returns the topics that have objects in the bucket. SeaweedFS also lists topics whose
    /// objects were all deleted.
    ///
    /// # Errors
    /// `Unavailable` if the store cannot be listed.
    pub async fn topics(&self) -> Result<Vec<TopicId>, BucketError> {
        let names = self.count(
            Operation::List,
            self.store.list_directories(names::LOGS).await,
        )?;
        let id = |name: &String| TopicId::new(name.rsplit('/').next()?.parse().ok()?);
        Ok(names.iter().filter_map(id).collect())
    }

    /// Deletes objects, 1,000 per request, and ignores those that do not exist.
    ///
    /// # Errors
    /// `Unavailable` if the store fails. Any of the objects may then have been deleted.
    pub async fn delete(&self, names: &[String]) -> Result<(), BucketError> {
        for part in names.chunks(1_000) {
            self.count(Operation::Delete, self.store.delete(part).await)?;
        }
        Ok(())
    }

    /// Stores `parts` as one object, and confirms the write by reading back up to 4 KiB from its
    /// end.
    pub(crate) async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), BucketError> {
        let size = parts.iter().map(|part| part.len() as u64).sum::<u64>();
        let last = parts.last().cloned().unwrap_or_default();
        let end = last.slice(last.len().saturating_sub(4_096)..);
        self.put_unconfirmed(name, parts, false).await?;
        self.traffic.written_bytes.fetch_add(size, Relaxed);
        match self.get(name, Some(size - end.len() as u64..size)).await {
            Ok(found) if found == end => Ok(()),
            Ok(_) | Err(BucketError::Missing(_)) => Err(BucketError::unavailable(
                name,
                "the store accepted it, but does not return it",
            )),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn put_unconfirmed(
        &self,
        name: &str,
        parts: Vec<Bytes>,
        must_be_new: bool,
    ) -> Result<(), BucketError> {
        self.count(
            Operation::Put,
            self.store.put(name, parts, must_be_new).await,
        )
    }

    pub(crate) async fn get(
        &self,
        name: &str,
        range: Option<Range<u64>>,
    ) -> Result<Bytes, BucketError> {
        let bytes = self.count(Operation::Get, self.store.get(name, range).await)?;
        self.traffic
            .read_bytes
            .fetch_add(bytes.len() as u64, Relaxed);
        Ok(bytes)
    }

    pub(crate) async fn get_value<T: DeserializeOwned>(
        &self,
        format: Format,
        name: &str,
        range: Option<Range<u64>>,
    ) -> Result<T, BucketError> {
        let bytes = self.get(name, range).await?;
        decode(format, &bytes).map_err(|reason| BucketError::corrupt(name, reason))
    }

    fn count<T>(
        &self,
        operation: Operation,
        result: Result<T, BucketError>,
    ) -> Result<T, BucketError> {
        let has_failed = matches!(result, Err(BucketError::Unavailable { .. }));
        self.traffic.requests[operation as usize].fetch_add(1, Relaxed);
        self.traffic.errors[operation as usize].fetch_add(has_failed.into(), Relaxed);
        result
    }
}

pub(crate) fn encode<T: Serialize>(format: Format, value: &T) -> Bytes {
    compress(format, &codec::encode(value))
}

pub(crate) fn compress(format: Format, encoded: &[u8]) -> Bytes {
    let mut body = zstd::bulk::compress(encoded, 1).expect("memory can be compressed");
    // Pad an object that compresses very well, or readers would reject it for exceeding
    // `EXPANSION_MAX`.
    if encoded.len() as u64 > decoded_bytes_max(&body) {
        let padding = u32::try_from(encoded.len() as u64 / EXPANSION_MAX).unwrap_or(0);
        body.extend([SKIPPABLE_FRAME, padding].map(u32::to_le_bytes).concat());
        body.resize(body.len() + padding as usize, 0);
    }
    format.seal(&body).into()
}

fn decoded_bytes_max(compressed: &[u8]) -> u64 {
    (compressed.len() as u64 * EXPANSION_MAX).clamp(ALWAYS_DECODED_BYTES, DECODED_BYTES_MAX)
}

fn decode<T: DeserializeOwned>(
    format: Format,
    bytes: &[u8],
) -> Result<T, Box<dyn std::error::Error>> {
    let mut body = Vec::new();
    let compressed = format.open(bytes)?;
    let limit = decoded_bytes_max(compressed);
    zstd::Decoder::with_buffer(compressed)?
        .take(limit + 1)
        .read_to_end(&mut body)?;
    if body.len() as u64 > limit {
        return Err(format!("it decodes to more than {limit} bytes").into());
    }
    Ok(codec::decode(&body)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_that_expands_too_much_is_rejected_as_corrupt_and_never_written() {
        let format = ottla_format::BUCKET_POINT;
        let text = "a".repeat(9 << 20);
        let unpadded = zstd::bulk::compress(&codec::encode(&text), 1).unwrap();
        let error = decode::<String>(format, &format.seal(&unpadded)).err();
        assert!(error.is_some_and(|error| error.to_string().contains("decodes to more")));
        assert!(decode::<String>(format, &encode(format, &text)).is_ok_and(|read| read == text));
    }
}

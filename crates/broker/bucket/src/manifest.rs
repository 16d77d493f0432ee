//! Manifests: the lists of a remote log's segments. Older segments are listed in separate page
//! objects, so that a change rewrites little, and a reader needs little memory.
//!
//! # Invariant
//! Segments are in offset order and do not overlap. A gap between two segments means lost data.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use serde::{Deserialize, Serialize};

use ottla_format::{BUCKET_MANIFEST, BUCKET_PAGE};
use ottla_metadata::{ObjectId, RemoteLog};
use ottla_types::{LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, WallClockMs};

use crate::{
    bucket::{Bucket, encode},
    data::{Aborted, DataRef, DataWriter},
    names,
    store::BucketError,
};

pub(crate) const PAGE_SEGMENTS: usize = 512;

/// One version of a partition's remote log: its segments in offset order, the older ones in pages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// The description of the remote log that the uploader was about to commit to the metadata.
    pub log: RemoteLog,
    /// The earliest time at which a tombstone or marker below `log.clean` expires.
    pub next_horizon: Option<WallClockMs>,
    /// The leader epochs of the records, each with its first offset, ascending in both (KIP-101).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The transactions whose records begin below `log.end`, but whose marker comes after it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub later_markers: BTreeMap<ProducerId, LaterMarker>,
    pub(crate) pages: Vec<Page>,
    /// The newest segments, which follow the segments listed in `pages`.
    pub(crate) segments: Vec<Segment>,
}

/// The outcome of a transaction whose marker is not uploaded yet. The outcome is always known,
/// because segments end below the last stable offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LaterMarker {
    pub producer_epoch: ProducerEpoch,
    pub commit: bool,
}

/// An uploaded segment: all batches in the offsets `start..end`. Its object may also hold later
/// batches, which readers must ignore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Segment {
    pub data: DataRef,
    pub start: Offset,
    pub end: Offset,
    pub first_timestamp: i64,
    pub max_timestamp: i64,
    /// When the segment's newest records were first uploaded. Compaction keeps this time.
    pub uploaded: WallClockMs,
}

/// A reference to a page, an object that lists older segments, with totals over those segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Page {
    pub(crate) id: ObjectId,
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    pub(crate) max_timestamp: i64,
    pub(crate) segments: u64,
    pub(crate) bytes: u64,
}

impl Manifest {
    /// Updates [`Manifest::later_markers`] for the next segment, which has the batches of `writer`,
    /// ends at `end` and overlaps the transactions in `aborted`.
    pub fn track_transactions(&mut self, writer: &DataWriter, end: Offset, aborted: &[Aborted]) {
        let aborted_later = aborted
            .iter()
            .filter(|transaction| transaction.first_offset < end && end <= transaction.last_offset);
        let aborted_later =
            BTreeSet::from_iter(aborted_later.map(|transaction| transaction.producer_id));
        for header in writer.headers() {
            let producer_id = ProducerId(header.producer_id);
            if header.attributes.is_control() {
                self.later_markers.remove(&producer_id);
            } else if header.attributes.is_transactional() {
                let marker = LaterMarker {
                    producer_epoch: ProducerEpoch::saturating(header.producer_epoch),
                    commit: !aborted_later.contains(&producer_id),
                };
                self.later_markers.insert(producer_id, marker);
            }
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of_val(&*self.pages)
            + size_of_val(&*self.segments)
            + size_of_val(&*self.epochs)
            + self.later_markers.len() * 2 * size_of::<(ProducerId, LaterMarker)>()
    }
}

impl Segment {
    /// Returns the time from which retention measures the segment's age: its largest timestamp, or
    /// its upload time if the records have no timestamps.
    pub fn newest_time(&self) -> i64 {
        if self.max_timestamp < 0 {
            self.uploaded.0
        } else {
            self.max_timestamp
        }
    }
}

impl Bucket {
    /// Uploads the batches of `writer`, which must have some, as a segment.
    ///
    /// # Errors
    /// `Unavailable` if the upload fails or cannot be read back. That may leave an object to which
    /// no manifest refers.
    pub async fn put_segment(
        &self,
        id: PartitionId,
        version: u64,
        writer: DataWriter,
        mut aborted: Vec<Aborted>,
        uploaded: WallClockMs,
    ) -> Result<Segment, BucketError> {
        let chunks = writer.chunks();
        let start = chunks.first().map_or(Offset::ZERO, |chunk| chunk.start);
        let end = chunks.last().map_or(start, |chunk| chunk.end);
        let max_timestamp = chunks
            .iter()
            .map(|chunk| chunk.max_timestamp)
            .max()
            .unwrap_or(-1);
        let first_timestamp = writer.first_timestamp.unwrap_or(-1);
        aborted.retain(|transaction| {
            transaction.first_offset < end && transaction.last_offset >= start
        });
        let object = self.new_object(version);
        let data = self
            .put_data(&names::segment(id, object), object, writer, aborted)
            .await?;
        Ok(Segment {
            data,
            start,
            end,
            first_timestamp,
            max_timestamp,
            uploaded,
        })
    }

    /// Returns the id of a partition's newest manifest in the bucket, even if the metadata does not
    /// refer to it.
    ///
    /// # Errors
    /// `Unavailable` if the store cannot be listed.
    pub async fn newest_manifest(&self, id: PartitionId) -> Result<Option<ObjectId>, BucketError> {
        let listed = self.list(&names::log(id)).await?;
        Ok(listed
            .iter()
            .filter(|name| name.ends_with(".manifest"))
            .filter_map(|name| names::parse_object(name))
            .max())
    }

    /// Downloads the manifest of `log`. Returns an empty manifest if `log` has none.
    ///
    /// # Errors
    /// `Missing` or `Corrupt` if the manifest is absent or damaged, and `Unavailable` if the store
    /// fails.
    pub async fn get_manifest(
        &self,
        id: PartitionId,
        log: &RemoteLog,
    ) -> Result<Manifest, BucketError> {
        let Some(object) = log.manifest else {
            return Ok(Manifest::default());
        };
        let name = names::manifest(id, object);
        let manifest: Manifest = self.get_value(BUCKET_MANIFEST, &name, None).await?;
        if manifest.log.manifest != log.manifest {
            return Err(BucketError::corrupt(
                &name,
                "it has the content of another object",
            ));
        }
        Ok(manifest)
    }

    /// Fills in the end offset and totals of `manifest.log`, uploads the manifest, and returns the
    /// [`RemoteLog`] to commit to the metadata.
    ///
    /// # Errors
    /// `Unavailable` if the upload fails or cannot be read back. Earlier manifests are unaffected.
    pub async fn put_manifest(
        &self,
        id: PartitionId,
        mut manifest: Manifest,
    ) -> Result<RemoteLog, BucketError> {
        let Manifest {
            log,
            pages,
            segments,
            ..
        } = &mut manifest;
        let end = segments
            .last()
            .map(|segment| segment.end)
            .or(pages.last().map(|page| page.end));
        log.end = end.unwrap_or_default().max(log.start);
        log.segments = pages.iter().map(|page| page.segments).sum::<u64>() + segments.len() as u64;
        let sizes = segments.iter().map(|segment| segment.data.batch_bytes);
        log.size_bytes = pages.iter().map(|page| page.bytes).chain(sizes).sum();
        log.manifest = end.map(|_| self.new_object(log.version));
        let log = *log;
        if let Some(object) = log.manifest {
            self.put(
                &names::manifest(id, object),
                vec![encode(BUCKET_MANIFEST, &manifest)],
            )
            .await?;
            let bytes = manifest.memory_bytes();
            self.cache.insert((object, 0), manifest, bytes);
        }
        Ok(log)
    }

    pub(crate) async fn get_page(
        &self,
        id: PartitionId,
        page: Page,
    ) -> Result<Vec<Segment>, BucketError> {
        let name = names::page(id, page.id);
        let (own, segments): (ObjectId, _) = self.get_value(BUCKET_PAGE, &name, None).await?;
        if own != page.id {
            return Err(BucketError::corrupt(
                &name,
                "it has the content of another object",
            ));
        }
        Ok(segments)
    }

    /// Returns all segments of a manifest, oldest first.
    ///
    /// # Errors
    /// `Missing` or `Corrupt` if a page is absent or damaged, and `Unavailable` if the store fails.
    pub async fn get_segments(
        &self,
        id: PartitionId,
        manifest: &Manifest,
    ) -> Result<Vec<Segment>, BucketError> {
        let mut all = Vec::new();
        for page in &manifest.pages {
            all.extend(self.get_page(id, *page).await?);
        }
        all.extend(&manifest.segments);
        Ok(all)
    }

    /// Returns the ids of the objects that belong to `log`, except segments below its start.
    ///
    /// # Errors
    /// `Missing` or `Corrupt` if the manifest or a page is absent or damaged, and `Unavailable` if
    /// the store fails.
    pub async fn objects_of(
        &self,
        id: PartitionId,
        log: &RemoteLog,
    ) -> Result<BTreeSet<ObjectId>, BucketError> {
        let manifest = self.get_manifest(id, log).await?;
        let segments = self.get_segments(id, &manifest).await?;
        let pages = manifest.pages.iter().map(|page| page.id);
        Ok(segments
            .iter()
            .filter(|segment| segment.end > log.start)
            .map(|segment| segment.data.id)
            .chain(pages)
            .chain(log.manifest)
            .collect())
    }

    /// Replaces the segments within `removed` by `added`, and uploads the changed pages under
    /// `manifest.log.version`. A segment that begins before `removed` and reaches into it is
    /// truncated to end where `removed` starts.
    ///
    /// # Errors
    /// Fails if a page cannot be read or uploaded. `manifest` may then have lost segments, and must
    /// be discarded.
    pub async fn splice(
        &self,
        id: PartitionId,
        manifest: &mut Manifest,
        removed: Range<Offset>,
        added: Vec<Segment>,
    ) -> Result<(), BucketError> {
        let Manifest {
            log,
            pages,
            segments,
            ..
        } = manifest;
        let first = pages.partition_point(|page| page.end <= removed.start);
        let last = pages
            .partition_point(|page| page.start < removed.end)
            .max(first);
        let mut list = Vec::new();
        for page in &pages[first..last] {
            // Skip the download of a page that is removed entirely, so that it need not be
            // readable.
            if page.start < removed.start || page.end > removed.end {
                list.extend(self.get_page(id, *page).await?);
            }
        }
        let reaches_end = last == pages.len();
        if reaches_end {
            list.append(segments);
        }
        list.retain(|segment| segment.start < removed.start || segment.end > removed.end);
        for segment in list
            .iter_mut()
            .filter(|segment| segment.start < removed.start)
        {
            segment.end = segment.end.min(removed.start);
        }
        list.extend(added);
        list.sort_by_key(|segment| segment.start);
        if reaches_end {
            *segments = list.split_off(list.len() - list.len() % PAGE_SEGMENTS);
        }
        let mut written = Vec::new();
        for part in list.chunks(PAGE_SEGMENTS) {
            let page = Page {
                id: self.new_object(log.version),
                start: part[0].start,
                end: part[part.len() - 1].end,
                max_timestamp: part
                    .iter()
                    .map(|segment| segment.max_timestamp)
                    .max()
                    .unwrap_or(-1),
                segments: part.len() as u64,
                bytes: part.iter().map(|segment| segment.data.batch_bytes).sum(),
            };
            let body = encode(BUCKET_PAGE, &(page.id, part));
            self.put(&names::page(id, page.id), vec![body]).await?;
            written.push(page);
        }
        pages.splice(first..last, written);
        Ok(())
    }
}

//! Restore points (docs/internals/copies.md#restore-points).

use serde::{Deserialize, Serialize};

use ottla_format::BUCKET_POINT;
use ottla_metadata::{Image, PointId, RemoteLog, codec};
use ottla_types::{LeaderEpoch, Offset, PartitionId};

use crate::{
    bucket::{Bucket, DECODED_BYTES_MAX, compress},
    data::DataRef,
    names,
    store::BucketError,
};

/// A state to which the cluster can be restored: its metadata, and where each partition's records
/// are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Point {
    pub id: PointId,
    /// The metadata, without its remote logs.
    pub image: Image,
    /// The partitions' records, grouped by the broker that led them. A partition that is in no part
    /// is empty.
    pub parts: Vec<Part>,
    /// The partitions that could not be backed up in this round, and keep their state from an
    /// earlier restore point.
    pub missing: Vec<PartitionId>,
    /// The topics whose retention or compaction lag requires records to be erased sooner than
    /// restore points expire.
    pub erasure_conflicts: Vec<String>,
}

/// The part of a restore point that one broker uploaded: the partitions that it led.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Part {
    /// The tail objects, oldest first, which hold the records after each partition's remote log.
    pub tails: Vec<DataRef>,
    pub partitions: Vec<PartitionPoint>,
}

/// A partition's records: those of `remote`, and then those of the tails up to `end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionPoint {
    pub id: PartitionId,
    pub leader_epoch: LeaderEpoch,
    pub remote: RemoteLog,
    pub end: Offset,
    /// Compaction may have removed records below this offset.
    pub touched: Offset,
    /// The index in [`Part::tails`] of the first object whose chunks are valid for this partition.
    pub first_tail: usize,
}

impl Point {
    pub fn partitions(&self) -> impl Iterator<Item = (&Part, &PartitionPoint)> {
        self.parts.iter().flat_map(|part| {
            part.partitions
                .iter()
                .map(move |partition| (part, partition))
        })
    }
}

impl Bucket {
    /// Lists all restore points, oldest first.
    ///
    /// # Errors
    /// `Unavailable` if the store cannot be listed.
    pub async fn points(&self) -> Result<Vec<PointId>, BucketError> {
        let names = self.list(names::POINTS).await?;
        Ok(names
            .iter()
            .filter_map(|name| names::parse_point(name))
            .collect())
    }

    /// Downloads a restore point, without the records to which it refers.
    ///
    /// # Errors
    /// `Missing` or `Corrupt` if the point is absent or damaged, and `Unavailable` if the store
    /// fails.
    pub async fn get_point(&self, id: PointId) -> Result<Point, BucketError> {
        let name = names::point(id);
        let point: Point = self.get_value(BUCKET_POINT, &name, None).await?;
        if point.id != id {
            return Err(BucketError::corrupt(
                &name,
                "it has the content of another object",
            ));
        }
        Ok(point)
    }

    /// Uploads a restore point. The objects to which it refers must already be in the bucket.
    ///
    /// # Errors
    /// `Unavailable` if the point exceeds 1 GiB before compression, in which case nothing is
    /// written, or if the upload fails or cannot be read back, in which case the point may exist.
    pub async fn put_point(&self, point: &Point) -> Result<(), BucketError> {
        let name = names::point(point.id);
        let encoded = codec::encode(point);
        if encoded.len() as u64 > DECODED_BYTES_MAX {
            return Err(BucketError::unavailable(
                &name,
                "the metadata is too large to be restored",
            ));
        }
        self.put(&name, vec![compress(BUCKET_POINT, &encoded)])
            .await
    }
}

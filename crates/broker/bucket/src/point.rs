//! Restore points (ADR 49).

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

/// A state to which the cluster can be restored: its metadata, and where each partition's records are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Point {
    pub id: PointId,
    /// The metadata, without its remote logs.
    pub image: Image,
    /// A partition that is in none of them is empty.
    pub parts: Vec<Part>,
    /// The partitions that are as of an earlier point.
    pub missing: Vec<PartitionId>,
    /// The topics that must erase records sooner than points expire.
    pub erasure_conflicts: Vec<String>,
}

/// The partitions that one broker led.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Part {
    /// Oldest first.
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
    /// The position in [`Part::tails`] from which the chunks of this partition count.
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
    /// `Missing` or `Corrupt` if the point is absent or damaged, and `Unavailable` if the store fails.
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
    /// `Unavailable` if the point exceeds 1 GiB before compression, in which case nothing is written, or if
    /// the upload fails or cannot be read back, in which case the point may exist.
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

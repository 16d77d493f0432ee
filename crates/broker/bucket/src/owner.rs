//! Ownership records, which decide which cluster may write to the bucket.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_format::BUCKET_OWNER;
use ottla_metadata::{ObjectId, Position};

use crate::{
    bucket::{Bucket, encode},
    names,
    store::BucketError,
};

/// A cluster's ownership record in the bucket. The record with the highest owner epoch gives the
/// right to write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Owner {
    /// Zero for the first owner, and one more with each takeover.
    #[serde(rename = "era")]
    pub owner_epoch: u64,
    pub cluster_id: String,
    /// Distinguishes a restored cluster from its original, which has the same cluster id.
    pub formation_id: Uuid,
    /// A random id that distinguishes two buckets owned by the same cluster.
    pub claim_id: Uuid,
}

impl Bucket {
    /// Returns the ownership record with the highest owner epoch, or `None` if the bucket is
    /// unused.
    ///
    /// # Errors
    /// `Corrupt` if that record is damaged, `Missing` if it is listed but absent, and `Unavailable`
    /// if the store fails.
    pub async fn owner(&self) -> Result<Option<Owner>, BucketError> {
        let owner_epoch = |name: &String| name.rsplit('/').next()?.parse().ok();
        match self
            .list(names::OWNERS)
            .await?
            .iter()
            .filter_map(owner_epoch)
            .max()
        {
            Some(owner_epoch) => self
                .get_value(BUCKET_OWNER, &names::owner(owner_epoch), None)
                .await
                .map(Some),
            None => Ok(None),
        }
    }

    /// Writes an ownership record unless its owner epoch is taken, and returns the bucket's owner
    /// afterwards.
    ///
    /// # Errors
    /// Fails if the record cannot be written, or the owner cannot be read afterwards. The write may
    /// still have taken effect. An owner epoch that is taken is not an error.
    pub async fn claim(&self, owner: &Owner) -> Result<Option<Owner>, BucketError> {
        let body = vec![encode(BUCKET_OWNER, owner)];
        match self
            .put_unconfirmed(&names::owner(owner.owner_epoch), body, true)
            .await
        {
            // Read the owner after `Exists` too: object_store 0.14 also returns that error if it
            // retried our own successful put.
            Ok(()) | Err(BucketError::Exists(_)) => self.owner().await,
            Err(error) => Err(error),
        }
    }

    /// Lists the owner's heartbeats, oldest first. Each has an id, whose `unique` field is the
    /// incarnation of the broker that wrote it, and that broker's position in the metadata log.
    ///
    /// # Errors
    /// `Unavailable` if the store cannot be listed.
    pub async fn heartbeats(&self) -> Result<Vec<(ObjectId, Position)>, BucketError> {
        let names = self.list(names::HEARTBEATS).await?;
        Ok(names
            .iter()
            .filter_map(|name| names::parse_heartbeat(name))
            .collect())
    }

    /// Writes the heartbeat `id` for metadata at `position`, and then deletes the `old` ones.
    ///
    /// # Errors
    /// `Unavailable` if the store fails. No old heartbeat is deleted unless the new one was
    /// written.
    pub async fn replace_heartbeats(
        &self,
        old: &[(ObjectId, Position)],
        id: ObjectId,
        position: Position,
    ) -> Result<(), BucketError> {
        let name = |&(object, position): &_| names::heartbeat(object, position);
        self.put_unconfirmed(&names::heartbeat(id, position), Vec::new(), false)
            .await?;
        self.delete(&Vec::from_iter(old.iter().map(name))).await
    }

    /// Returns whether a deleted object may stay in the store. That is known after the first write,
    /// such as the one of [`Bucket::honors_conditions`].
    pub fn may_keep_versions(&self) -> bool {
        self.store.may_keep_versions()
    }

    /// Tests whether the store supports conditional writes, which ownership records depend on:
    /// creating an object that exists must fail.
    pub async fn honors_conditions(&self) -> Result<bool, BucketError> {
        let name = format!("probes/{}", self.store.new_id().simple());
        self.put(&name, vec![Bytes::from_static(b"first")]).await?;
        let second = self
            .put_unconfirmed(&name, vec![Bytes::from_static(b"second")], true)
            .await;
        self.delete(&[name]).await?;
        match second {
            Ok(()) => Ok(false),
            Err(BucketError::Exists(_)) => Ok(true),
            Err(error) => Err(error),
        }
    }
}

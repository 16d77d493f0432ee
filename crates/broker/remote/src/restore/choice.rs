//! Chooses the point to restore.
//!
//! # Invariant
//! A restore goes back by more than a few backup rounds only if the operator has named that time.

use ottla_bucket::Bucket;
use ottla_metadata::PointId;
use ottla_types::WallClockMs;

use crate::context::RemoteError;

/// How many of the newest restore points a restore considers. Four are enough to get past the
/// incomplete points of a failover.
const RECENT_POINTS: usize = 4;

/// The restore points up to some time, oldest first.
#[derive(Debug)]
pub struct Points(pub Vec<PointId>);

impl Points {
    /// Lists the points that are not after `time`.
    pub(super) async fn up_to(
        bucket: &Bucket,
        time: Option<WallClockMs>,
    ) -> Result<Points, RemoteError> {
        let mut all = bucket.points().await?;
        all.retain(|point| time.is_none_or(|time| point.time <= time));
        Ok(Points(all))
    }

    /// Returns the points that a restore may take, newest first.
    pub(super) fn recent(&self) -> impl Iterator<Item = PointId> + use<> {
        Vec::from_iter(self.0.iter().rev().take(RECENT_POINTS).copied()).into_iter()
    }

    /// Returns the point that a restore of the cluster takes by default.
    ///
    /// # Errors
    /// Fails if none of the recent points is complete.
    pub fn newest_complete(&self) -> Result<PointId, RemoteError> {
        self.recent()
            .find(|point| point.is_complete)
            .ok_or_else(|| self.refusal())
    }

    /// Returns the error for a restore that can use none of the recent points.
    pub(super) fn refusal(&self) -> RemoteError {
        let complete = self.0.iter().rfind(|point| point.is_complete);
        RemoteError::Refused(match complete.zip(self.0.last()) {
            None => "the bucket has no restore point that fits: see `ottla backup list`".to_owned(),
            Some((complete, newest)) => format!(
                "the restore points of the last {} s are incomplete. To go back to the last complete one, give \
                 the time {} with --time or ottla.restore.time. A whole cluster can also keep newer records: see \
                 ottla.restore.incomplete.enable and ottla.restore.inconsistent.enable",
                newest.time.0.saturating_sub(complete.time.0) / 1_000,
                complete.time.0
            ),
        })
    }
}

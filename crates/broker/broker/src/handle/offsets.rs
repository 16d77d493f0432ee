//! Offsets by time and by epoch: ListOffsets and OffsetForLeaderEpoch.

use futures::FutureExt as _;
use tokio::time::Instant;

use ottla_ledger::Tenant;
use ottla_partition::{NotServed, View};
use ottla_replication::lineage;
use ottla_types::{LeaderEpoch, Offset, PartitionId};

use crate::{
    api::{
        FoundOffset, Isolation, ListOffsetsError, OffsetQuery,
        remote::{Decoding, Found, TimeSearch},
    },
    handle::{BrokerHandle, confirm::CONFIRMATION_WAIT},
    policy::RemoteState,
};

impl BrokerHandle {
    /// Looks up an offset on the leader. Returns `None` if no record matches. A search by time takes
    /// one of the threads of `tenant`.
    ///
    /// Leadership is confirmed before returning the latest offset or `None`, because a newer leader
    /// may have more records (guarantees `monotonic-offsets`, `epoch-fencing`).
    ///
    /// # Errors
    /// This broker is not the leader in `current_leader_epoch` or cannot confirm that it is, the
    /// offset is not available yet, or the log cannot be read.
    pub async fn list_offset(
        &self,
        id: PartitionId,
        current_leader_epoch: Option<LeaderEpoch>,
        query: OffsetQuery,
        isolation: Isolation,
        tenant: &Tenant,
        deadline: Instant,
    ) -> Result<Option<FoundOffset>, ListOffsetsError> {
        let view = self.leader_view(id, current_leader_epoch)?;
        let upper = match isolation {
            Isolation::ReadUncommitted => view.high_watermark,
            Isolation::ReadCommitted => view.last_stable_offset(),
        };
        let remote = RemoteState::of(&view)
            .map(|remote| remote.log)
            .filter(|log| log.start < log.end);
        let known = match query {
            OffsetQuery::Earliest => Some(Some(view.first_offset())),
            OffsetQuery::EarliestLocal => Some(Some(view.log_start_offset)),
            OffsetQuery::LatestTiered => Some(remote.map(|log| log.end.plus(-1))),
            OffsetQuery::EarliestPendingUpload => Some(remote.map(|log| log.end)),
            OffsetQuery::Latest | OffsetQuery::MaxTimestamp | OffsetQuery::Timestamp(_) => None,
        };
        if let Some(offset) = known {
            return Ok(offset.map(|offset| FoundOffset {
                offset,
                timestamp: None,
                leader_epoch: lineage::epoch_at(&view.epochs, offset),
            }));
        }
        // A new leader's high watermark may be lower than one that clients have already seen
        // (guarantee `monotonic-offsets`).
        if view
            .epoch_start_offset
            .is_some_and(|start| view.high_watermark < start)
        {
            return Err(ListOffsetsError::OffsetNotAvailable);
        }
        if query == OffsetQuery::Latest {
            self.confirm_view(id, &view, deadline).await?;
            return Ok(Some(FoundOffset {
                offset: upper,
                timestamp: None,
                leader_epoch: Some(view.leader_epoch),
            }));
        }
        let found = self.find_record(&view, query, upper, tenant, deadline);
        let bypass = &self.shared.bypass;
        let found = bypass
            .wait(found, || bypass.moved(id).map_or(Ok(()), Err))
            .await?;
        let mut found = found.map_err(|error| self.unless_removed(id, error))?;
        // The search may have missed records that moved to the bucket after the view was taken.
        let view = match RemoteState::of(&view) {
            Some(_) => self.leader_view(id, Some(view.leader_epoch))?,
            None => view,
        };
        if view.first_offset() < view.log_start_offset {
            let earlier = self.find_in_bucket(id, &view, query, found, tenant);
            let earlier = self.shared.clock.timeout_at(deadline, earlier).await;
            found = earlier
                .map_err(|_| ListOffsetsError::OffsetNotAvailable)??
                .or(found);
        }
        if found.is_none() {
            self.confirm_view(id, &view, deadline).await?;
        }
        Ok(found)
    }

    /// Searches by timestamp among the records that are only in the bucket. `local` is the result
    /// of the same search in the local log. Returns `None` if no record in the bucket takes
    /// precedence.
    async fn find_in_bucket(
        &self,
        id: PartitionId,
        view: &View,
        query: OffsetQuery,
        local: Option<FoundOffset>,
        client: &Tenant,
    ) -> Found {
        let (reader, source) = self
            .remote_source(id, view)
            .ok_or(ListOffsetsError::Storage)?;
        let decode = move |decoding: Decoding| {
            async move {
                let permit = self.shared.lookups.acquire(client).await;
                let job = move || {
                    let _permit = permit;
                    decoding()
                };
                self.on_io_pool(job).await.ok_or(ListOffsetsError::Storage)
            }
            .boxed()
        };
        let search = TimeSearch {
            query,
            local,
            local_start: view.log_start_offset,
            decode: &decode,
        };
        reader.find_by_time(source, search).await
    }

    /// Looks up a record below `upper` by timestamp on the I/O pool. Fails if no lookup permit is
    /// free before the deadline.
    async fn find_record(
        &self,
        view: &View,
        query: OffsetQuery,
        upper: Offset,
        tenant: &Tenant,
        deadline: Instant,
    ) -> Result<Option<FoundOffset>, ListOffsetsError> {
        let Some(reader) = view.reader.clone() else {
            return Err(ListOffsetsError::Storage);
        };
        let permit = self.shared.lookups.acquire(tenant);
        let Ok(permit) = self.shared.clock.timeout_at(deadline, permit).await else {
            return Err(ListOffsetsError::OffsetNotAvailable);
        };
        let job = move || {
            let _permit = permit; // Hold the permit even if the request is cancelled.
            match query {
                OffsetQuery::Timestamp(timestamp) => reader.offset_for_timestamp(timestamp, upper),
                _ => reader.max_timestamp(upper),
            }
        };
        let Some(Ok(found)) = self.shared.io_pool.run(job).await else {
            return Err(ListOffsetsError::Storage);
        };
        Ok(found.map(|(offset, timestamp, epoch)| FoundOffset {
            offset,
            timestamp: Some(timestamp),
            leader_epoch: epoch.or_else(|| lineage::epoch_at(&view.epochs, offset)),
        }))
    }

    /// Returns the range from the last stable offset to the high watermark, once this broker leads the
    /// partition in `leader_epoch` and has committed all records of earlier leaders.
    pub fn unstable_offsets(
        &self,
        id: PartitionId,
        leader_epoch: LeaderEpoch,
    ) -> Option<std::ops::Range<Offset>> {
        let view = self.leader_view(id, Some(leader_epoch)).ok()?;
        let is_settled = Some(view.high_watermark) >= view.epoch_start_offset;
        is_settled.then(|| view.last_stable_offset()..view.high_watermark)
    }

    /// Returns the end offset of a leader epoch, or `None` if the epoch is newer than any known.
    ///
    /// Leadership is confirmed before returning `None`. The epoch may belong to a newer leader, and
    /// the consumer would wrongly assume truncation and skip records (guarantee `epoch-fencing`).
    ///
    /// # Errors
    /// This broker is not the leader in `current_leader_epoch`, or cannot confirm that it still is.
    /// Or the epoch ends in the bucket, which cannot be read.
    pub async fn offset_for_leader_epoch(
        &self,
        id: PartitionId,
        current_leader_epoch: Option<LeaderEpoch>,
        requested: LeaderEpoch,
    ) -> Result<Option<(LeaderEpoch, Offset)>, ListOffsetsError> {
        let view = self.leader_view(id, current_leader_epoch)?;
        let epochs = self.epochs_since(id, &view, requested).await;
        let epochs = epochs.ok_or(ListOffsetsError::Storage)?;
        let end = lineage::end_offset_for_epoch(&epochs, view.log_end_offset, requested);
        // A mirrored partition's log has only the source's epochs, not the current leader epoch. An
        // epoch up to the current one that the log does not know ends at the log end offset.
        let end =
            end.or((requested <= view.leader_epoch).then_some((requested, view.log_end_offset)));
        let deadline = self.shared.clock.instant() + CONFIRMATION_WAIT;
        if end.is_none() {
            self.confirm_view(id, &view, deadline).await?;
        }
        Ok(end)
    }

    /// Confirms that this broker still leads the partition in the view's leader epoch.
    async fn confirm_view(
        &self,
        id: PartitionId,
        view: &View,
        deadline: Instant,
    ) -> Result<(), ListOffsetsError> {
        let leads = self.confirm_leadership(id, view.leader_epoch, deadline);
        if leads.await {
            Ok(())
        } else {
            Err(self.unless_removed(id, NotServed::NotLeader(None).into()))
        }
    }
}

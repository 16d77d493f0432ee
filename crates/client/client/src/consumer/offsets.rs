//! The consumer's offset API: positions, seeking, commits and lookups.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use super::{
    Consumer,
    membership::Membership,
    partition::{PartitionState, Phase, Position},
    record::ConsumerError,
};
use crate::{
    group::{self, CommittedOffset, Committer, Coordinator, GroupError, GroupOffsets},
    leaders::PartitionError,
    metadata::TopicPartition,
    offsets::{self, ListedOffset, OffsetSpec},
};

use ottla_wire::ErrorCode;

impl Consumer {
    /// Returns the offset of the next record to poll, or `None` if it is not resolved yet.
    pub fn position(&self, partition: &TopicPartition) -> Option<i64> {
        let position = self.partitions.get(partition)?.position()?;
        Some(position.offset)
    }

    /// Returns the partition's high watermark as of the last fetch.
    pub fn high_watermark(&self, partition: &TopicPartition) -> Option<i64> {
        self.partitions.get(partition)?.high_watermark
    }

    /// Returns the partition's last stable offset as of the last fetch.
    pub fn last_stable_offset(&self, partition: &TopicPartition) -> Option<i64> {
        self.partitions.get(partition)?.last_stable_offset
    }

    /// Returns the partition's log start offset as of the last fetch.
    pub fn log_start_offset(&self, partition: &TopicPartition) -> Option<i64> {
        self.partitions.get(partition)?.log_start_offset
    }

    /// Returns the error of the partition's last fetch, if the consumer is retrying after one.
    pub fn fetch_error(&self, partition: &TopicPartition) -> Option<ErrorCode> {
        self.partitions.get(partition)?.fetch_error
    }

    /// Moves the partition's position to `offset`.
    ///
    /// # Errors
    /// The partition is not assigned.
    pub fn seek(&mut self, partition: &TopicPartition, offset: i64) -> Result<(), ConsumerError> {
        self.restart(partition, Phase::Ready(Position::at(offset, None)))
    }

    /// Moves the partition's position to the beginning, the end or a timestamp.
    ///
    /// # Errors
    /// The partition is not assigned.
    pub fn seek_to(
        &mut self,
        partition: &TopicPartition,
        to: OffsetSpec,
    ) -> Result<(), ConsumerError> {
        self.restart(partition, Phase::NeedsOffset(to))
    }

    /// Ends each of these partitions at an offset, whatever is assigned now or later. Once all
    /// assigned partitions are there, [`Consumer::poll`] returns at once. A fetch at the end of a
    /// log would wait for new records, and hold up the requests behind it.
    ///
    /// It replaces earlier ends, and has no effect on a position that is past its end.
    pub fn stop_at(&mut self, ends: BTreeMap<TopicPartition, i64>) {
        self.ends = ends;
    }

    /// Stops returning the partition's records until [`Consumer::resume`].
    ///
    /// # Errors
    /// The partition is not assigned.
    pub fn pause(&mut self, partition: &TopicPartition) -> Result<(), ConsumerError> {
        self.state(partition)?.is_paused = true;
        Ok(())
    }

    /// Resumes a paused partition.
    ///
    /// # Errors
    /// The partition is not assigned.
    pub fn resume(&mut self, partition: &TopicPartition) -> Result<(), ConsumerError> {
        self.state(partition)?.is_paused = false;
        Ok(())
    }

    fn restart(&mut self, partition: &TopicPartition, phase: Phase) -> Result<(), ConsumerError> {
        let generation = self.generations.next();
        self.state(partition)?.restart(phase, generation);
        Ok(())
    }

    fn state(&mut self, partition: &TopicPartition) -> Result<&mut PartitionState, ConsumerError> {
        let state = self.partitions.get_mut(partition);
        state.ok_or(ConsumerError::InvalidUse("the partition is not assigned"))
    }

    /// Commits the positions after the records polled so far.
    ///
    /// # Errors
    /// The commit failed, or its outcome is unknown.
    pub async fn commit(&mut self) -> Result<(), ConsumerError> {
        self.commit_until(Instant::now() + self.config.client.request_timeout)
            .await
    }

    /// Commits the given offsets. Each is the offset of the next record to consume.
    ///
    /// # Errors
    /// The commit failed, or its outcome is unknown.
    pub async fn commit_offsets(
        &mut self,
        offsets: &BTreeMap<TopicPartition, CommittedOffset>,
    ) -> Result<(), ConsumerError> {
        let deadline = Instant::now() + self.config.client.request_timeout;
        self.end_background_commit().await;
        self.commit_now(offsets, deadline).await
    }

    /// Prepares `offsets`, usually [`Consumer::positions`], for
    /// [`TransactionalProducer::send_offsets`](crate::TransactionalProducer::send_offsets).
    ///
    /// # Errors
    /// No group id is configured, or the consumer has lost its membership.
    pub fn group_offsets(
        &mut self,
        offsets: BTreeMap<TopicPartition, CommittedOffset>,
    ) -> Result<GroupOffsets, ConsumerError> {
        self.drain_events();
        Ok(GroupOffsets {
            group_id: self.coordinator()?.key().to_owned(),
            committer: self.committer(&offsets)?,
            offsets,
        })
    }

    pub(super) async fn commit_until(&mut self, deadline: Instant) -> Result<(), ConsumerError> {
        self.end_background_commit().await;
        let offsets = self.positions();
        if offsets.is_empty() {
            return Ok(());
        }
        self.commit_now(&offsets, deadline).await
    }

    async fn commit_now(
        &mut self,
        offsets: &BTreeMap<TopicPartition, CommittedOffset>,
        deadline: Instant,
    ) -> Result<(), ConsumerError> {
        // A rebalance may have ended since the last poll.
        self.drain_events();
        let committer = self.committer(offsets)?;
        commit(self.coordinator()?, &committer, offsets, deadline).await
    }

    /// Cancels an in-flight auto-commit, so that its retry cannot overwrite a newer commit.
    async fn end_background_commit(&mut self) {
        if let Some(task) = &mut self.committing {
            task.abort();
            // Whether it was aborted or finished, the auto-commit task sends no more requests.
            let _ = task.await;
        }
        self.committing = None;
    }

    fn coordinator(&self) -> Result<&Coordinator, ConsumerError> {
        let coordinator = self.coordinator.as_ref();
        coordinator.ok_or(ConsumerError::InvalidUse(
            "committed offsets require a group id",
        ))
    }

    /// Returns the identity to commit with. Fails for a subscribed consumer that is not in a
    /// generation: a commit without a generation could overwrite other members' newer offsets.
    fn committer(
        &self,
        offsets: &BTreeMap<TopicPartition, CommittedOffset>,
    ) -> Result<Committer, ConsumerError> {
        match &self.membership {
            Some(membership) if membership.generation < 0 => Err(ConsumerError::NotAMember),
            Some(membership) => Ok(Committer {
                generation_id: self.generation_of(membership, offsets),
                ..membership.committer()
            }),
            None => Ok(Committer::non_member()),
        }
    }

    /// Returns the generation to commit with. A generation joined since the last poll is used only
    /// if the member kept the partitions during the rebalance; otherwise the commit could overwrite
    /// the new owners' offsets.
    fn generation_of(
        &self,
        membership: &Membership,
        offsets: &BTreeMap<TopicPartition, CommittedOffset>,
    ) -> i32 {
        let is_held = |partition: &TopicPartition| self.partitions.contains_key(partition);
        let pending = self.joined.as_ref();
        pending
            .filter(|_| membership.is_cooperative() && offsets.keys().all(is_held))
            .map_or(membership.generation, |joined| joined.generation)
    }

    /// Returns the offsets that [`Consumer::commit`] would commit. Unresolved positions are
    /// omitted.
    pub fn positions(&self) -> BTreeMap<TopicPartition, CommittedOffset> {
        let positions = self.partitions.iter().filter_map(|(partition, state)| {
            let position = state.position()?;
            let committed = CommittedOffset {
                leader_epoch: position.offset_epoch,
                ..CommittedOffset::new(position.offset)
            };
            Some((partition.clone(), committed))
        });
        positions.collect()
    }

    /// Starts a background commit if the auto-commit interval has elapsed.
    pub(super) fn auto_commit(&mut self, now: Instant) {
        let (Some(every), Some(due)) = (self.config.auto_commit, self.next_auto_commit) else {
            return;
        };
        let Some(coordinator) = self.coordinator.clone() else {
            return;
        };
        // Skip auto-commit during a rebalance. Positions are committed when partitions are revoked.
        let is_member = self.membership.as_ref().is_none_or(|membership| {
            membership.stage == super::membership::Stage::Member && membership.revoking.is_empty()
        });
        if now < due || !is_member {
            return;
        }
        self.next_auto_commit = Some(now + every);
        let is_in_flight = self.committing.as_ref();
        if is_in_flight.is_some_and(|task| !task.is_finished()) {
            return;
        }
        let offsets = self.positions();
        if offsets.is_empty() {
            return;
        }
        let Ok(committer) = self.committer(&offsets) else {
            return;
        };
        let deadline = now + self.config.client.request_timeout;
        let task = self.spawn_task(async move {
            if let Err(error) = commit(&coordinator, &committer, &offsets, deadline).await {
                tracing::debug!(%error, "automatic commit failed");
            }
        });
        self.committing = Some(task);
    }

    /// Fetches the group's committed offsets. Partitions without one are omitted.
    ///
    /// # Errors
    /// No group id is configured, or the OffsetFetch request failed.
    pub async fn committed(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ConsumerError> {
        let deadline = Instant::now() + self.config.client.request_timeout;
        Ok(group::committed(self.coordinator()?, Some(partitions), deadline).await?)
    }

    /// Looks up the earliest, latest or timestamp-based offset of each partition.
    ///
    /// # Errors
    /// Returns the error of the first partition whose lookup failed.
    pub async fn list_offsets(
        &self,
        wanted: BTreeMap<TopicPartition, OffsetSpec>,
        timeout: Duration,
    ) -> Result<BTreeMap<TopicPartition, ListedOffset>, ConsumerError> {
        let deadline = Instant::now() + timeout;
        let results = offsets::list_offsets(&self.cluster, wanted, self.config.isolation, deadline);
        let mut found = BTreeMap::new();
        for (partition, result) in results.await {
            let offset = result.map_err(|error: PartitionError| ConsumerError::Partition {
                partition: partition.clone(),
                error,
            })?;
            found.insert(partition, offset);
        }
        Ok(found)
    }
}

async fn commit(
    coordinator: &Coordinator,
    committer: &Committer,
    offsets: &BTreeMap<TopicPartition, CommittedOffset>,
    deadline: Instant,
) -> Result<(), ConsumerError> {
    let results = group::commit(coordinator, committer, offsets, deadline).await;
    let results = results.map_err(|error| match error {
        GroupError::Rejected(
            ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration | ErrorCode::FencedInstanceId,
        ) => ConsumerError::NotAMember,
        other => ConsumerError::Group(other),
    })?;
    for (partition, result) in results {
        result.map_err(|code| ConsumerError::Commit { partition, code })?;
    }
    Ok(())
}

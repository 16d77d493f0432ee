//! Committing and fetching offsets.
//!
//! # Invariant
//! * A partition that a request repeats is stored and returned only once, so a small request cannot
//!   cause a large allocation (guarantee `bounded-resources`).

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{LeaderEpoch, PartitionId, PartitionIndex, WallClockMs};

use crate::{
    CommitKind, CommitPartition, CommitRequest, CommitTopic, CommittedGroup, CommittedTopic,
    FetchOffsetsRequest, FetchedOffset, FetchedTopic, GroupError, Now, OffsetCommitValue,
    OffsetsRecord, Reply, ReplyToken, committed::costs, group::Group, memory::Cost,
    outbox::Purpose, pending::pending_bytes,
};

use super::{Coordinator, GROUP_ID_BYTES_MAX, Topics};

impl Coordinator {
    /// Handles an offset commit. The reply is emitted once the records are replicated (guarantee
    /// `committed-offsets-survive`). For a transactional commit, the caller must append the records
    /// in the producer's transaction.
    pub fn commit_offsets(
        &mut self,
        now: Now,
        request: &CommitRequest,
        kind: CommitKind,
        topics: &dyn Topics,
        token: ReplyToken,
    ) {
        if let Err(error) = self.check_commit(now, request, kind, topics) {
            self.outbox.reply(token, Reply::Commit(Err(error)));
            return;
        }
        let last = last_entries(&request.topics);
        let (reservation, refusal) = match self.admit_part(&request.group_id, &last, kind, topics) {
            Ok(admitted) => admitted,
            Err(error) => return self.outbox.reply(token, Reply::Commit(Err(error))),
        };
        let mut records = Vec::new();
        let mut response = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            let is_last = |partition: &&CommitPartition| {
                let last = last.get(&(topic.name.as_str(), partition.partition));
                last.is_some_and(|last| std::ptr::eq(*last, *partition))
            };
            for partition in topic.partitions.iter().filter(is_last) {
                let mut result = self.check_offset(&topic.name, partition, kind, topics);
                if let (Ok(()), Some(error)) = (&result, &refusal)
                    && self.grows(&request.group_id, &topic.name, partition)
                {
                    result = Err(error.clone());
                }
                if result.is_ok() {
                    let mut value = offset_value(now, request, &topic.name, partition, topics);
                    value.is_mirrored = kind == CommitKind::Mirrored;
                    records.push(OffsetsRecord::Offset {
                        group_id: request.group_id.clone(),
                        topic: topic.name.clone(),
                        partition: partition.partition,
                        value: Some(value),
                    });
                }
                partitions.push((partition.partition, result));
            }
            response.push(CommittedTopic {
                name: topic.name.clone(),
                partitions,
            });
        }
        if records.is_empty() {
            self.outbox.reply(token, Reply::Commit(Ok(response)));
            return;
        }
        let group_id = request.group_id.clone();
        self.groups
            .entry(group_id.clone())
            .or_insert_with(|| Group::new(&group_id, now));
        let reset = self.reset_notice(now, request, kind, &records);
        if let Some(group) = self.groups.get_mut(&group_id) {
            group.add_pending_offsets(&response, &records);
        }
        let purpose = Purpose::Commit {
            group_id,
            token,
            response,
        };
        let write = self.outbox.persist(records, purpose);
        self.outbox.resets.extend(reset.map(|reset| (write, reset)));
        self.reserve(&request.group_id, write, reservation);
    }

    /// Checks a commit against the memory limit. If not all offsets fit, admits only those that
    /// need no more memory. Returns the memory to reserve, and the error for the other offsets.
    fn admit_part(
        &mut self,
        group_id: &str,
        offsets: &BTreeMap<(&str, PartitionIndex), &CommitPartition>,
        kind: CommitKind,
        topics: &dyn Topics,
    ) -> Result<(Cost, Option<GroupError>), GroupError> {
        let error = match self.admit_commit(group_id, offsets, kind, topics) {
            Ok(reservation) => return Ok((reservation, None)),
            Err(error) => error,
        };
        let mut rest = offsets.clone();
        rest.retain(|(topic, _), partition| !self.grows(group_id, topic, partition));
        if rest.is_empty() || rest.len() == offsets.len() {
            return Err(error);
        }
        Ok((
            self.admit_commit(group_id, &rest, kind, topics)?,
            Some(error),
        ))
    }

    /// Returns whether the offset is new, or needs more memory than the stored offset.
    fn grows(&self, group_id: &str, topic: &str, partition: &CommitPartition) -> bool {
        let bytes = |metadata: &str| costs::offset(group_id, topic, metadata).stored;
        let group = self.committed.group(group_id);
        let old = group.and_then(|group| group.offset(topic, partition.partition));
        old.is_none_or(|old| bytes(&partition.metadata) > bytes(&old.metadata))
    }

    /// Fails if the commit's valid offsets exceed the memory limit. Returns the memory to reserve
    /// while they are written.
    fn admit_commit(
        &mut self,
        group_id: &str,
        offsets: &BTreeMap<(&str, PartitionIndex), &CommitPartition>,
        kind: CommitKind,
        topics: &dyn Topics,
    ) -> Result<Cost, GroupError> {
        let stored = self.committed.group(group_id);
        let mut growth = Cost::default();
        let mut write_bytes = 0;
        let mut last_topic = None;
        for (&(topic, index), partition) in offsets {
            if self.check_offset(topic, partition, kind, topics).is_err() {
                continue;
            }
            let known = stored.and_then(|group| group.offsets.get(topic));
            if last_topic.replace(topic) != Some(topic) && known.is_none() {
                growth = growth + costs::topic(topic);
            }
            let cost = |metadata: &str| costs::offset(group_id, topic, metadata);
            let old = known.and_then(|partitions| partitions.get(&index));
            let new = cost(&partition.metadata);
            growth = growth + (new - old.map_or_else(Cost::default, |old| cost(&old.metadata)));
            write_bytes += new.stored;
            if kind == CommitKind::Transactional {
                growth.active += pending_bytes(group_id, topic, &partition.metadata);
            }
        }
        self.admit_write(group_id, growth, write_bytes)
    }

    fn check_commit(
        &mut self,
        now: Now,
        request: &CommitRequest,
        kind: CommitKind,
        topics: &dyn Topics,
    ) -> Result<(), GroupError> {
        // Unlike the membership APIs, OffsetCommit accepts an empty group id.
        if request.group_id.len() > GROUP_ID_BYTES_MAX {
            return Err(GroupError::InvalidGroupId);
        }
        match self.groups.get_mut(&request.group_id) {
            Some(group) => group.check_commit(now, request, kind, topics),
            // Only a commit without a generation may create the group.
            None if request.generation.is_some() => Err(GroupError::GroupIdNotFound),
            None => Ok(()),
        }
    }

    fn check_offset(
        &self,
        topic: &str,
        partition: &CommitPartition,
        kind: CommitKind,
        topics: &dyn Topics,
    ) -> Result<(), GroupError> {
        if !topics.has_partition(topic, partition.partition) {
            return Err(GroupError::UnknownTopicOrPartition);
        }
        if partition.metadata.len() > self.rules.offset_metadata_bytes_max
            && kind != CommitKind::Mirrored
        {
            return Err(GroupError::OffsetMetadataTooLarge);
        }
        // Reject an offset beyond the point to which the log is about to be truncated. Clients do
        // not retry ILLEGAL_GENERATION, but rejoin and resume from their committed offsets.
        if matches!(kind, CommitKind::Plain | CommitKind::Transactional)
            && topics
                .pending_truncation(topic, partition.partition)
                .is_some_and(|end| partition.offset > end.get())
        {
            return Err(GroupError::IllegalGeneration);
        }
        Ok(())
    }

    /// Checks the member id and epoch of an OffsetFetch request. Classic groups have no such check.
    ///
    /// # Errors
    /// Fails with `UnknownMemberId` if the member is not in the group. For a wrong epoch, fails
    /// with `StaleMemberEpoch`, or with `IllegalGeneration` if the member uses the classic
    /// protocol.
    pub fn check_fetch(&self, request: &FetchOffsetsRequest) -> Result<(), GroupError> {
        let group = self.groups.get(&request.group_id);
        match (group.and_then(Group::membership), &request.member) {
            (Some(membership), Some((member_id, epoch))) => {
                membership.check_fetch(member_id, *epoch)
            }
            _ => Ok(()),
        }
    }

    /// Handles an OffsetFetch request.
    ///
    /// # Errors
    /// Fails as [`Coordinator::check_fetch`] does, and with `CoordinatorLoadInProgress` while a clone does
    /// not know where one of the logs ends.
    pub fn resume_offsets(
        &self,
        request: &FetchOffsetsRequest,
        topics: &dyn Topics,
    ) -> Result<Vec<FetchedTopic>, GroupError> {
        self.check_fetch(request)?;
        let mut fetched = self.fetch_offsets(request, topics);
        lower_to_cloned_logs(&mut fetched, topics)?;
        Ok(fetched)
    }

    /// Returns the requested offsets as they are stored, using only committed state (guarantee
    /// `committed-offsets-survive`).
    #[must_use]
    pub fn fetch_offsets(
        &self,
        request: &FetchOffsetsRequest,
        topics: &dyn Topics,
    ) -> Vec<FetchedTopic> {
        let stored = self.committed.group(&request.group_id);
        let fetch = |topic: &str, partition: PartitionIndex| FetchedOffset {
            partition,
            committed: stored
                .and_then(|group| group.offset(topic, partition))
                // Hide an offset that belongs to a deleted topic with the same name (guarantee
                // `epoch-fencing`).
                .filter(|offset| match (offset.topic_id, topics.topic_id(topic)) {
                    (Some(stored), Some(current)) => {
                        stored == current
                            || topics.former_topic_id(topic, partition) == Some(stored)
                    }
                    (Some(stored), None) => !topics.is_soft_deleted(stored),
                    (None, _) => true,
                })
                .cloned(),
            unstable: request.require_stable
                && self
                    .committed
                    .is_unstable(&request.group_id, topic, partition),
        };
        let mut seen = BTreeSet::new();
        match &request.topics {
            Some(wanted) => wanted
                .iter()
                .map(|(name, partitions)| FetchedTopic {
                    name: name.clone(),
                    partitions: partitions
                        .iter()
                        .filter(|partition| seen.insert((name.as_str(), **partition)))
                        .map(|partition| fetch(name, *partition))
                        .collect(),
                })
                .collect(),
            None => stored
                .map(|group| fetch_all(group, fetch))
                .unwrap_or_default(),
        }
    }
}

/// Lowers the `fetched` offsets to [`crate::CommittedOffset::resume_offset`].
///
/// # Errors
/// Fails with `CoordinatorLoadInProgress`, which every client retries, while one of them is unknown.
fn lower_to_cloned_logs(
    fetched: &mut [FetchedTopic],
    topics: &dyn Topics,
) -> Result<(), GroupError> {
    for topic in fetched {
        for row in &mut topic.partitions {
            let Some(committed) = &mut row.committed else {
                continue;
            };
            let offset = committed.resume_offset(&topic.name, row.partition, topics);
            let offset = offset.ok_or(GroupError::CoordinatorLoadInProgress)?;
            if offset < committed.offset {
                committed.offset = offset;
                committed.leader_epoch = None;
            }
        }
    }
    Ok(())
}

/// Returns the last entry for each partition of a commit request that may repeat partitions.
fn last_entries(topics: &[CommitTopic]) -> BTreeMap<(&str, PartitionIndex), &CommitPartition> {
    let partitions = topics.iter().flat_map(|topic| {
        let of_topic = topic.partitions.iter();
        of_topic.map(|partition| ((topic.name.as_str(), partition.partition), partition))
    });
    partitions.collect()
}

fn fetch_all(
    group: &CommittedGroup,
    fetch: impl Fn(&str, PartitionIndex) -> FetchedOffset,
) -> Vec<FetchedTopic> {
    let topic = |name: &String| {
        let partitions = group.offsets.get(name).into_iter().flatten();
        let partitions: Vec<_> = partitions
            .map(|(partition, _)| fetch(name, *partition))
            .filter(|fetched| fetched.committed.is_some() || fetched.unstable)
            .collect();
        FetchedTopic {
            name: name.clone(),
            partitions,
        }
    };
    group
        .offsets
        .keys()
        .map(topic)
        .filter(|topic| !topic.partitions.is_empty())
        .collect()
}

fn offset_value(
    now: Now,
    request: &CommitRequest,
    topic: &str,
    partition: &CommitPartition,
    topics: &dyn Topics,
) -> OffsetCommitValue {
    let commit_timestamp = now.confirmed_wall();
    let topic_id = topics.topic_id(topic);
    OffsetCommitValue {
        offset: partition.offset,
        leader_epoch: partition.leader_epoch,
        metadata: partition.metadata.clone(),
        commit_timestamp,
        expire_timestamp: request
            .retention_ms
            .map(|retention| WallClockMs(commit_timestamp.0.saturating_add(retention))),
        topic_id,
        is_mirrored: false,
        clone_epoch: topic_id.map_or(LeaderEpoch::ZERO, |topic_id| {
            topics.clone_epoch(PartitionId {
                topic_id,
                partition: partition.partition,
            })
        }),
    }
}

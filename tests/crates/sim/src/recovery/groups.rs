//! Sets and reads the position of a consumer group or a share group.

use ottla_client::TopicPartition;
use ottla_coordinator::{
    CommitPartition, CommitRequest, CommitTopic, FetchOffsetsRequest, StateTopic,
    partition_for_group,
    share::{SyncItem, SyncResult, SyncShareState},
};
use ottla_coordinator_runtime::groups::{AlterShareOffsets, DescribeShareOffsets};
use ottla_types::{LeaderEpoch, Offset, PartitionId, PartitionIndex};

use super::model::{Group, GroupKind};
use crate::{
    cluster::{
        handlers::{Failure, Handler},
        tasks::Sim,
    },
    params::Micros,
    world::World,
};

/// The number of partitions of both internal topics.
pub(super) const STATE_PARTITIONS: i32 = 2;

/// Returns the partition whose leader coordinates a group or a transactional id.
pub(super) fn coordinator(topic: StateTopic, key: &str) -> TopicPartition {
    TopicPartition::new(
        topic.name(),
        partition_for_group(key, STATE_PARTITIONS).get(),
    )
}

impl Group {
    pub(super) fn commit_request(&self, offset: i64) -> CommitRequest {
        let partition = CommitPartition {
            partition: PartitionIndex(self.partition.partition),
            offset,
            leader_epoch: None,
            metadata: String::new(),
        };
        CommitRequest {
            group_id: self.id.clone(),
            generation: None,
            member_id: None,
            group_instance_id: None,
            member_epoch_supported: true,
            retention_ms: None,
            topics: vec![CommitTopic {
                name: self.partition.topic.to_string(),
                partitions: vec![partition],
            }],
        }
    }

    pub(super) async fn commit(&self, sim: &Sim, offset: i64) -> Option<()> {
        self.call(sim, async move |group, handler| match group.kind {
            GroupKind::Consumer => {
                let topics = handler.call_groups(group.commit_request(offset)).await?;
                topics[0].partitions[0]
                    .1
                    .clone()
                    .map_err(|_| Failure::Retriable)
            }
            GroupKind::Share => {
                let offsets = [(group.log(&handler).await?.0, Offset::new(offset))].into();
                handler
                    .call_groups(AlterShareOffsets {
                        group_id: group.id,
                        offsets,
                    })
                    .await
            }
        })
        .await
    }

    /// Returns the offset at which a new member would begin. For a share group, this makes the
    /// partition's leader load the share state.
    pub(super) async fn position(&self, sim: &Sim) -> Option<i64> {
        self.call(sim, async |group, handler| match group.kind {
            GroupKind::Consumer => group.fetch_offset(handler).await,
            GroupKind::Share => group.load_share(handler).await,
        })
        .await
    }

    async fn fetch_offset(self, handler: Handler) -> Result<i64, Failure> {
        let topics = Some(vec![(
            self.partition.topic.to_string(),
            vec![self.log(&handler).await?.0.partition],
        )]);
        let topics = handler
            .call_groups(FetchOffsetsRequest {
                group_id: self.id,
                member: None,
                topics,
                require_stable: true,
            })
            .await?;
        let fetched = Some(&topics[0].partitions[0])
            .filter(|fetched| !fetched.unstable)
            .ok_or(Failure::Retriable)?;
        Ok(fetched
            .committed
            .as_ref()
            .map_or(0, |committed| committed.offset))
    }

    async fn load_share(self, handler: Handler) -> Result<i64, Failure> {
        let (id, leader_epoch) = self.log(&handler).await?;
        if !handler
            .call_groups(DescribeShareOffsets(self.id.clone()))
            .await?
            .contains_key(&id)
        {
            return Ok(0);
        }
        let items = vec![(id, SyncItem::Load(leader_epoch, Offset::ZERO))];
        match handler
            .call_groups(SyncShareState {
                group_id: self.id,
                items,
            })
            .await?
            .pop()
        {
            Some(SyncResult::Loaded(state)) => Ok(state.start_offset.get()),
            _ => Err(Failure::Retriable),
        }
    }

    /// Returns the partition that the group reads, and its leader epoch.
    async fn log(&self, handler: &Handler) -> Result<(PartitionId, LeaderEpoch), Failure> {
        let partition = self.partition.clone();
        let find = move |world: &mut World| {
            let id = world.partition_id(&partition.topic, partition.partition)?;
            Some((id, world.controllers.image().partition(id)?.leader_epoch()))
        };
        handler.sim.with(find).await.ok_or(Failure::Retriable)
    }

    async fn call<T: 'static>(
        &self,
        sim: &Sim,
        handle: impl AsyncFnOnce(Group, Handler) -> Result<T, Failure> + Clone + 'static,
    ) -> Option<T> {
        let group = self.clone();
        sim.on_leader(
            &coordinator(StateTopic::Offsets, &self.id),
            Micros::MAX,
            async move |handler, _| handle(group, handler).await,
        )
        .await
    }
}

//! Elects preferred leaders, and leaders for offline partitions, every
//! `leader.imbalance.check.interval.seconds`.

use std::{sync::Arc, time::Duration};

use tokio::time::MissedTickBehavior;

use ottla_metadata::{Command, ElectLeaders, ElectionKind, Image};

use crate::{cluster::Cluster, leadership::Active, raft::Quorum, sessions::SessionHub};

/// Proposes elections of preferred leaders while this controller is active.
pub(crate) struct Balance {
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) sessions: Arc<SessionHub>,
    pub(crate) interval: Duration,
    /// The value of `auto.leader.rebalance.enable`. If false, only leaderless partitions get
    /// elections.
    pub(crate) preferred: bool,
}

impl Balance {
    pub(crate) async fn run(self: Arc<Self>, active: Arc<Active>) {
        let mut ticks = tokio::time::interval(self.interval.max(Duration::from_secs(1)));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.reset();
        loop {
            tokio::select! {
                () = active.ended.cancelled() => return,
                _ = ticks.tick() => {}
            }
            let needed = self.cluster.read(|_, counts| {
                counts.offline() > 0 || (self.preferred && counts.imbalanced() > 0)
            });
            if needed {
                self.elect(&active).await;
            }
        }
    }

    async fn elect(&self, active: &Active) {
        let request = self.cluster.read(|image, _| request(image, self.preferred));
        let command = Command::ElectLeaders { request };
        let proposal = active
            .ended
            .run_until_cancelled(self.quorum.propose(command, self.sessions.live()))
            .await;
        if let Some(Err(error)) = proposal {
            tracing::info!(%error, "preferred leaders were not elected");
        }
    }
}

/// Builds an election request for all partitions or, with automatic rebalancing disabled, for the
/// leaderless ones only.
fn request(image: &Image, preferred: bool) -> ElectLeaders {
    let leaderless = || {
        let all = image.partitions();
        let leaderless = all.filter(|(_, record)| record.leader.is_none());
        let named = leaderless.filter_map(|(id, _)| {
            let topic = image.topic_name(id.topic_id)?;
            Some((topic.to_owned(), id.partition))
        });
        named.collect()
    };
    ElectLeaders {
        kind: ElectionKind::Preferred,
        partitions: (!preferred).then(leaderless),
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::{PartitionRecord, Record};
    use ottla_types::{BrokerId, PartitionId, PartitionIndex, TopicId};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn without_rebalancing_only_partitions_without_a_leader_are_named() {
        let mut image = Image::default();
        let topic_id = TopicId::new(Uuid::from_u128(1)).unwrap();
        let name = "t".to_owned();
        image.apply(&Record::Topic {
            topic_id,
            name,
            owner: String::new(),
        });
        for (number, leader) in [(0, None), (1, Some(BrokerId(2)))] {
            let partition = PartitionIndex(number);
            let state = PartitionRecord {
                replicas: vec![BrokerId(1), BrokerId(2)],
                leader,
                ..PartitionRecord::default()
            };
            let id = PartitionId {
                topic_id,
                partition,
            };
            image.apply(&Record::Partition { id, state });
        }
        assert_eq!(request(&image, true).partitions, None);
        let leaderless = vec![("t".to_owned(), PartitionIndex(0))];
        assert_eq!(request(&image, false).partitions, Some(leaderless));
    }
}

//! Elects preferred leaders, and leaders for offline partitions, every
//! `leader.imbalance.check.interval.seconds`.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::time::MissedTickBehavior;

use ottla_metadata::{Command, ElectLeaders, ElectionKind, Image};
use ottla_types::BrokerId;

use crate::{cluster::Cluster, leadership::Active, raft::Quorum, sessions::SessionHub};

/// The maximum number of partitions that an election command lists. With more, the command lists
/// none, which means all partitions.
const NAMED_MAX: usize = 10_000;

/// Proposes elections of preferred leaders while this controller is active.
pub(crate) struct PreferredLeaders {
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) sessions: Arc<SessionHub>,
    pub(crate) interval: Duration,
    /// The value of `auto.leader.rebalance.enable`. If false, only leaderless partitions get
    /// elections.
    pub(crate) preferred: bool,
}

impl PreferredLeaders {
    pub(crate) async fn run(self: Arc<Self>, active: Arc<Active>) {
        let mut ticks = tokio::time::interval(self.interval.max(Duration::from_secs(1)));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.reset();
        let mut settled = None;
        loop {
            tokio::select! {
                () = active.ended.cancelled() => return,
                _ = ticks.tick() => {}
            }
            let needed = self.cluster.read(|_, counts| {
                counts.offline() > 0 || (self.preferred && counts.imbalanced() > 0)
            });
            // With the same metadata and brokers, an election would have the same result.
            let inputs = Some((self.cluster.revision(), self.sessions.live()));
            if needed && settled != inputs && self.elect(&active).await {
                settled = inputs;
            }
        }
    }

    /// Returns false if the elections must be proposed again.
    async fn elect(&self, active: &Active) -> bool {
        let live = self.sessions.live();
        let build = |image: &Image, _: &_| request(image, &live, self.preferred);
        let Some(request) = self.cluster.read(build) else {
            return true;
        };
        let proposing = self.quorum.propose(Command::ElectLeaders { request }, live);
        let proposal = active.ended.run_until_cancelled(proposing).await;
        if let Some(Err(error)) = proposal {
            tracing::info!(%error, "preferred leaders were not elected");
            return false;
        }
        true
    }
}

/// Builds a request for the elections that are due, if there are any.
fn request(image: &Image, live: &BTreeSet<BrokerId>, preferred: bool) -> Option<ElectLeaders> {
    let due = image.due_elections(live, preferred);
    let named = due.iter().filter_map(|id| {
        let topic = image.topic_name(id.topic_id)?;
        Some((topic.to_owned(), id.partition))
    });
    (!due.is_empty()).then(|| ElectLeaders {
        kind: ElectionKind::Preferred,
        partitions: (!preferred || due.len() <= NAMED_MAX).then(|| named.collect()),
    })
}

#[cfg(test)]
mod tests {
    use ottla_metadata::{Record, StoredPartition};
    use ottla_types::{PartitionId, PartitionIndex, TopicId};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn no_election_is_requested_for_a_partition_whose_preferred_replica_cannot_lead() {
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
            let state = StoredPartition {
                replicas: vec![BrokerId(1), BrokerId(2)],
                leader,
                ..Default::default()
            }
            .try_into()
            .unwrap();
            let id = PartitionId {
                topic_id,
                partition,
            };
            image.apply(&Record::Partition { id, state });
        }
        let leaderless = vec![("t".to_owned(), PartitionIndex(0))];
        for preferred in [false, true] {
            let request = request(&image, &BTreeSet::new(), preferred).unwrap();
            assert_eq!(request.partitions.as_ref(), Some(&leaderless));
        }
    }
}

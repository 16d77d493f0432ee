//! An operator imports the strays of a topic that the controllers have forgotten (guarantee
//! `no-unrequested-deletion`).
//!
//! The new topic inherits all that was committed and promised under the former topic id.

use std::collections::BTreeMap;

use ottla_broker::{BrokerHandle, Stray};
use ottla_invariants::ReplicaFacts;
use ottla_metadata::{Command, ImportTarget, StraySource};
use ottla_types::{BrokerId, PartitionId, StrayKind};

use crate::{
    cluster::tasks::Sim,
    models::journal::Journal,
    net::Place,
    params::MS,
    state::{
        clients::TOPIC,
        replicas::{ReplicaState, facts_of},
    },
    world::World,
};

impl World {
    pub(crate) fn start_import(&mut self) {
        self.checks.losses.may_have_strays = true;
        self.topics.is_importing = true;
        self.groups
            .promises
            .topic_deleted(self.partitions[0].topic_id);
        self.spawn(Place::Clients, import);
    }

    /// Returns whether every broker runs with the recovered metadata, and has set its logs aside.
    fn are_logs_strays(&self) -> bool {
        let topic_id = self.partitions[0].topic_id;
        self.nodes.iter().all(|node| {
            let has_forgotten = node
                .broker
                .as_ref()
                .is_some_and(|broker| !broker.handle().image().topics.contains_key(&topic_id));
            has_forgotten
                && self
                    .partitions
                    .iter()
                    .all(|id| node.find_log(TOPIC, *id).is_none())
        })
    }

    /// Imports the copies that `ottla stray import` would choose. `listings` has one per broker.
    fn try_import(&mut self, listings: Vec<Option<Vec<Stray>>>) -> Option<()> {
        self.controllers.active?;
        let former = self.partitions.clone();
        let mut strays = Vec::new();
        for (node, listing) in self.nodes.iter().zip(listings) {
            strays.extend(listing?.into_iter().map(|stray| (node.id, stray)));
        }
        strays.retain(|(_, stray)| {
            StrayKind::of(stray.id) == StrayKind::WholeLog
                && stray.topic_id == Some(former[0].topic_id)
        });
        strays.sort_by_key(|(_, stray)| {
            (
                stray.last_epoch,
                stray.log_end_offset,
                stray.log_start_offset,
            )
        });
        let mut sources = BTreeMap::new();
        for (broker_id, stray) in strays {
            sources.insert(
                stray.partition,
                StraySource {
                    broker_id,
                    stray_id: stray.id,
                    topic_id: stray.topic_id,
                    last_epoch: stray.last_epoch,
                },
            );
        }
        let topic = self.next_topic();
        let topic_id = topic.topic_id;
        self.commit(Command::ImportStrays {
            target: ImportTarget::Topic(topic),
            sources: sources.clone(),
        });
        self.adopt_topic(topic_id)?;
        for id in former {
            let last_epoch = sources
                .get(&id.partition)
                .map_or(-1, |source| source.last_epoch.get());
            self.inherit(id, PartitionId { topic_id, ..id }, last_epoch);
        }
        self.trace.reach("strays were imported");
        self.topics.is_importing = false;
        // Stop recording the history, because the verifier cannot follow records that move to
        // another topic.
        self.clients.journal = Journal::default();
        Some(())
    }

    fn inherit(&mut self, former: PartitionId, id: PartitionId, last_epoch: i32) {
        let batches = self.checks.committed.batches(former).to_vec();
        let empty = ReplicaState::default();
        let log = ReplicaFacts {
            high_watermark: self.checks.committed.end(former),
            batches: &batches,
            ..facts_of(&empty, BrokerId(0), id)
        };
        self.checks.committed.observe(&log, &mut self.violations);
        self.clients.promises.inherit(former, id);
        if let Some(compaction) = &mut self.checks.compaction {
            compaction.originals.inherit(former, id, last_epoch);
        }
    }
}

async fn import(sim: Sim) {
    loop {
        sim.sleep(300 * MS).await;
        if !sim.with(|world| world.are_logs_strays()).await {
            continue;
        }
        let listings = sim
            .ask_all(async |broker: BrokerHandle, _| broker.list_strays().await.ok())
            .await;
        if sim.with(|world| world.try_import(listings)).await.is_some() {
            return;
        }
    }
}

//! An operator deletes a topic while its clients run, and undeletes it (guarantee
//! `complete-undelete`).
//!
//! The checks forget nothing, so the topic must return with its records, offsets and transactions.

use std::ops::ControlFlow;

use ottla_broker::BrokerHandle;
use ottla_metadata::{Command, Deletion, Image, IntactLogs, Outcome};
use ottla_types::PartitionId;

use crate::{
    cluster::tasks::Sim,
    mix::{FaultKind, Feature},
    net::Place,
    params::{MS, Micros, NEVER_MS, SECOND},
    rng::Rng,
    state::{clients::TOPIC, transactions::OUTPUT_TOPIC},
    world::World,
};

/// How long after the faults the operator gives up a topic whose logs were damaged.
const PATIENCE: Micros = 8 * SECOND;

impl World {
    /// Deletes the clients' topic or the output of the transactions, and undeletes it after
    /// `lasts`.
    pub(crate) fn delete_and_undelete(&mut self, lasts: Micros, rng: &mut Rng) -> Option<()> {
        if self.topics.is_undeleting || self.has_degraded_node() {
            return None;
        }
        // If the undelete comes too late, the topic is purged. Only the clients' topic can then be
        // created again.
        let mix = &self.params.mix;
        let may_fail =
            mix.loses_records() || mix.has(FaultKind::DiskFull) || mix.has(Feature::Compaction);
        // With backups, the output topic is not deleted: the check of restore points expects every
        // transaction marker to be in a log.
        let has_output = mix.has(Feature::Transactions) && !mix.has(Feature::Backups);
        let topic_id = if has_output && !may_fail && rng.chance(700) {
            self.delete(OUTPUT_TOPIC, Some(NEVER_MS))?
        } else {
            let delay_ms = if rng.chance(200) {
                1 + rng.below(lasts / MS)
            } else {
                NEVER_MS
            };
            self.delete(TOPIC, Some(delay_ms))?
        };
        let deletion = self
            .controllers
            .image()
            .soft_deleted_topics
            .get(&topic_id)?
            .deletion;
        self.groups.promises.soft_deleted = Some(topic_id);
        self.topics.is_undeleting = true;
        let wait = lasts >> rng.below(8);
        self.spawn(Place::Clients, move |sim| undelete(sim, deletion, wait));
        Some(())
    }

    /// Tells the checks which transaction markers the soft-deleted topics have missed, and which of
    /// those topics were purged.
    pub(crate) fn track_soft_deleted(&mut self, before: &Image) {
        for &id in &self.transactions.output {
            if let Some(record) = self.controllers.image().soft_deleted_partition(id)
                && !record.inherited().missed_markers.is_empty()
            {
                self.trace.reach("a deleted partition missed a marker");
                self.transactions
                    .ledger
                    .missed
                    .insert(id, record.inherited().missed_markers.clone());
            }
        }
        for topic_id in before.soft_deleted_topics.keys() {
            if self.controllers.image().deleted_topics.contains(topic_id) {
                self.groups.promises.topic_deleted(*topic_id);
            }
        }
    }

    /// Returns whether a partition was deleted before any electable replica had created its log. An
    /// undelete cannot tell that case from a lost log.
    fn never_had_log(&self, deletion: Deletion, logs: &[IntactLogs]) -> bool {
        let topic = self.controllers.image().soft_deleted(deletion);
        let topic_id = deletion.topic_id;
        let mut partitions = topic.iter().flat_map(|topic| topic.partitions.iter());
        partitions.any(|(&partition, record)| {
            let was_offline = record.isr().is_empty() && record.elr().is_empty();
            self.checks.committed.end(PartitionId {
                topic_id,
                partition,
            }) == 0
                && logs
                    .iter()
                    .filter(|logs| was_offline || record.is_complete_on(logs.broker_id))
                    .all(|logs| !logs.partitions.contains(&partition))
        })
    }

    fn try_undelete(&mut self, deletion: Deletion, logs: Vec<IntactLogs>) -> ControlFlow<()> {
        if self.controllers.active.is_none() {
            return ControlFlow::Continue(());
        }
        let may_fail = self.params.mix.loses_records() || self.never_had_log(deletion, &logs);
        let (_, outcome) = self.commit(Command::UndeleteTopic(deletion, logs));
        if outcome == Outcome::Done {
            self.trace.reach("a topic was undeleted");
            for (id, record) in self.controllers.image().partitions() {
                if id.topic_id == deletion.topic_id && record.leader().is_none() {
                    self.checks
                        .losses
                        .undeleted_offline
                        .insert(id, record.leader_epoch());
                }
            }
            // A broker that misses a later purge of this topic keeps its logs.
            self.checks.losses.may_have_strays = true;
        } else if self.controllers.image().soft_deleted(deletion).is_none() {
            self.trace.reach("a purge overtook an undelete");
            self.topics.next = Some(self.now);
        } else {
            self.trace.reach("an undelete was refused");
            if self.faults.ended && self.now > self.faults.ended_at + PATIENCE && may_fail {
                self.commit(Command::PurgeTopics(vec![deletion]));
            }
            return ControlFlow::Continue(());
        }
        ControlFlow::Break(())
    }
}

async fn undelete(sim: Sim, deletion: Deletion, wait: Micros) {
    sim.sleep(wait).await;
    loop {
        let check = async move |broker: BrokerHandle, deadline| {
            broker.intact_logs(deletion, deadline).await
        };
        let logs = sim.ask_all(check).await.into_iter().flatten().collect();
        if sim
            .with(move |world| world.try_undelete(deletion, logs))
            .await
            .is_break()
        {
            break;
        }
        sim.sleep(300 * MS).await;
    }
    // A coordinator hides the topic's offsets until its broker knows of the undelete.
    let index = sim.with(|world| world.controllers.index()).await;
    let is_known = move |world: &mut World| {
        let mut brokers = world.nodes.iter().filter_map(|node| node.broker.as_ref());
        brokers.all(|broker| broker.handle().image().index >= index)
    };
    while !sim.with(is_known).await {
        sim.sleep(200 * MS).await;
    }
    sim.with(|world| {
        world.topics.is_undeleting = false;
        world.groups.promises.soft_deleted = None;
    })
    .await;
}

//! Applies the cluster's metadata to a replica.

use std::sync::Arc;

use ottla_metadata::{Image, PartitionRecord};
use ottla_replication::{Assignment, Registered, Settings, tail::Elections};
use ottla_types::{BrokerId, FlushMode, LeaderEpoch, Level};

use super::{Now, Partition, damage::Repair, divergence, inherit::Inheritance, read_replica};
use crate::{api::LeaderHint, env::Env, settings::TopicSettings, view::RemoteState};

/// Partition metadata that the replication state machine does not track.
#[derive(Default)]
pub(super) struct Metadata {
    pub(super) leader: LeaderHint,
    /// Whether the leader counts only flushed offsets. If so, followers must flush every append too.
    pub(super) leader_flushes: bool,
    /// The replica count that caps `min.insync.replicas`.
    pub(super) replication_factor: usize,
    /// Eligible leader replicas: outside the ISR, but electable without data loss (KIP-966).
    pub(super) elr: Vec<BrokerId>,
    pub(super) elections: Elections,
    /// Whether a leader has been alone in the ISR since this replica left it. Set only at level 1, at
    /// which the controllers record no outage.
    pub(super) may_follow_outage: bool,
    /// Whether this replica is in the ISR or the ELR, and so must keep every committed record.
    pub(super) is_electable: bool,
    /// Whether this replica may serve consumers as a follower.
    pub(super) may_serve: bool,
    /// Whether the topic is internal, and so replicates on a nearly full disk (G-11).
    pub(super) is_internal: bool,
    /// The leader epoch of this replica's last removal, once the disk says that it was added again.
    pub(super) recorded_removal: Option<LeaderEpoch>,
    pub(super) inherited: Inheritance,
    /// Set if the partition has records in the bucket, or uploads them.
    pub(super) remote: Option<Arc<RemoteState>>,
}

impl Metadata {
    fn update(&mut self, local: BrokerId, topic: &str, image: &Image, record: &PartitionRecord) {
        self.leader = record
            .leader()
            .map(|leader| (leader, record.leader_epoch()));
        let leader = record.leader().and_then(|leader| image.broker(leader));
        self.leader_flushes = leader.is_some_and(|leader| {
            image.flush_mode(topic, leader.broker_id, leader.default_flush_mode) == FlushMode::Ack
        });
        self.is_internal = image.internal_topics.contains_key(topic);
        self.elr = record.elr().to_vec();
        self.elections = divergence::elections(record, local);
        let is_still_out = self.may_follow_outage && !record.isr().contains(&local);
        self.may_follow_outage =
            (record.isr().len() == 1 || is_still_out) && image.level() < Level::V2;
        self.is_electable = record.is_complete_on(local);
        self.may_serve = read_replica::may_serve(image, record, local);
    }
}

impl Partition {
    /// Applies a metadata update. `settings` is set if the topic's configuration may have changed.
    pub(crate) fn on_image(
        &mut self,
        env: &Env,
        now: Now,
        image: &Image,
        settings: Option<Arc<TopicSettings>>,
    ) {
        let Some(record) = image.partition(self.id) else {
            return;
        };
        self.learn(env, now, image, record, settings);
        self.take_role(env, now, image, record);
        self.report_log(env, image, record);
        self.answer_challenge(env, record);
    }

    /// Stores what the image says, so that a new role begins with it. Changes no record of the log.
    fn learn(
        &mut self,
        env: &Env,
        now: Now,
        image: &Image,
        record: &PartitionRecord,
        settings: Option<Arc<TopicSettings>>,
    ) {
        let local = env.config.broker_id;
        self.record_readded(env, image);
        let factor = record.replication_factor();
        if settings.is_some() || factor != self.metadata.replication_factor {
            self.metadata.replication_factor = factor;
            let settings = settings.unwrap_or_else(|| Arc::clone(&self.settings));
            self.on_settings(env, image, settings);
        }
        // These two compare the record with the previous metadata.
        if self.damage.repair != Repair::NotNeeded && record.isr().contains(&local) {
            self.forget_damage(env, record);
        }
        let had_other_leader = self
            .metadata
            .leader
            .is_some_and(|(leader, _)| leader != local);
        if had_other_leader && record.leader() == Some(local) {
            self.produces.rejected.on_takeover(now.at);
        }
        self.metadata
            .update(local, &self.handle.topic, image, record);
        self.learn_inheritance(image, record);
        self.learn_remote_log(env, image, record);
        self.leading
            .sessions
            .retain(|follower, _| record.replicas().contains(follower));
    }

    /// Passes the assignment to the state machine, which first has the log fitted to its bounds.
    fn take_role(&mut self, env: &Env, now: Now, image: &Image, record: &PartitionRecord) {
        let registered = record.replicas().iter().filter_map(|id| {
            let broker = image.brokers.get(id)?;
            let eligible = broker.in_service() && !record.is_offline_on(*id);
            Some((
                *id,
                Registered {
                    epoch: broker.epoch,
                    eligible,
                },
            ))
        });
        let assignment = Assignment {
            replicas: record.replicas().to_vec(),
            isr: record.isr().to_vec(),
            leader: record.leader(),
            leader_epoch: record.leader_epoch(),
            partition_epoch: record.partition_epoch(),
            recovering: record.recovering(),
            registered: registered.collect(),
            bounds: self.log_bounds(),
        };
        let may_quarantine = self.may_quarantine_damage(env, record);
        self.replica
            .on_assignment(now.at, &assignment, &self.epochs, &mut self.effects);
        if may_quarantine {
            self.quarantine_damage(env, now);
        }
        self.changes.view = true;
        self.perform(env, now);
        self.complete_inheritance(env, now);
    }

    fn on_settings(&mut self, env: &Env, image: &Image, settings: Arc<TopicSettings>) {
        let replication = Settings {
            flush_mode: settings.flush_mode,
            min_insync_replicas: image
                .min_insync_replicas(&self.handle.topic, self.metadata.replication_factor),
            replica_lag_time_ms_max: env.config.server.replication.replica_lag_time_max_ms,
        };
        if let Some(log) = self.log.get_mut() {
            log.set_config(settings.log.clone());
        }

        self.settings = settings;
        self.replica.on_settings(replication);
    }
}

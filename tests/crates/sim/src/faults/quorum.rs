//! Loses the controller majority, and recovers the quorum from a surviving controller that lags
//! (guarantee `safe-quorum-recovery`).
//!
//! The checks keep all their knowledge across the recovery. So the recovered metadata must not
//! reuse an epoch or producer id, and must elect only leaders with all committed records.

use uuid::Uuid;

use ottla_config::RETENTION_HOLD;
use ottla_metadata::{
    AlterConfigOp, Command, ConfigAlteration, ConfigResource, Image, QuorumCommand,
};
use ottla_types::BrokerId;

use crate::{cluster::crashes::End, models::standby::Standby, params::MS, world::World};

impl World {
    /// Stops the replication to the controller that will survive.
    pub(crate) fn detach_survivor(&mut self) -> Option<()> {
        if self.controllers.survivor.is_some() || !self.has_topic() {
            return None;
        }
        self.controllers.survivor = Some(self.controllers.state.clone());
        Some(())
    }

    /// Lets the surviving controller catch up if it would otherwise miss a change whose loss the
    /// checks cannot model.
    pub(crate) fn update_survivor(&mut self) {
        if self
            .controllers
            .survivor
            .as_ref()
            .is_some_and(|survivor| !self.may_go_back_to(survivor.image()))
        {
            self.controllers.survivor = Some(self.controllers.state.clone());
        }
    }

    /// Returns whether `older` knows where all logs are, except those of a newly created topic. It
    /// may lack any registration, election and ISR change.
    fn may_go_back_to(&self, older: &Image) -> bool {
        let image = self.controllers.image();
        let is_in_place = older.partitions().all(|(id, known)| {
            image
                .partition(id)
                .is_some_and(|record| record.replicas() == known.replicas())
        });
        // The log start offset of an uploaded partition is only in the metadata at first.
        let knows_deletions = image
            .all_remote_logs()
            .all(|(id, log)| older.remote_log(id).unwrap_or_default().start == log.start);
        // In runs with several clusters, no operator imports strays or repeats a mirror's commands,
        // so the surviving controller must know the whole setup.
        let knows_setup = !self.params.mix.has_recovery()
            || (older.topic_ids == image.topic_ids && older.mirrors == image.mirrors);
        is_in_place
            && knows_deletions
            && knows_setup
            && older.level() == image.level()
            && older.deleted_topics == image.deleted_topics
            && older.soft_deleted_topics == image.soft_deleted_topics
            && older.decommissioned == image.decommissioned
    }

    /// Does what `ottla quorum recover` does to the survivor's metadata, if there is a survivor.
    pub(crate) fn recover_quorum(&mut self) {
        let Some(survivor) = self.controllers.survivor.take() else {
            return;
        };
        let forgets_topic = !self.params.mix.has_recovery()
            && self.has_topic()
            && survivor.image().partition(self.partitions[0]).is_none();
        if forgets_topic && self.has_degraded_node() {
            return; // An operator would not import a damaged log.
        }
        let down = self.rng.between(10, 1_000) * MS;
        self.controllers_change(down);
        let was_held = is_retention_held(self.controllers.image());
        let node_id = BrokerId(100);
        let index = survivor.image().recovery_index(node_id, self.rng.draw());
        let controllers = &mut self.controllers;
        controllers.recovered_term = controllers.term;
        controllers.log.clear();
        controllers.standby = Standby::of(survivor.clone());
        controllers.state = survivor;
        self.trace.reach("the quorum was recovered");
        let id = Uuid::from_u64_pair(self.rng.draw(), index);
        self.commit_at(
            index,
            Command::Quorum(QuorumCommand::Recover {
                id,
                survivor: node_id,
            }),
        );
        // The operator finds the configs right, and releases the hold unless it is kept on purpose.
        // No broker that returns later may renew it, or the run would never finish its compaction.
        if !was_held && is_retention_held(self.controllers.image()) {
            self.commit(release_retention());
        }
        if self.params.mix.loses_records() {
            // The replicas that the survivor knew to be in sync may all have lost their logs.
            let all = self.controllers.image().partitions();
            self.checks
                .losses
                .may_need_operator
                .extend(all.map(|(id, _)| id));
        }
        if forgets_topic {
            self.start_import();
        }
    }

    /// Ends a broker that has seen newer metadata than the recovered quorum has (guarantee
    /// `safe-quorum-recovery`). Returns whether it did.
    pub(crate) fn exit_if_ahead(&mut self, node: usize) -> bool {
        let Some(broker) = &self.nodes[node].broker else {
            return false;
        };
        let own = broker.handle().image();
        let image = self.controllers.image();
        let is_ahead = own
            .history
            .position(own.index)
            .is_some_and(|position| !image.history.contains(position, image.index));
        if is_ahead {
            self.trace
                .reach("a broker was ahead of the recovered quorum");
            let down = self.rng.between(50, 1_500) * MS;
            self.end(node, End::Kill, down);
        }
        is_ahead
    }
}

fn is_retention_held(image: &Image) -> bool {
    let configs = image.configs_of(&ConfigResource::ClusterDefault);
    let is_released = configs.is_some_and(|configs| configs.contains_key(RETENTION_HOLD));
    image.last_rollback().is_some() && !is_released
}

/// Returns the operator's command that ends the hold of retention and compaction.
pub(crate) fn release_retention() -> Command {
    let ops = vec![(
        RETENTION_HOLD.to_owned(),
        AlterConfigOp::Set("false".to_owned()),
    )];
    Command::AlterConfigs {
        alterations: vec![ConfigAlteration {
            resource: ConfigResource::ClusterDefault,
            ops,
        }],
        validate_only: false,
    }
}

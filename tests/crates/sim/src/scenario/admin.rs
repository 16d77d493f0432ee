//! What a script does as an operator.

use uuid::Uuid;

use ottla_metadata::{
    AlterConfigOp, Command, ConfigAlteration, ConfigResource, ElectLeaders, ElectionKind, Outcome,
    Reassignment,
};
use ottla_types::{BrokerId, PartitionId, PartitionIndex, TopicId};

use super::cluster::Cluster;
use crate::{
    mix::FaultKind,
    params::{MS, NEVER_MS, SECOND},
    state::clients::TOPIC,
};

impl Cluster {
    /// Commits a command at once. The brokers learn of it when time passes.
    pub fn execute(&mut self, command: Command) -> Outcome {
        self.world.commit(command).1
    }

    /// Creates a topic with one partition, whose first replica leads.
    pub fn create_topic(&mut self, name: &str, replicas: &[i32]) -> PartitionId {
        let topic_id = TopicId::new(Uuid::from_u64_pair(10, self.world.new_id()))
            .expect("the id is not reserved");
        let mut topic = self.world.describe_topic(name, topic_id, 1);
        topic.assignments.insert(0, broker_ids(replicas));
        let outcome = self.execute(Command::CreateTopics {
            topics: vec![topic],
            validate_only: false,
        });
        let id = PartitionId {
            topic_id,
            partition: PartitionIndex(0),
        };
        assert!(self.image().partition(id).is_some(), "{outcome:?}");
        self.world.partitions.push(id);
        id
    }

    /// Permanently deletes the topic of a partition. If that is the default topic `t`, an empty `t`
    /// is created again once enough brokers serve.
    pub fn delete_topic(&mut self, id: PartitionId) {
        let name = self.topic_name(id);
        self.world.delete(&name, None);
        self.world.groups.promises.topic_deleted(id.topic_id);
        if name == TOPIC {
            let is_only_topic = self
                .world
                .partitions
                .iter()
                .all(|other| other.topic_id == id.topic_id);
            assert!(
                is_only_topic,
                "create other topics after the deletion of `t`, or the final read misses them"
            );
            self.world.topics.next = Some(self.now());
            self.world.create_topic_if_due();
        } else {
            self.world.partitions.retain(|other| *other != id);
        }
    }

    /// Deletes the topic of a partition so that it can be undeleted.
    pub fn soft_delete_topic(&mut self, id: PartitionId) {
        self.world.delete(&self.topic_name(id), Some(NEVER_MS));
    }

    /// Undeletes a topic from the logs that the running brokers have.
    #[track_caller]
    pub fn undelete_topic(&mut self, id: PartitionId) -> Outcome {
        let deletion = self.image().soft_deleted_topics[&id.topic_id].deletion;
        let mut logs = Vec::new();
        for broker in Vec::from_iter(self.world.nodes.iter().map(|node| node.id.get())) {
            if let Some(handle) = self.running(broker) {
                logs.extend(self.wait(handle.intact_logs(deletion, self.deadline(broker, SECOND))));
            }
        }
        self.execute(Command::UndeleteTopic(deletion, logs))
    }

    /// Sets a dynamic config, and gives the brokers time to learn of it.
    #[track_caller]
    pub fn set_config(&mut self, resource: ConfigResource, key: &str, value: &str) {
        let ops = vec![(key.to_owned(), AlterConfigOp::Set(value.to_owned()))];
        let before = self.image().configs_of(&resource).cloned();
        let alterations = vec![ConfigAlteration {
            resource: resource.clone(),
            ops,
        }];
        let outcome = self.execute(Command::AlterConfigs {
            alterations,
            validate_only: false,
        });
        assert_ne!(
            self.image().configs_of(&resource),
            before.as_ref(),
            "{outcome:?}"
        );
        self.run_for(50 * MS);
    }

    /// Starts a reassignment, or cancels one if `replicas` is empty.
    #[track_caller]
    pub fn reassign(&mut self, id: PartitionId, replicas: &[i32]) {
        let reassignments = vec![Reassignment {
            topic: self.topic_name(id),
            partition: id.partition,
            replicas: (!replicas.is_empty()).then(|| broker_ids(replicas)),
        }];
        let outcome = self.execute(Command::AlterPartitionReassignments {
            reassignments,
            allow_replication_factor_change: true,
        });
        assert_eq!(outcome, Outcome::Reassigned(vec![Ok(())]));
    }

    /// Makes a member of the ISR the preferred leader, and elects it. The brokers learn of it when
    /// time passes.
    #[track_caller]
    pub fn elect(&mut self, id: PartitionId, leader: i32) {
        let mut replicas =
            Vec::from_iter(self.record(id).replicas().iter().map(|broker| broker.get()));
        replicas.sort_by_key(|broker| *broker != leader);
        self.reassign(id, &replicas);
        self.request_election(id, ElectionKind::Preferred);
        assert_eq!(self.leader(id), Some(leader));
    }

    /// Waits until a partition has no leader, and elects a replica that may lack committed records.
    /// The checks forget those that it lacks.
    #[track_caller]
    pub fn elect_uncleanly(&mut self, id: PartitionId) {
        self.wait_until("the loss of the leader", |cluster| {
            cluster.leader(id).is_none()
        });
        // Let the replicas report their logs.
        self.run_for(500 * MS);
        self.note(FaultKind::LoseLog);
        self.producers.remove(&id);
        self.world.checks.losses.may_need_operator.insert(id);
        self.world.checks.losses.rewound.insert(id, Vec::new());
        self.request_election(id, ElectionKind::Unclean);
        self.world.checks.losses.rewound.remove(&id);
    }

    /// Stops the replication to the one controller that [`Cluster::recover_quorum`] will have left.
    pub fn detach_controller(&mut self) {
        self.note(FaultKind::RecoverQuorum);
        self.world
            .detach_survivor()
            .expect("no controller is detached yet");
    }

    /// Loses the other controllers, and recovers the quorum from the detached one. If that
    /// controller has missed the creation of `t`, an operator imports the strays as a new topic.
    #[track_caller]
    pub fn recover_quorum(&mut self) {
        self.world.recover_quorum();
        self.wait_until("the recovered quorum", |cluster| {
            cluster.world.controllers.active.is_some() && !cluster.world.topics.is_importing
        });
    }

    fn request_election(&mut self, id: PartitionId, kind: ElectionKind) {
        let partitions = Some(vec![(self.topic_name(id), id.partition)]);
        self.execute(Command::ElectLeaders {
            request: ElectLeaders { kind, partitions },
        });
    }

    fn topic_name(&self, id: PartitionId) -> String {
        self.world
            .controllers
            .topic_name(id)
            .expect("the topic exists")
    }
}

fn broker_ids(brokers: &[i32]) -> Vec<BrokerId> {
    brokers.iter().copied().map(BrokerId).collect()
}

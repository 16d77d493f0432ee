//! The model's controller: the metadata state machine with a single partition.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{Hash, Hasher},
};

use ottla_metadata::{
    AlterPartition, AlterPartitionError, ClusterState, Command, CreateTopic, Demotion, Outcome,
    PartitionRecord, Record, Registration, ReplicaCondition,
};
use ottla_replication::{Assignment, Fitness, IsrProposal, IsrResponse, Registered};
use ottla_types::{
    BrokerEpoch, BrokerId, DemotionCause, Level, PartitionId, PartitionIndex, TopicId,
};
use uuid::Uuid;

use crate::{
    cluster::{BROKERS, Found, Loss},
    rules::{Guard, Rules},
};

/// Log index spacing between broker registrations. It makes broker epochs independent of the number
/// of other commands, which reduces the state space.
const INDEX_STEP: u64 = 1_000;

/// An input to the active controller.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Event {
    /// A broker's heartbeat stream breaks, and the broker is not fenced yet.
    Disconnect(BrokerId),
    /// A broker's heartbeat stream breaks, if it has not already, and the broker is fenced.
    Fence(BrokerId),
    /// A broker reports that it is ready to serve.
    Unfence(BrokerId),
    /// The controller demotes a broker that makes no progress.
    Demote(BrokerId),
    /// A demoted broker has been healthy for long enough.
    Reinstate(BrokerId),
    /// A broker registers after a restart. A real broker registers a second time to report what it has
    /// found, and is fenced in between.
    Register(BrokerId, Loss, Found),
    /// A broker reports that its disk has failed.
    FailDisk(BrokerId),
    /// A broker reports that it has opened a log that was offline.
    ReportOpened(BrokerId),
    /// A leader proposes an ISR change.
    Alter(BrokerId, BrokerEpoch, IsrProposal),
}

/// The active controller: committed metadata and the set of live brokers.
#[derive(Clone)]
pub(crate) struct Controller {
    state: ClusterState,
    live: BTreeSet<BrokerId>,
    /// The encoded metadata without its log index, used to compare states.
    contents: Vec<u8>,
}

impl PartialEq for Controller {
    fn eq(&self, other: &Controller) -> bool {
        self.live == other.live && self.contents == other.contents
    }
}

impl Eq for Controller {}

impl Hash for Controller {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.live.hash(hasher);
        self.contents.hash(hasher);
    }
}

pub(crate) fn partition() -> PartitionId {
    PartitionId {
        topic_id: TopicId::new(Uuid::from_u128(1)).expect("one is not zero"),
        partition: PartitionIndex(0),
    }
}

fn directory_of(broker: BrokerId) -> Uuid {
    Uuid::from_u128(broker.get().unsigned_abs().into())
}

impl Controller {
    /// Creates a cluster with all brokers unfenced and one partition led by the first broker.
    pub(crate) fn new(rules: &Rules, level: Level) -> Controller {
        let mut controller = Controller {
            state: ClusterState::default(),
            live: BTreeSet::new(),
            contents: Vec::new(),
        };
        controller.apply(Command::Bootstrap {
            cluster_id: "model".to_owned(),
            features: BTreeMap::from([(Level::FEATURE.to_owned(), level.0)]),
            formation_id: Uuid::from_u128(1),
        });
        for broker in BROKERS {
            controller.handle(
                rules,
                &Event::Register(broker, Loss::Nothing, Found::Opened),
            );
            controller.handle(rules, &Event::Unfence(broker));
        }
        let unclean = rules.is_disabled(Guard::ElectFromIsrOrElr).to_string();
        let key = "unclean.leader.election.enable".to_owned();
        controller.apply(Command::CreateTopics {
            topics: vec![CreateTopic {
                name: "t".to_owned(),
                topic_id: partition().topic_id,
                partitions: None,
                replication_factor: None,
                assignments: BTreeMap::from([(0, BROKERS.to_vec())]),
                configs: BTreeMap::from([(key, unclean)]),
                seed: 0,
                owner: String::new(),
            }],
            validate_only: false,
        });
        controller
    }

    /// Applies an event. Returns a response only for an ISR proposal.
    pub(crate) fn handle(&mut self, rules: &Rules, event: &Event) -> Option<IsrResponse> {
        match event {
            Event::Disconnect(broker) => {
                self.live.remove(broker);
            }
            Event::Fence(broker) => {
                self.live.remove(broker);
                self.apply(Command::FenceBroker {
                    broker_id: *broker,
                    broker_epoch: self.incarnation(*broker),
                });
            }
            Event::Unfence(broker) => {
                self.live.insert(*broker);
                self.apply(Command::UnfenceBroker {
                    broker_id: *broker,
                    broker_epoch: self.incarnation(*broker),
                });
            }
            Event::Demote(broker) => {
                let demotion = Demotion {
                    directory: None,
                    cause: DemotionCause::HungDisk,
                    evidence: String::new(),
                    healthy_period_ms: 0,
                };
                self.set_demotions(*broker, vec![demotion]);
            }
            Event::Reinstate(broker) => self.set_demotions(*broker, Vec::new()),
            Event::Register(broker, loss, found) => self.restart(rules, *broker, *loss, *found),
            Event::FailDisk(broker) => {
                self.apply(Command::FailDirectories {
                    broker_id: *broker,
                    broker_epoch: self.incarnation(*broker),
                    directories: vec![directory_of(*broker)],
                });
            }
            Event::ReportOpened(broker) => {
                let id = partition();
                let seen = vec![(id.partition, self.record().partition_epoch())];
                self.apply(Command::ReportReplicas {
                    broker_id: *broker,
                    broker_epoch: self.incarnation(*broker),
                    condition: ReplicaCondition::Found(directory_of(*broker)),
                    replicas: [(id.topic_id, seen)].into(),
                });
            }
            Event::Alter(broker, incarnation, proposal) => {
                return Some(self.alter(rules, *broker, *incarnation, proposal));
            }
        }
        None
    }

    fn restart(&mut self, rules: &Rules, broker: BrokerId, loss: Loss, found: Found) {
        let mut registration = self.registration(rules, broker, loss);
        match found {
            Found::Opened => {}
            // A broker reports a missing log only if the metadata expects one.
            Found::Unwritten if !self.record().is_complete_on(broker) => {}
            Found::Unwritten => {
                registration.missing = [partition()].into();
                registration.unwritten = [partition()].into();
                registration.unclean &= !rules.is_disabled(Guard::UnwrittenNeedsProof);
            }
            Found::Unopened => registration.unopened = [partition()].into(),
        }
        self.register(registration);
    }

    /// Registers a broker whose earlier heartbeat stream has ended.
    pub(crate) fn register(&mut self, registration: Registration) {
        self.live.remove(&registration.broker_id);
        self.apply(Command::RegisterBroker(registration));
    }

    fn set_demotions(&mut self, broker_id: BrokerId, demotions: Vec<Demotion>) {
        let outcome = self.apply(Command::SetDemotions {
            broker_id,
            broker_epoch: self.incarnation(broker_id),
            demotions,
        });
        assert_eq!(outcome, Outcome::Done);
    }

    pub(crate) fn apply(&mut self, command: Command) -> Outcome {
        let last = self.state.image().index;
        let index = match command {
            Command::RegisterBroker(_) => (last / INDEX_STEP + 1) * INDEX_STEP,
            _ => last + 1,
        };
        let outcome = self.state.apply(index, &command, &self.live).outcome;
        self.contents = Record::encode_all(&self.state.to_records());
        outcome
    }

    pub(crate) fn registration(&self, rules: &Rules, broker: BrokerId, loss: Loss) -> Registration {
        let reports_loss = !rules.is_disabled(Guard::RemoveAfterUncleanRestart);
        let mode = rules.bounds.mode;
        let known = self.state.image().broker(broker);
        // A failed disk loses unflushed records without a reboot, so the next start cannot tell.
        let had_failed = known.is_some_and(|known| !known.offline_directories.is_empty());
        let power_cut = matches!(loss, Loss::Unflushed { .. }) && reports_loss && !had_failed;
        let process = u128::from(self.state.image().index / INDEX_STEP);
        Registration {
            broker_id: broker,
            cluster_id: None,
            formation_id: None,
            incarnation: Uuid::from_u128(process),
            replaces: known.map(|known| known.epoch),
            directory_ids: vec![directory_of(broker)],
            endpoints: Vec::new(),
            replication_address: String::new(),
            rack: None,
            supported_levels: ottla_types::Levels::STABLE,
            unclean: loss == Loss::Disk && reports_loss,
            damaged: BTreeSet::new(),
            unopened: BTreeSet::new(),
            missing: BTreeSet::new(),
            unwritten: BTreeSet::new(),
            power_cut: power_cut.then_some(mode),
            default_flush_mode: mode,
            directory_epoch: Default::default(),
            directory_epochs: Vec::new(),
            offline_directories: Vec::new(),
        }
    }

    fn alter(
        &mut self,
        rules: &Rules,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        proposal: &IsrProposal,
    ) -> IsrResponse {
        let mut isr = proposal.isr.clone();
        if rules.is_disabled(Guard::CheckBrokerEpochOnJoin) {
            for (member, seen) in &mut isr {
                *seen = Some(self.incarnation(*member));
            }
        }
        let outcome = self.apply(Command::AlterPartition {
            broker_id,
            broker_epoch,
            partitions: vec![AlterPartition {
                id: partition(),
                leader_epoch: proposal.leader_epoch,
                partition_epoch: proposal.partition_epoch,
                isr,
                recovered: proposal.recovered,
            }],
        });
        let Outcome::AlteredPartitions(mut answers) = outcome else {
            return IsrResponse::Unknown;
        };
        match answers.pop() {
            Some((_, Ok(record))) => IsrResponse::Committed {
                partition_epoch: record.partition_epoch(),
                isr: record.isr().to_vec(),
            },
            Some((_, Err(AlterPartitionError::IneligibleReplica(_)))) => IsrResponse::Rejected,
            Some((_, Err(AlterPartitionError::Invalid(_)))) => IsrResponse::Rejected,
            Some((_, Err(AlterPartitionError::ControllerBehind))) | None => IsrResponse::Unknown,
            Some((_, Err(_))) => IsrResponse::Outdated,
        }
    }

    /// Returns the partition's committed metadata.
    pub(crate) fn record(&self) -> &PartitionRecord {
        let record = self.state.image().partition(partition());
        record.expect("the partition is there from the start")
    }

    pub(crate) fn incarnation(&self, broker: BrokerId) -> BrokerEpoch {
        let broker = self.state.image().broker(broker);
        broker.map_or(BrokerEpoch::ZERO, |broker| broker.epoch)
    }

    pub(crate) fn is_fenced(&self, broker: BrokerId) -> bool {
        let broker = self.state.image().broker(broker);
        broker.is_none_or(|broker| broker.fenced)
    }

    pub(crate) fn is_live(&self, broker: BrokerId) -> bool {
        self.live.contains(&broker)
    }

    pub(crate) fn is_demoted(&self, broker: BrokerId) -> bool {
        let broker = self.state.image().broker(broker);
        broker.is_some_and(|broker| broker.demotion().is_some())
    }

    /// Converts the partition's metadata into a replica's assignment, as the real broker does.
    pub(crate) fn assignment(&self) -> Assignment {
        let record = self.record();
        let registered = record.replicas().iter().filter_map(|id| {
            let broker = self.state.image().broker(*id)?;
            let registered = Registered {
                epoch: broker.epoch,
                eligible: broker.in_service() && !record.is_offline_on(*id),
                fitness: broker.demotion().map_or(Fitness::Fit, |_| Fitness::Demoted),
            };
            Some((*id, registered))
        });
        Assignment {
            replicas: record.replicas().to_vec(),
            isr: record.isr().to_vec(),
            leader: record.leader(),
            leader_epoch: record.leader_epoch(),
            partition_epoch: record.partition_epoch(),
            recovering: record.recovering(),
            registered: registered.collect(),
            bounds: ottla_replication::LogBounds::default(),
        }
    }
}

//! A model controller for one partition. It keeps every version of the partition's metadata.

use std::collections::BTreeMap;

use ottla_replication::{Assignment, IsrProposal, IsrResponse, Registered};
use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch};

pub(crate) struct Controller {
    pub(crate) versions: Vec<Assignment>,
    next_broker_epoch: i64,
    pub(crate) elections: usize,
}

impl Controller {
    pub(crate) fn new(brokers: &[BrokerId]) -> Controller {
        let registered = brokers.iter().map(|b| {
            (
                *b,
                Registered {
                    epoch: BrokerEpoch::saturating(1),
                    eligible: true,
                },
            )
        });
        let first = Assignment {
            replicas: brokers.to_vec(),
            isr: brokers.to_vec(),
            leader: Some(brokers[0]),
            leader_epoch: LeaderEpoch::ZERO,
            partition_epoch: PartitionEpoch::ZERO,
            recovering: false,
            registered: registered.collect::<BTreeMap<_, _>>(),
        };
        Controller {
            versions: vec![first],
            next_broker_epoch: 2,
            elections: 0,
        }
    }

    pub(crate) fn current(&self) -> &Assignment {
        self.versions.last().unwrap()
    }

    fn eligible(&self, broker: BrokerId) -> bool {
        self.current()
            .registered
            .get(&broker)
            .is_some_and(|r| r.eligible)
    }

    /// Fences a broker: it loses leadership, and leaves the ISR unless it is the last member.
    pub(crate) fn fence(&mut self, broker: BrokerId) {
        let mut next = self.current().clone();
        if let Some(registered) = next.registered.get_mut(&broker) {
            registered.eligible = false;
        }
        if next.isr.len() > 1 {
            next.isr.retain(|member| *member != broker);
        }
        self.push(next, |leader| leader != broker);
    }

    pub(crate) fn unfence(&mut self, broker: BrokerId) {
        let mut next = self.current().clone();
        if let Some(registered) = next.registered.get_mut(&broker) {
            registered.eligible = true;
        }
        self.push(next, |_| true);
    }

    /// Registers a new, fenced incarnation of a broker and returns its broker epoch.
    pub(crate) fn register(&mut self, broker: BrokerId) -> BrokerEpoch {
        self.fence(broker);
        let epoch = BrokerEpoch::saturating(self.next_broker_epoch);
        self.next_broker_epoch += 1;
        let mut next = self.current().clone();
        next.registered.insert(
            broker,
            Registered {
                epoch,
                eligible: false,
            },
        );
        self.push(next, |_| true);
        epoch
    }

    /// Removes a replica if two replicas and one ISR member remain. Returns whether it did.
    pub(crate) fn drop_replica(&mut self, broker: BrokerId) -> bool {
        let mut next = self.current().clone();
        next.replicas.retain(|replica| *replica != broker);
        next.isr.retain(|member| *member != broker);
        if next.replicas.len() < 2 || next.isr.is_empty() {
            return false;
        }
        self.push(next, |leader| leader != broker);
        true
    }

    pub(crate) fn add_replica(&mut self, broker: BrokerId) {
        let mut next = self.current().clone();
        if !next.replicas.contains(&broker) {
            next.replicas.push(broker);
            self.push(next, |_| true);
        }
    }

    fn push(&mut self, mut next: Assignment, may_lead: impl Fn(BrokerId) -> bool) {
        let live = |broker: &BrokerId| {
            next.registered.get(broker).is_some_and(|r| r.eligible) && may_lead(*broker)
        };
        let stays = next
            .leader
            .filter(|leader| live(leader) && next.isr.contains(leader));
        let leader = stays.or_else(|| {
            next.replicas
                .iter()
                .copied()
                .find(|b| next.isr.contains(b) && live(b))
        });
        let before = self.current();
        let dropped = next.replicas.len() < before.replicas.len();
        let changed = next.replicas.len() != before.replicas.len() || next.isr != before.isr;
        self.elections += usize::from(leader != next.leader);
        let epoch_ends = leader != next.leader || dropped;
        next.leader = leader;
        if epoch_ends {
            next.leader_epoch = next.leader_epoch.next();
        }
        if epoch_ends || changed {
            next.partition_epoch = next.partition_epoch.next();
        }
        self.versions.push(next);
    }

    pub(crate) fn alter(&mut self, from: BrokerId, proposal: &IsrProposal) -> IsrResponse {
        let current = self.current();
        let outdated = proposal.leader_epoch != current.leader_epoch
            || proposal.partition_epoch != current.partition_epoch
            || current.leader != Some(from);
        if outdated {
            return IsrResponse::Outdated;
        }
        for (member, epoch) in &proposal.isr {
            let registered = current.registered.get(member).map(|r| r.epoch);
            if registered != *epoch || !self.eligible(*member) {
                return IsrResponse::Rejected;
            }
        }
        let mut next = current.clone();
        next.isr = proposal.isr.iter().map(|(member, _)| *member).collect();
        next.partition_epoch = next.partition_epoch.next();
        let response = IsrResponse::Committed {
            partition_epoch: next.partition_epoch,
            isr: next.isr.clone(),
        };
        self.versions.push(next);
        response
    }
}

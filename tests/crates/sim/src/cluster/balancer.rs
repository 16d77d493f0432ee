//! Drives the production balancer on the active controller, and gives it work (guarantee
//! `safe-reassignment`).

use std::{collections::BTreeMap, sync::mpsc, time::Duration};

use ottla_metadata::{
    BalanceCommand, BrokerFlag, Command, Outcome,
    balancer::{Link, Status, Usage},
};
use ottla_types::BrokerId;

use super::crashes::End;
use crate::{
    disks::empty_disks,
    net::Place,
    params::{MS, Micros},
    rng::Rng,
    state::clients::TOPIC,
    world::World,
};

const ROUND_INTERVAL: Micros = 250 * MS;

impl World {
    /// If a balancer round is due, passes the brokers' disk usage to the balancer and commits its
    /// decisions.
    pub(crate) fn run_balancer(&mut self) {
        let Some(since) = self.controllers.active else {
            return;
        };
        if self.now < since.max(self.controllers.balanced_at) + ROUND_INTERVAL {
            return;
        }
        self.controllers.balanced_at = self.now;
        for node in 0..self.nodes.len() {
            if let Some(usage) = self.usage(node) {
                self.controllers.balancer.report(usage);
            }
        }
        let links = self.working_links().collect();
        self.controllers.balancer.set_working_links(links);
        let live = self.controllers.live(self.instant());
        let controllers = &mut self.controllers;
        let round = controllers.balancer.round(
            controllers.state.image(),
            &live,
            Duration::from_micros(self.now - since),
            false,
        );
        let term = controllers.term;
        for command in round.commands {
            self.trace.reach(match command {
                BalanceCommand::Move(_) => "the balancer moved replicas",
                BalanceCommand::Remove(_) => "the balancer removed a broker",
                _ => "the balancer declared a broker lost",
            });
            // The metadata can change between the plan and its commit.
            let delay = self.rng.between(MS, 50 * MS);
            self.after(Place::Controllers, delay, move |world| {
                if world.controllers.term == term {
                    world.commit(Command::Balance(command));
                }
            });
        }
    }

    fn working_links(&self) -> impl Iterator<Item = Link> {
        let nodes = 0..self.nodes.len();
        let pairs = nodes
            .clone()
            .flat_map(move |from| nodes.clone().map(move |to| (from, to)));
        pairs
            .filter(|(from, to)| {
                self.net
                    .is_connected(Place::Broker(*from), Place::Broker(*to))
            })
            .map(|(from, to)| Link {
                from: self.nodes[from].id,
                to: self.nodes[to].id,
            })
    }

    fn usage(&self, node: usize) -> Option<Usage> {
        let at = &self.nodes[node];
        let reaches = |place| !at.paused && self.net.is_connected(Place::Broker(node), place);
        let broker = at.broker.as_ref().filter(|_| reaches(Place::Controllers))?;
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for replica in broker.replicas() {
            let size = replica.reader.map_or(0, |reader| reader.size_bytes());
            topics
                .entry(replica.id.topic_id)
                .or_default()
                .push((replica.id.partition, size, 0));
        }
        let dirs = broker.handle().log_dirs();
        let (closed, open): (Vec<_>, Vec<_>) = dirs.iter().partition(|dir| dir.full || dir.stalled);
        Some(Usage {
            broker_id: at.id,
            broker_epoch: broker.controller_client().broker_epoch()?,
            total_bytes: dirs.iter().filter_map(|dir| dir.total_bytes).sum(),
            usable_bytes: dirs.iter().filter_map(|dir| dir.usable_bytes).sum(),
            closed_bytes: closed.iter().filter_map(|dir| dir.usable_bytes).sum(),
            largest_free_bytes: open
                .iter()
                .filter_map(|dir| dir.usable_bytes)
                .max()
                .unwrap_or(0),
            has_failed_disk: dirs.iter().any(|dir| dir.failed),
            topics: topics.into_iter().collect(),
        })
    }

    /// Answers a broker's queries to the balancer for replica sizes, or fails them if the broker
    /// cannot reach the active controller.
    pub(crate) fn answer_size_queries(&mut self, node: usize) {
        let queries = self.nodes[node]
            .controller_client
            .commands
            .size_queries
            .iter();
        for query in queries.flat_map(mpsc::Receiver::try_iter) {
            if self.controllers.active.is_some()
                && self
                    .net
                    .is_connected(Place::Broker(node), Place::Controllers)
            {
                let sizes = self
                    .controllers
                    .balancer
                    .sizes(self.controllers.image(), query.broker_id);
                let _ = query.reply.send(Status {
                    sizes,
                    ..Status::default()
                });
            }
        }
    }

    /// Clears `flag` if any broker has it, and otherwise sets it on this node's broker.
    pub(crate) fn toggle_flag(&mut self, node: usize, flag: BrokerFlag) -> Option<()> {
        let flagged = self.broker_with(flag);
        let broker_id = flagged.unwrap_or(self.nodes[node].id);
        self.request(BalanceCommand::SetFlag {
            broker_id,
            flag,
            is_set: flagged.is_none(),
        })
    }

    /// Ends the maintenance of a broker, because moves may be waiting for it.
    pub(crate) fn end_maintenance(&mut self) {
        let flag = BrokerFlag::Maintenance;
        if let Some(broker_id) = self.broker_with(flag) {
            self.request(BalanceCommand::SetFlag {
                broker_id,
                flag,
                is_set: false,
            });
        }
    }

    pub(crate) fn change_factor(&mut self, rng: &mut Rng) -> Option<()> {
        let factor = self.params.replicas + rng.index(self.nodes.len() - self.params.replicas + 1);
        self.request(BalanceCommand::SetReplicationFactor {
            topic_id: self.controllers.image().topic(TOPIC)?.topic_id,
            factor: factor.try_into().ok()?,
            validate_only: false,
        })
    }

    fn request(&mut self, command: BalanceCommand) -> Option<()> {
        // While the clients' topic is deleted, the controller would allow decommissions that leave
        // too few brokers to recreate it.
        if !self.has_topic() && !self.faults.ended {
            return None;
        }
        let (_, outcome) = self.commit(Command::Balance(command));
        (outcome == Outcome::Done).then_some(())
    }

    fn broker_with(&self, flag: BrokerFlag) -> Option<BrokerId> {
        let mut brokers = self.controllers.image().brokers.values();
        Some(brokers.find(|broker| broker.has(flag))?.broker_id)
    }

    /// Gives empty disks to a broker that was refused because it has been decommissioned.
    pub(crate) fn replace_decommissioned(&mut self, node: usize) {
        self.trace.reach("a decommissioned broker was refused");
        self.end(node, End::Kill, 100 * MS);
        self.mark_degraded(node);
        self.nodes[node].disks = empty_disks(self.params.disks, &mut self.rng);
    }

    /// Describes a decommission or a change of the replication factor that has not finished.
    pub(crate) fn unfinished_move(&self) -> Option<String> {
        let leaving = self.broker_with(BrokerFlag::Decommissioning);
        let (id, record) = self.controllers.image().partitions().find(|(_, record)| {
            record.replicas().len() != record.final_replication_factor()
                || leaving.is_some_and(|broker| record.replicas().contains(&broker))
        })?;
        Some(format!("the balancer has not moved {id}: {record:?}"))
    }
}

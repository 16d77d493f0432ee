//! How a script lets time pass, and what it can look at.

use std::{collections::BTreeMap, pin::pin};

use futures::FutureExt as _;
use tokio::time::Instant;

use ottla_broker::{BrokerHandle, ReplicaRole, ReplicaStatus};
use ottla_metadata::{Image, PartitionRecord};
use ottla_types::{BrokerId, PartitionId};

use crate::{
    params::{MS, Micros, Origin, SECOND},
    world::World,
};

/// For how long a script waits before it fails.
pub(super) const WAIT_LIMIT: Micros = 20 * SECOND;

/// The cluster of a [`crate::Scenario`]. Brokers are named by their ids, which begin at 1.
///
/// Virtual time passes only inside the methods that wait. They panic if a guarantee is violated
/// meanwhile, or after 20 virtual seconds. Methods that need a running broker panic if it is down.
pub struct Cluster {
    pub(super) world: World,
    /// The producer that [`Cluster::produce`] uses for each partition.
    pub(super) producers: BTreeMap<PartitionId, ScriptProducer>,
}

#[derive(Clone, Copy)]
pub(super) struct ScriptProducer {
    pub(super) producer_id: i64,
    pub(super) next_sequence: i32,
}

/// Returns the index of a broker's node.
pub(super) fn node(broker: i32) -> usize {
    usize::try_from(broker - 1).expect("broker ids begin at 1")
}

impl Cluster {
    /// Returns the first partition of the topic `t`.
    pub fn partition(&self) -> PartitionId {
        self.world.partitions[0]
    }

    /// Returns the first partition of another topic.
    pub fn partition_of(&self, topic: &str) -> PartitionId {
        self.world.partition_id(topic, 0).expect("the topic exists")
    }

    /// Returns the virtual time.
    pub fn now(&self) -> Micros {
        self.world.now
    }

    /// Returns the metadata of the controllers.
    pub fn image(&self) -> &Image {
        self.world.controllers.image()
    }

    /// Returns what the controllers know of a partition.
    pub fn record(&self, id: PartitionId) -> PartitionRecord {
        self.image()
            .partition(id)
            .expect("the partition exists")
            .clone()
    }

    /// Returns the leader that the controllers have elected.
    pub fn leader(&self, id: PartitionId) -> Option<i32> {
        self.image().partition(id)?.leader().map(BrokerId::get)
    }

    /// Returns the ISR that the controllers have committed, in ascending order.
    pub fn isr(&self, id: PartitionId) -> Vec<i32> {
        let mut isr = Vec::from_iter(self.record(id).isr().iter().map(|broker| broker.get()));
        isr.sort_unstable();
        isr
    }

    /// Returns the handle of a broker. Pass its futures to [`Cluster::wait`].
    #[track_caller]
    pub fn broker(&self, broker: i32) -> BrokerHandle {
        self.running(broker).expect("the broker is running")
    }

    /// Returns the offsets and the role of a replica.
    #[track_caller]
    pub fn replica(&self, broker: i32, id: PartitionId) -> ReplicaStatus {
        self.broker(broker)
            .replica_status(id)
            .expect("the broker has the replica")
    }

    /// Returns how many batches of a partition have been committed.
    pub fn committed_batches(&self, id: PartitionId) -> usize {
        self.world.checks.committed.batches(id).len()
    }

    /// Returns the deadline that is `timeout` from now on the clock of a broker.
    pub fn deadline(&self, broker: i32, timeout: Micros) -> Instant {
        self.world.nodes[node(broker)].deadline(timeout)
    }

    /// Returns how often the run has reached a point of `coverage.txt`, or logged this message.
    pub fn count(&self, point: &str) -> u64 {
        self.world.trace.count(point)
    }

    /// Lets time pass.
    #[track_caller]
    pub fn run_for(&mut self, duration: Micros) {
        self.world.advance_to(self.now() + duration);
        self.assert_no_violation();
    }

    /// Waits until a condition holds. It is tested after each event.
    #[track_caller]
    pub fn wait_until(&mut self, what: &str, holds: impl Fn(&Cluster) -> bool) {
        self.trace(format_args!("waits for {what}"));
        let limit = self.now() + WAIT_LIMIT;
        while !holds(self) {
            assert!(self.now() < limit, "timed out waiting for {what}");
            let next = self.world.queue.next_time().unwrap_or(limit);
            self.run_for(next.saturating_sub(self.now()));
        }
    }

    /// Waits for the response to a request.
    #[track_caller]
    pub fn wait<T>(&mut self, request: impl Future<Output = T>) -> T {
        self.wait_at_most(WAIT_LIMIT, request)
            .expect("the request gets a response")
    }

    /// Returns the response to a request, or `None` if it is still pending after `limit`.
    #[track_caller]
    pub fn wait_at_most<T>(
        &mut self,
        limit: Micros,
        request: impl Future<Output = T>,
    ) -> Option<T> {
        let began = self.now();
        let mut request = pin!(request);
        loop {
            let response = request.as_mut().now_or_never();
            let waited = self.now() - began;
            if response.is_some() || waited >= limit {
                return response;
            }
            // The request may have given a broker work.
            (0..self.world.nodes.len()).for_each(|node| self.world.pump_soon(node));
            self.run_for((waited / 4).clamp(MS, 20 * MS));
        }
    }

    /// Waits until the elected leader has taken its role, and returns it.
    #[track_caller]
    pub fn wait_for_leader(&mut self, id: PartitionId) -> i32 {
        self.wait_until("a leader", |cluster| cluster.leading_replica(id).is_some());
        self.leader(id).expect("the partition has a leader")
    }

    /// Waits until the controllers and the leader know this ISR, given in ascending order.
    #[track_caller]
    pub fn wait_for_isr(&mut self, id: PartitionId, isr: &[i32]) {
        self.wait_until(&format!("the ISR {isr:?}"), |cluster| {
            cluster.isr(id) == isr
                && cluster
                    .leading_replica(id)
                    .is_some_and(|leader| leader.isr.len() == isr.len())
        });
    }

    /// Waits until all replicas are in the ISR, and know that all records are committed.
    #[track_caller]
    pub fn wait_in_sync(&mut self, id: PartitionId) {
        self.wait_until("all replicas to be in sync", |cluster| {
            let Some(leader) = cluster.leading_replica(id) else {
                return false;
            };
            let record = cluster.record(id);
            let is_in_sync = |broker: &BrokerId| {
                let replica = cluster
                    .running(broker.get())
                    .and_then(|broker| broker.replica_status(id));
                let has_all = replica.is_some_and(|replica| {
                    replica.leader_epoch == leader.leader_epoch
                        && replica.high_watermark == leader.log_end_offset
                });
                has_all && record.isr().contains(broker) && leader.isr.contains(broker)
            };
            record.replicas().iter().all(is_in_sync)
        });
    }

    pub(super) fn new(world: World) -> Cluster {
        Cluster {
            world,
            producers: BTreeMap::new(),
        }
    }

    pub(super) fn form(&mut self) {
        self.world.form(1);
        self.world.begin();
        if self.world.params.origin == Origin::Script {
            self.wait_until("the topic", |cluster| cluster.world.has_topic());
            // The replicas connect, and the coordinators load.
            self.run_for(200 * MS);
        }
    }

    pub(super) fn finish(&mut self) {
        self.trace(format_args!("ends"));
        if self.world.params.origin == Origin::Script {
            for node in &mut self.world.nodes {
                node.starting = false;
            }
        }
        self.world.converge();
        if self.world.params.origin == Origin::Seed {
            self.world.play_admins();
        }
        self.assert_no_violation();
    }

    #[track_caller]
    pub(super) fn assert_no_violation(&self) {
        if let Some(violation) = self.world.violations.first() {
            panic!(
                "violated {violation}\ndocs/reference/reliability.md explains {}",
                violation.id
            );
        }
    }

    /// Adds a step of the script to the trace.
    pub(super) fn trace(&mut self, step: std::fmt::Arguments<'_>) {
        self.world
            .trace
            .line(self.world.now, || format!("SCRIPT {step}"));
    }

    pub(super) fn running(&self, broker: i32) -> Option<BrokerHandle> {
        Some(self.world.nodes[node(broker)].broker.as_ref()?.handle())
    }

    fn leading_replica(&self, id: PartitionId) -> Option<ReplicaStatus> {
        let record = self.image().partition(id)?;
        let replica = self.running(record.leader()?.get())?.replica_status(id)?;
        (replica.role == ReplicaRole::Leader && replica.leader_epoch == record.leader_epoch())
            .then_some(replica)
    }
}

//! Simulated members of a KIP-848 consumer group, and the check that no partition has two owners
//! (guarantee `one-owner-per-partition`).

use std::sync::Arc;

use ottla_coordinator_runtime::groups::{
    Assigned, GroupError, GroupType, JOIN_EPOCH, LEAVE_EPOCH, MemberHeartbeat, MemberSettings,
    STATIC_LEAVE_EPOCH, Subscription, TopicHeartbeat, Units,
};

use crate::{
    cluster::tasks::{Delivery, Sim, until},
    net::Place,
    params::{GroupParams, MS, Micros},
    rng::Rng,
    state::{clients::TOPIC, groups::Consumer},
    world::World,
};

const GROUP: &str = "consumers";

/// Runs the successive processes of one consumer. The first consumer is a static member.
async fn run(sim: Sim, slot: usize, params: GroupParams, mut rng: Rng) {
    let mut process = 0;
    loop {
        sim.sleep(rng.between(10, params.session_ms / 3) * MS).await;
        let fails = rng.chance(8 * params.fault_chance);
        let revokes = rng.chance(600);
        let prepare = move |world: &mut World| {
            let consumer = &mut world.groups.consumers[slot];
            if revokes || world.faults.ended {
                consumer.owned = consumer.assigned.clone();
            }
            (consumer.clone(), world.now, fails && !world.faults.ended)
        };
        let (consumer, sent, fails) = sim.with(prepare).await;
        let mut request = heartbeat(slot, process, &consumer, &params);
        if !fails {
            let timeouts = params.timeouts();
            let lease = sent + timeouts.session_ms.min(timeouts.rebalance_ms) * MS;
            if let Some(response) = send(&sim, request).await {
                sim.with(move |world| world.on_assigned(slot, lease, response))
                    .await;
            }
        } else if rng.chance(300) {
            sim.sleep(rng.between(1, 3 * params.session_ms / 2) * MS)
                .await;
        } else {
            process += 1;
            sim.with(move |world| world.groups.consumers[slot] = Consumer::default())
                .await;
            if rng.chance(700) {
                request.member.epoch = if slot == 0 {
                    STATIC_LEAVE_EPOCH
                } else {
                    LEAVE_EPOCH
                };
                send(&sim, request).await;
            }
        }
    }
}

fn heartbeat(
    slot: usize,
    process: u32,
    consumer: &Consumer,
    params: &GroupParams,
) -> TopicHeartbeat {
    TopicHeartbeat {
        member: MemberHeartbeat {
            group_id: GROUP.to_owned(),
            group_type: GroupType::Consumer,
            member_id: format!("c{slot}-{process}"),
            epoch: consumer.epoch,
            instance_id: (slot == 0).then(|| "static".to_owned()),
            rebalance_timeout_ms: Some(params.rebalance_ms),
            owned: Some(consumer.owned.clone()),
            is_full: true,
            settings: MemberSettings {
                session_timeout_ms: params.session_ms,
                assignment_interval_ms: params.initial_delay_ms,
                size_max: usize::MAX,
            },
            ..MemberHeartbeat::default()
        },
        subscription: Subscription {
            topics: Some(Arc::new([TOPIC.to_owned()].into())),
            ..Subscription::default()
        },
    }
}

/// Asks a random broker for the coordinator, and sends a heartbeat there.
async fn send(sim: &Sim, request: TopicHeartbeat) -> Option<Result<Assigned, GroupError>> {
    let find = |world: &mut World| {
        let asked = world.rng.index(world.nodes.len());
        let found = world.nodes[asked]
            .groups
            .as_ref()?
            .find_coordinator(GROUP)?;
        world.nodes.iter().position(|node| node.id == found)
    };
    let node = sim.with(find).await?;
    let handler = async move |sim: Sim| {
        let call = move |world: &mut World| Some(world.nodes[node].groups.as_mut()?.call(request));
        let mut pending = sim.with(call).await?;
        Some(until(|| pending.take()).await)
    };
    sim.request(node, Delivery::WhileAwaited, handler).await?
}

impl World {
    pub(super) fn start_consumers(&mut self, params: &GroupParams) {
        self.groups.consumers = vec![Consumer::default(); params.consumers];
        for slot in 0..params.consumers {
            let params = params.clone();
            let rng = Rng::new(self.rng.draw());
            self.spawn(Place::Clients, move |sim| run(sim, slot, params, rng));
        }
    }

    fn on_assigned(&mut self, slot: usize, lease: Micros, response: Result<Assigned, GroupError>) {
        let now = self.now;
        self.trace
            .line(now, || format!("consumer {slot} gets {response:?}"));
        let consumer = &mut self.groups.consumers[slot];
        match response {
            Ok(Assigned { epoch, units }) => {
                let is_join = consumer.epoch == JOIN_EPOCH;
                consumer.epoch = epoch;
                consumer.assigned = units.unwrap_or_default();
                // The rebalance timeout may be running while a report or a revocation is due.
                if is_join || consumer.owned == consumer.assigned {
                    consumer.lease = lease;
                } else if !consumer.owned.is_subset(&consumer.assigned) {
                    self.trace.reach("a consumer had to revoke a partition");
                }
                consumer.owned.extend(&consumer.assigned);
            }
            Err(
                GroupError::UnknownMemberId
                | GroupError::FencedMemberEpoch
                | GroupError::FencedInstanceId
                | GroupError::GroupIdNotFound
                | GroupError::NotUpgradable,
            ) => {
                self.trace.reach("a consumer was fenced");
                if std::mem::take(consumer).lease > now {
                    self.violated(
                        "groups-stabilize",
                        format!("consumer {slot} was fenced within its session"),
                    );
                }
            }
            Err(_) => {}
        }
        let consumers = &self.groups.consumers;
        let live = consumers.iter().filter(|consumer| consumer.lease > now);
        let mut seen = Units::new();
        if !live
            .flat_map(|consumer| &consumer.owned)
            .all(|unit| seen.insert(*unit))
        {
            let message = format!("a partition has two owners: {consumers:?}");
            self.violated("one-owner-per-partition", message);
        }
    }

    /// Describes why the consumer group has not stabilized yet, or returns `None` if it has
    /// (guarantee `recovery-after-faults`).
    pub(super) fn unsettled_consumers(&self) -> Option<String> {
        let consumers = &self.groups.consumers;
        let epoch = consumers.first()?.epoch;
        let owned = consumers.iter().flat_map(|consumer| &consumer.owned);
        let is_settled = epoch != JOIN_EPOCH
            && consumers.iter().all(|consumer| consumer.epoch == epoch)
            && (0..self.params.partitions)
                .all(|index| owned.clone().any(|unit| unit.partition == index));
        (!is_settled).then(|| format!("the consumer group is not settled: {consumers:?}"))
    }
}

//! A share consumer, which checks each delivery against the locks and acceptances of all members.

use std::future::pending;

use ottla_broker::FetchedRecords;
use ottla_coordinator::{GroupType, MemberHeartbeat, MemberSettings, TopicHeartbeat};
use ottla_coordinator_runtime::share::{
    AckBatch, AckType, AcquireLimit, ConnectionId, FetchLimits, PartitionOutcome, SessionKey,
    SessionUpdate, ShareRequest,
};
use ottla_records::batches;
use ottla_types::{Offset, PartitionId};

use super::GROUP;
use crate::{
    cluster::{
        handlers::Handler,
        tasks::{Delivery, Sim},
    },
    params::{MS, Micros},
    rng::Rng,
    state::transactions::{DELIVERY_LIMIT, LOCK_MS},
    world::World,
};

/// One ShareFetch for one partition. It reopens the member's session, which keeps its locks.
#[derive(Clone)]
struct Fetch {
    member: u64,
    id: PartitionId,
    node: usize,
    acks: Vec<AckBatch>,
    limit: AcquireLimit,
}

pub(super) async fn run(sim: Sim, member: u64, mut rng: Rng) {
    while !join(&sim, member).await {
        sim.sleep(50 * MS).await;
    }
    let ids = sim.with(|world| world.transactions.output.clone()).await;
    let limit = AcquireLimit {
        records: rng.between(2, 30).cast_signed(),
        is_exact: rng.chance(500),
        range_records: i64::MAX,
    };
    let mut fetches: Vec<Fetch> = ids
        .iter()
        .map(|&id| Fetch {
            member,
            id,
            node: 0,
            acks: Vec::new(),
            limit,
        })
        .collect();
    for index in (0..fetches.len()).cycle() {
        sim.sleep(rng.between(1, 60) * MS).await;
        let mut fetch = fetches[index].clone();
        let choose_broker = move |world: &mut World| {
            // Each lost acknowledgement blocks the window of 100 records until its lock expires.
            // With lost acknowledgements at the end of a run, a long backlog would not be consumed
            // in time.
            let is_draining = world.transactions.queue.draining_since.is_some();
            // Stale metadata keeps a member on a deposed leader, or sends it back to one.
            if world.rng.chance(100) && !is_draining {
                fetch.node = world.rng.index(world.nodes.len());
            } else if world.faults.ended || world.rng.chance(300) {
                fetch.node = world.leader_of(fetch.id).unwrap_or(fetch.node);
            }
            (fetch, is_draining)
        };
        let (mut fetch, is_draining) = sim.with(choose_broker).await;
        let sent = fetch.clone();
        let offsets = sim
            .request(fetch.node, Delivery::MaybeLate(20), move |sim| {
                serve(sim, sent)
            })
            .await;
        fetch.acks.clear();
        for offset in offsets
            .flatten()
            .unwrap_or_default()
            .into_iter()
            .map(Offset::saturating)
        {
            let ack = match rng.below(40) {
                0 if !is_draining => continue,
                1 if !is_draining => AckType::Renew,
                2..4 => AckType::Reject,
                4..14 => AckType::Release,
                _ => AckType::Accept,
            };
            fetch.acks.push((offset..offset.next(), ack));
        }
        fetches[index] = fetch;
    }
}

/// Joins through a random broker, with a session that outlasts the run.
async fn join(sim: &Sim, member: u64) -> bool {
    let member = MemberHeartbeat {
        group_id: GROUP.to_owned(),
        group_type: GroupType::Share,
        member_id: member.to_string(),
        settings: MemberSettings {
            session_timeout_ms: 86_400_000,
            assignment_interval_ms: 0,
            size_max: 10,
        },
        ..MemberHeartbeat::default()
    };
    let call = TopicHeartbeat {
        member,
        subscription: Default::default(),
    };
    let node = sim.with(|world| world.rng.index(world.nodes.len())).await;
    let serve = async move |sim: Sim| Handler { sim, node }.call_groups(call).await.is_ok();
    sim.request(node, Delivery::WhileAwaited, serve).await == Some(true)
}

/// Serves a fetch on the broker, and returns the delivered offsets.
async fn serve(sim: Sim, fetch: Fetch) -> Option<Vec<i64>> {
    let id = fetch.id;
    let node = fetch.node;
    let acks = fetch.acks.clone();
    let arrive = move |world: &mut World| {
        let epoch = world.replica_epoch(node, id)?;
        for (offsets, ack) in acks {
            let queue = &mut world.transactions.queue;
            let record = (id, offsets.start.get());
            queue.locks.remove(&(record, epoch));
            queue.acknowledged.insert(record, world.now);
            queue
                .processed
                .extend((ack == AckType::Accept).then_some(record));
        }
        let at = &world.nodes[node];
        Some((
            at.shares.as_ref()?.handle.clone(),
            at.deadline(30 * MS),
            world.now,
            epoch,
        ))
    };
    let (shares, deadline, arrived, epoch) = sim.with(arrive).await?;
    let update = SessionUpdate {
        key: SessionKey {
            member_id: fetch.member.to_string(),
            group_id: GROUP.to_owned(),
        },
        tenant: ottla_ledger::Tenant::named("consumer"),
        connection: ConnectionId(fetch.member),
        epoch: 0,
        added: vec![id],
        forgotten: Vec::new(),
    };
    let mut request = ShareRequest {
        tenant: ottla_ledger::Tenant::named("sim"),
        session: shares.update_session(&update, true).ok()?,
        acks: (!fetch.acks.is_empty())
            .then(|| (id, fetch.acks.clone()))
            .into_iter()
            .collect(),
        fetch: Some(FetchLimits {
            acquire: fetch.limit,
            bytes: 4_000,
            deadline,
        }),
    };
    request.session.added.clear(); // Behave like a session that was already open.
    let outcome = shares
        .exchange(GROUP, request, pending())
        .await
        .1
        .remove(&id)?;
    sim.with(move |world| world.check_share_outcome(&fetch, arrived, epoch, outcome))
        .await
}

impl World {
    fn replica_epoch(&self, node: usize, id: PartitionId) -> Option<i32> {
        Some(
            self.nodes[node]
                .broker
                .as_ref()?
                .handle()
                .replica_status(id)?
                .leader_epoch
                .get(),
        )
    }

    fn check_share_outcome(
        &mut self,
        fetch: &Fetch,
        arrived: Micros,
        epoch: i32,
        outcome: PartitionOutcome,
    ) -> Option<Vec<i64>> {
        let id = fetch.id;
        for (offsets, ack) in &fetch.acks {
            if *ack == AckType::Accept && outcome.acknowledged == Some(Ok(())) {
                self.transactions
                    .queue
                    .accepted
                    .entry((id, offsets.start.get()))
                    .or_insert(self.now);
            }
        }
        let delivery = outcome.fetched?.ok()?;
        let headers = match &delivery.records {
            FetchedRecords::Empty => Vec::new(),
            FetchedRecords::Memory(bytes) => {
                batches(bytes).flatten().map(|(header, _)| header).collect()
            }
            FetchedRecords::File(slice) => slice.headers()?,
        };
        let is_same_epoch = self.replica_epoch(fetch.node, id) == Some(epoch);
        let mut offsets = Vec::new();
        for acquired in delivery.acquired {
            for offset in acquired.offsets.start.get()..acquired.offsets.end.get() {
                let batch = headers.iter().find(|header| {
                    (header.base_offset..header.next_offset().get()).contains(&offset)
                });
                let history = self.transactions.history(id, offset + 1);
                let is_visible = batch.is_some_and(|batch| {
                    batch.attributes.is_control()
                        || history.is_none_or(|history| {
                            history.is_committed.get(&batch.base_offset) == Some(&true)
                        })
                });
                let queue = &mut self.transactions.queue;
                let record = (id, offset);
                // A late acknowledgement can end a lock before its delivery is confirmed.
                let is_held = is_same_epoch && queue.acknowledged.get(&record) <= Some(&arrived);
                let expiry = arrived + LOCK_MS * MS * 9 / 10; // Allow for clock drift.
                let earlier = is_held
                    .then(|| queue.locks.insert((record, epoch), expiry))
                    .flatten();
                let checks = [
                    (
                        "share-group-delivery",
                        "is locked",
                        earlier.is_some_and(|until| self.now < until.min(expiry)),
                    ),
                    (
                        "share-group-delivery",
                        "was accepted",
                        queue.accepted.get(&record).is_some_and(|at| *at < arrived),
                    ),
                    (
                        "share-group-delivery",
                        "is over the delivery limit",
                        acquired.delivery_count > DELIVERY_LIMIT,
                    ),
                    (
                        "read-committed-isolation",
                        "is not a committed record",
                        !is_visible,
                    ),
                ];
                for (rule, problem, _) in checks.into_iter().filter(|check| check.2) {
                    self.violated(
                        rule,
                        format!(
                            "broker {} delivered offset {offset} of {id}, which {problem}",
                            fetch.node + 1
                        ),
                    );
                }
                offsets.push(offset);
            }
            if acquired.delivery_count > 1 {
                self.trace.reach("a share record was redelivered");
            }
        }
        Some(offsets)
    }
}

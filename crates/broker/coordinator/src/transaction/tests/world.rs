//! Drives a transaction coordinator by hand: the test decides when writes and markers complete.

use std::collections::{BTreeMap, VecDeque};

use ottla_types::{
    BrokerId, LeaderEpoch, MonotonicMs, PartitionId, PartitionIndex, ProducerId, TopicId,
    WallClockMs,
};

use crate::{CoordinatorError, Effect, Now, PersistToken, ReplyToken, StateBudget, transaction::*};

pub(super) const ID: &str = "tx";
pub(super) const TIMEOUT_MS: u16 = 10_000;
pub(super) type Response = Result<TxnReply, TxnError>;

pub(super) fn partition(index: i32) -> PartitionId {
    PartitionId {
        topic_id: TopicId::new(uuid::Uuid::from_u128(1)).unwrap(),
        partition: PartitionIndex(index),
    }
}

/// The leader epoch of each partition of the topic "t".
pub(super) struct Topic(pub(super) BTreeMap<i32, i32>);

impl Cluster for Topic {
    fn topic_name(&self, id: PartitionId) -> Option<&str> {
        self.0.contains_key(&id.partition.0).then_some("t")
    }

    fn route(&self, _: &str, index: PartitionIndex) -> Option<Route> {
        let leader_epoch = LeaderEpoch::new(*self.0.get(&index.0)?)?;
        Some(Route {
            partition: partition(index.0),
            leader: Some(BrokerId(1)),
            leader_epoch,
        })
    }
}

pub(super) struct World {
    pub(super) coordinator: TxnCoordinator,
    pub(super) topic: Topic,
    pub(super) now: Now,
    pub(super) writes: VecDeque<(PersistToken, Vec<TxnRecord>)>,
    pub(super) in_flight: VecDeque<Marker>,
    pub(super) written: Vec<Marker>,
    pub(super) responses: BTreeMap<ReplyToken, Response>,
    epoch: LeaderEpoch,
    last_token: u64,
    last_producer_id: i64,
}

impl World {
    pub(super) fn new() -> World {
        World::with_budget(StateBudget::default())
    }

    pub(super) fn with_budget(budget: StateBudget) -> World {
        World::with(budget, 1)
    }

    pub(super) fn with(budget: StateBudget, abort_interval_ms: u64) -> World {
        let rules = TxnRules {
            id_expiration_ms: 5_000,
            batch_bytes_max: 500,
            abort_interval_ms,
            ..TxnRules::default()
        };
        let mut world = World {
            coordinator: TxnCoordinator::new(rules, budget),
            topic: Topic((0..100).map(|index| (index, 0)).collect()),
            now: Now {
                monotonic: MonotonicMs(1),
                wall: WallClockMs(1),
                uncertainty_ms: 0,
            },
            writes: VecDeque::new(),
            in_flight: VecDeque::new(),
            written: Vec::new(),
            responses: BTreeMap::new(),
            epoch: LeaderEpoch::ZERO,
            last_token: 0,
            last_producer_id: 0,
        };
        world.fail_over();
        world
    }

    /// Runs an input and collects its effects. Producer ids are allocated immediately.
    pub(super) fn input(&mut self, input: impl FnOnce(&mut TxnCoordinator, Now, &dyn Cluster)) {
        input(&mut self.coordinator, self.now, &self.topic);
        self.collect();
    }

    fn collect(&mut self) {
        for effect in self.coordinator.take_effects() {
            if let Effect::Reply(token, reply) = effect {
                assert!(self.responses.insert(token, reply).is_none());
            } else if let Effect::Persist(token, records) = effect {
                self.writes.push_back((token, records));
            } else if let Effect::Send(TxnOutbound::Markers(_, markers)) = effect {
                self.in_flight.extend(markers);
            } else {
                self.last_producer_id += 1;
                self.complete(TxnCompletion::ProducerId(Some(ProducerId(
                    self.last_producer_id,
                ))));
            }
        }
    }

    fn complete(&mut self, completion: TxnCompletion) {
        self.input(|coordinator, now, topic| coordinator.on_completed(now, topic, completion));
    }

    pub(super) fn send(&mut self, request: TxnRequest) -> ReplyToken {
        self.last_token += 1;
        let token = ReplyToken(self.last_token);
        self.input(|coordinator, now, topic| coordinator.handle(now, topic, request, token));
        token
    }

    pub(super) fn call(&mut self, request: TxnRequest) -> Response {
        let token = self.send(request);
        self.settle();
        self.responses[&token].clone()
    }

    /// Completes the oldest write. A committed record is encoded and decoded, to test its format.
    pub(super) fn finish_write(&mut self, result: Result<(), CoordinatorError>) {
        let (token, records) = self.writes.pop_front().unwrap();
        for record in records.into_iter().filter(|_| result.is_ok()) {
            let (key, value) = record.encode().unwrap();
            assert_eq!(
                TxnRecord::decode(&key, value.as_deref()),
                Ok(Some(record.clone()))
            );
            self.coordinator.apply(record);
        }
        self.input(|coordinator, now, topic| coordinator.on_persisted(now, topic, token, result));
    }

    pub(super) fn finish_marker(&mut self, result: MarkerResult) {
        let marker = self.in_flight.pop_front().unwrap();
        self.written
            .extend((result == MarkerResult::Written).then_some(marker));
        self.complete(TxnCompletion::Markers(vec![(marker, result)]));
    }

    pub(super) fn settle(&mut self) {
        loop {
            match (self.writes.front(), self.in_flight.front()) {
                (Some(_), _) => self.finish_write(Ok(())),
                (_, Some(_)) => self.finish_marker(MarkerResult::Written),
                (None, None) => return,
            }
        }
    }

    pub(super) fn wait(&mut self, ms: u64) {
        self.now.monotonic.0 += ms;
        self.now.wall.0 += i64::try_from(ms).unwrap();
        self.input(TxnCoordinator::on_time);
    }

    /// Replaces the coordinator, losing its uncommitted writes and its markers in flight.
    pub(super) fn fail_over(&mut self) {
        self.writes.clear();
        self.in_flight.clear();
        self.coordinator.deactivate();
        self.epoch = self.epoch.next();
        self.coordinator.activate(self.now, &self.topic, self.epoch);
        self.collect();
    }

    pub(super) fn committed(&self) -> TxnMetadata {
        self.coordinator
            .committed(None)
            .next()
            .unwrap()
            .1
            .into_owned()
    }

    /// Returns the producer epoch and the outcome of each written marker.
    pub(super) fn outcomes(&self) -> Vec<(i16, bool)> {
        self.written
            .iter()
            .map(|marker| (marker.producer.epoch.get(), marker.commit))
            .collect()
    }
}

//! The balancer on the controller state, with brokers that catch up when a test says so.

use std::time::Duration;

use ottla_types::{BrokerCondition, BrokerId, Level, PartitionId};
use uuid::Uuid;

use super::world::{World, ids, new_topic, part, topic_id};
use crate::balancer::{Balancer, Link, MoveState, Scope, Status, Usage};
use crate::{
    AlterConfigOp, BalanceCommand, BrokerFlag, Command, CommandError, ConfigResource, CreateTopic,
    DeleteTopic, ElectionKind, Outcome, PartitionRecord, PlannedMove, Registration, TopicRef,
};
use BrokerFlag::{Cordoned, Decommissioning, Lost, Maintenance};

mod disk_faults;
mod early_topics;
mod mistakes;
mod paths;
mod properties;
mod reports;
mod tenants;

const MINUTE: Duration = Duration::from_secs(60);

struct Site {
    world: World,
    balancer: Balancer,
    now: Duration,
    /// The size of each partition of `t1` that brokers 1 to 3 report. The others report none.
    bytes: u64,
    /// Whether a call from the first broker to the second succeeds.
    reaches: fn(i32, i32) -> bool,
}

impl Site {
    /// Starts brokers, and creates topic `t1` with three replicas.
    fn new(brokers: i32, partitions: i32) -> Site {
        let mut world = World::with_brokers(brokers);
        finalize(&mut world);
        let topic = CreateTopic {
            partitions: Some(partitions),
            replication_factor: Some(3),
            ..new_topic(1)
        };
        assert_eq!(world.create(vec![topic]), [Ok(())]);
        Site::of(world)
    }

    fn of(world: World) -> Site {
        let (balancer, now, bytes) = Default::default();
        Site {
            world,
            balancer,
            now,
            bytes,
            reaches: |_, _| true,
        }
    }

    fn flag(&mut self, id: i32, flag: BrokerFlag, is_set: bool) -> Outcome {
        self.world.apply(Command::Balance(BalanceCommand::SetFlag {
            broker_id: BrokerId(id),
            flag,
            is_set,
        }))
    }

    fn has(&self, id: i32, flag: BrokerFlag) -> bool {
        self.world.state.image().brokers[&BrokerId(id)].has(flag)
    }

    fn set_factor(&mut self, factor: u16) -> Outcome {
        self.world
            .apply(Command::Balance(BalanceCommand::SetReplicationFactor {
                topic_id: topic_id(1),
                factor,
                validate_only: false,
            }))
    }

    fn configure(&mut self, key: &str, value: &str) {
        let key = format!("ottla.balancer.{key}");
        let op = AlterConfigOp::Set(value.to_owned());
        self.world
            .alter(ConfigResource::ClusterDefault, &[(&key, op)])
            .unwrap();
    }

    fn records(&self) -> Vec<(PartitionId, PartitionRecord)> {
        let partitions = self.world.state.image().partitions();
        partitions
            .map(|(id, record)| (id, record.clone()))
            .collect()
    }

    fn held(&self, id: i32) -> usize {
        self.world.state.image().partitions_of(BrokerId(id)).count()
    }

    fn moving(&self) -> usize {
        self.world.state.image().reassigning_partitions()
    }

    /// Runs a round, and returns its status and whether it proposed anything.
    fn round(&mut self) -> (Status, bool) {
        let image = self.world.state.image();
        for broker in image.live_brokers() {
            let held = image.partitions_of(broker.broker_id);
            let held = held.filter(|_| self.bytes > 0 && broker.broker_id.get() <= 3);
            let held = held.map(|(id, _)| (id.partition, self.bytes, 0));
            self.balancer.report(Usage {
                broker_id: broker.broker_id,
                broker_epoch: broker.epoch,
                total_bytes: 0,
                usable_bytes: 0,
                closed_bytes: 0,
                largest_free_bytes: 0,
                has_failed_disk: false,
                topics: vec![(topic_id(1), held.collect())],
            });
        }
        let ids = || image.brokers.keys().copied();
        let links = ids().flat_map(|from| ids().map(move |to| Link { from, to }));
        let links = links.filter(|link| (self.reaches)(link.from.get(), link.to.get()));
        self.balancer.set_working_links(links.collect());
        let round = self.balancer.round(image, &self.world.live, self.now, true);
        let has_proposed = !round.commands.is_empty();
        for command in round.commands {
            let before = self.records();
            let state = self.world.state.to_records();
            assert_eq!(self.world.apply(Command::Balance(command)), Outcome::Done);
            assert_ne!(
                self.world.state.to_records(),
                state,
                "a proposal without effect"
            );
            self.assert_no_copy_lost(&before);
        }
        (round.survey.status(Scope::Cluster), has_proposed)
    }

    fn assert_no_copy_lost(&self, before: &[(PartitionId, PartitionRecord)]) {
        for (id, old) in before {
            let new = self.world.record(*id);
            let least = old.isr().len().min(new.replicas().len());
            assert!(
                new.isr().len() >= least,
                "safe-reassignment: {old:?} to {new:?}"
            );
        }
    }

    fn catch_up(&mut self) {
        for (id, record) in self.records() {
            let live = record
                .replicas()
                .iter()
                .filter(|replica| self.can_sync(&record, **replica));
            let live = Vec::from_iter(live.map(|replica| replica.get()));
            if record.leader().is_some() && live.len() > record.isr().len() {
                self.world.set_isr(id, &live).unwrap();
                self.assert_no_copy_lost(&[(id, record)]);
            }
        }
    }

    fn can_sync(&self, record: &PartitionRecord, id: BrokerId) -> bool {
        let is_full = || self.world.state.image().brokers[&id].no_space;
        let follows = |leader: BrokerId| (self.reaches)(id.get(), leader.get());
        let is_demoted = || self.world.state.image().brokers[&id].demotion().is_some();
        let can_join = || {
            !(is_full() || is_demoted() || record.disk_fault(id).is_some())
                && record.leader().is_some_and(follows)
        };
        self.world.live.contains(&id) && (record.isr().contains(&id) || can_join())
    }

    /// Lets time pass, and then runs rounds until one has nothing to do.
    fn settle(&mut self, wait: Duration) -> Status {
        self.round();
        self.now += wait;
        for _ in 0..100 {
            self.catch_up();
            self.world.elect(ElectionKind::Preferred, None);
            if let (status, false) = self.round() {
                return status;
            }
        }
        panic!("the balancer does not come to rest");
    }
}

pub(super) fn finalize(world: &mut World) {
    let outcome = world.apply(Command::UpdateFeatures {
        levels: [(Level::FEATURE.to_owned(), 2)].into(),
        validate_only: false,
    });
    assert_eq!(outcome, Outcome::Done);
}

fn refusal(outcome: Outcome) -> String {
    match outcome {
        Outcome::Refused(error) => error.to_string(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_new_broker_gets_replicas_after_the_delay_and_manual_assignments_stay() {
    let mut site = Site::new(3, 24);
    let explicit = site.world.create_on(2, &[1, 2, 3]);
    assert_eq!(site.settle(10 * MINUTE).totals.planned, 0);
    site.world.start(4);
    let status = site.settle(4 * MINUTE);
    assert!(status.waiting.is_some() && status.totals.planned > 0 && site.held(4) == 0);
    let status = site.settle(MINUTE);
    let loads = status
        .brokers
        .iter()
        .map(|broker| (broker.replicas, broker.leaders));
    assert_eq!(Vec::from_iter(loads), [(19, 7), (19, 6), (19, 6), (18, 6)]);
    assert_eq!(site.world.record(explicit).replicas(), ids(&[1, 2, 3]));
    assert_eq!(status.totals.unmanaged, 1);
}

#[test]
fn a_dead_broker_is_replaced_after_the_repair_delay_unless_paused_or_in_maintenance() {
    let mut site = Site::new(4, 8);
    site.world.create_on(2, &[4, 1]);
    site.world.fence(4);
    site.settle(14 * MINUTE);
    site.configure("enable", "false");
    site.settle(60 * MINUTE);
    site.configure("enable", "true");
    site.flag(4, Maintenance, true);
    site.settle(60 * MINUTE);
    assert_eq!(site.held(4), 7);
    site.flag(4, Maintenance, false);
    site.settle(15 * MINUTE);
    assert!(site.has(4, Lost) && site.held(4) == 0);
    assert_eq!(site.world.state.image().under_replicated_partitions(), 0);
    site.world.start(4);
    site.settle(5 * MINUTE);
    assert!(!site.has(4, Lost) && site.held(4) > 0);
}

#[test]
fn a_moved_partition_keeps_its_size_until_its_new_replicas_report() {
    let mut site = Site::new(3, 2);
    site.bytes = 1 << 30;
    (4..=6).for_each(|id| site.world.start(id));
    site.world.reassign(part(1, 0), Some(&[4, 5, 6])).unwrap();
    let brokers = site.settle(5 * MINUTE).brokers;
    assert!(
        brokers.iter().all(|broker| broker.bytes == 1 << 30),
        "{brokers:?}"
    );
}

#[test]
fn a_failed_disk_counts_as_a_dead_broker() {
    let mut site = Site::new(4, 8);
    site.world.fail_directory(4);
    site.world.live.remove(&BrokerId(4));
    site.settle(15 * MINUTE);
    assert_eq!(site.held(4), 0);
}

#[test]
fn a_drain_that_cannot_finish_names_the_partitions() {
    let mut site = Site::new(3, 2);
    let reason = refusal(site.flag(3, Decommissioning, true));
    assert!(
        reason.contains("2 brokers would remain, but t1-0 needs 3, t1-1 needs 3"),
        "{reason}"
    );

    site.world.start(4);
    let sole = site.world.create_on(2, &[3]);
    site.flag(4, Cordoned, true);
    site.world.fence(3);
    site.flag(3, Decommissioning, true);
    let blocked = site.settle(Duration::ZERO).partitions;
    assert!(blocked.len() == 3 && blocked.iter().all(|row| row.state == MoveState::Blocked));
    for row in blocked {
        let expected = if row.id == sole {
            "no leader"
        } else {
            "no broker can"
        };
        assert!(row.reason.contains(expected), "{row:?}");
    }
}

#[test]
fn a_drain_survives_a_failover_a_dead_target_a_dead_source_and_a_deletion() {
    let mut site = Site::new(6, 12);
    site.world.create_on(2, &[1, 2]);
    site.flag(1, Decommissioning, true);
    site.round();
    let target = site
        .records()
        .iter()
        .find_map(|partition| partition.1.adding_replicas().first().copied());
    site.balancer = Balancer::default();
    site.world.fence(target.unwrap().get());
    site.world.fence(1);
    let topics = vec![DeleteTopic {
        topic: TopicRef::Id(topic_id(2)),
        delay: None,
    }];
    site.world.apply(Command::DeleteTopics { topics });
    site.settle(MINUTE);
    assert_eq!((site.held(1), site.moving()), (0, 0));
}

#[test]
fn cancelling_a_decommission_cancels_its_moves() {
    let mut site = Site::new(4, 8);
    site.flag(4, Decommissioning, true);
    site.round();
    assert_eq!(site.moving(), 6);
    site.flag(4, Decommissioning, false);
    assert_eq!((site.moving(), site.held(4)), (0, 6));
    assert!(
        site.records()
            .iter()
            .all(|(_, record)| record.managed() && !record.balancing())
    );
}

#[test]
fn a_decommissioned_broker_returns_only_with_a_new_directory() {
    let mut site = Site::new(4, 4);
    site.flag(4, Decommissioning, true);
    site.world.start(4);
    assert!(site.world.reassign(part(1, 0), Some(&[4])).is_err());
    assert_eq!(
        site.settle(MINUTE).brokers[3].conditions,
        [BrokerCondition::Decommissioning, BrokerCondition::Drained]
    );
    site.world.fence(4);
    assert_eq!(site.settle(MINUTE).brokers.len(), 3);
    assert_eq!(site.flag(4, Decommissioning, true), Outcome::Done);

    let mut rebuilt = crate::Image::default();
    rebuilt.fold(
        site.world.state.image().index,
        &site.world.state.to_records(),
    );
    assert_eq!(&rebuilt, site.world.state.image());
    let old = site.world.registration(4);
    let reason = refusal(site.world.apply(Command::RegisterBroker(old.clone())));
    assert!(reason.contains("broker 4 was decommissioned"), "{reason}");
    site.world.register(Registration {
        directory_ids: vec![Uuid::max()],
        ..old
    });
    assert!(!site.has(4, Decommissioning));
}

#[test]
fn unregistering_a_stopped_broker_with_replicas_decommissions_it() {
    let mut site = Site::new(4, 4);
    site.world.fence(4);
    let broker_id = BrokerId(4);
    let unregister = Command::UnregisterBroker { broker_id };
    assert_eq!(site.world.apply(unregister.clone()), Outcome::Done);
    assert_eq!(site.held(4), 3);
    site.settle(MINUTE);
    let unknown = Outcome::Refused(CommandError::BrokerNotRegistered(broker_id));
    assert_eq!(site.world.apply(unregister), unknown);
}

#[test]
fn the_replication_factor_changes_within_the_limit_even_when_paused() {
    let mut site = Site::new(4, 12);
    site.configure("moves.max", "2");
    site.configure("enable", "false");
    assert!(refusal(site.set_factor(5)).contains("number of brokers: 4"));
    for (factor, moving) in [(4, 8), (1, 0)] {
        site.set_factor(factor);
        site.round();
        site.round();
        assert_eq!(site.moving(), moving);
        site.settle(Duration::ZERO);
        let is_done = |record: &PartitionRecord| {
            record.isr().len() == usize::from(factor) && record.wanted_replicas().is_none()
        };
        assert!(site.records().iter().all(|(_, record)| is_done(record)));
    }
}

#[test]
fn maintenance_moves_leaders_away_allows_elections_and_survives_a_disk_replacement() {
    let mut site = Site::new(3, 1);
    let id = site.world.create_on(2, &[1, 2]);
    site.flag(1, Maintenance, true);
    site.world.start(1);
    site.settle(MINUTE);
    assert_eq!(site.world.record(id).leader(), Some(BrokerId(2)));
    site.world.report_space(2, true);
    assert_eq!(site.world.record(id).leader(), Some(BrokerId(1)));
    site.world.report_space(2, false);
    site.world.fence(2);
    assert_eq!(site.world.record(id).leader(), Some(BrokerId(1)));
    site.world.fence(1);
    let replaced = Registration {
        directory_ids: vec![Uuid::max()],
        ..site.world.registration(1)
    };
    site.world.register(replaced);
    assert!(site.has(1, Maintenance));
}

#[test]
fn an_outdated_or_unsafe_move_is_skipped() {
    let mut site = Site::new(4, 1);
    let id = site.world.create_on(2, &[1, 2, 3]);
    let stale = site.world.record(id).partition_epoch();
    let current = site.world.set_isr(id, &[1, 2]).unwrap().partition_epoch();
    for (partition_epoch, target, starts) in [
        (stale, &[1, 2, 4][..], false),
        (current, &[1, 3], false),
        (current, &[1, 2, 9], false),
        (current, &[1, 2, 4], true),
    ] {
        let replicas = Some(ids(target));
        site.world
            .apply(Command::Balance(BalanceCommand::Move(vec![PlannedMove {
                id,
                partition_epoch,
                replicas,
            }])));
        assert_eq!(
            site.world.record(id).partition_epoch() > current,
            starts,
            "{target:?}"
        );
    }
}

#[test]
fn a_partition_makes_at_most_four_optional_moves_a_day() {
    let mut site = Site::new(3, 2);
    let mut changes = 0;
    for _ in 0..12 {
        for id in [part(1, 0), part(1, 1)] {
            site.world.reassign(id, Some(&[1, 2, 3])).unwrap();
        }
        site.world
            .apply(Command::Balance(BalanceCommand::Adopt(vec![topic_id(1)])));
        site.settle(10 * MINUTE);
        changes += site
            .records()
            .iter()
            .filter(|partition| partition.1.replicas()[0] != BrokerId(1))
            .count();
    }
    assert_eq!(changes, 2 * 4);
    let leaders = site.settle(24 * 60 * MINUTE).brokers.into_iter();
    assert_eq!(leaders.map(|broker| broker.leaders).max(), Some(1));
}

#[test]
fn topics_created_at_level_1_are_not_balanced_until_adopted() {
    let mut site = Site::new(3, 1);
    site.world = World::with_brokers(1);
    let topic = CreateTopic {
        partitions: Some(4),
        ..new_topic(1)
    };
    site.world.create(vec![topic]);
    site.world.start(2);
    finalize(&mut site.world);
    assert_eq!(site.settle(60 * MINUTE).totals.unmanaged, 4);
    assert_eq!(site.held(2), 0);
    site.world
        .apply(Command::Balance(BalanceCommand::Adopt(vec![topic_id(1)])));
    site.settle(Duration::ZERO);
    assert_eq!(site.held(2), 2);
}

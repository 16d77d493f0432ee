//! Two brokers serve one share partition under random failovers and offset resets, with lost,
//! delayed and repeated syncs and with failed writes. A replaced leader keeps serving (guarantee
//! `share-group-delivery`).

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use ottla_types::LeaderEpoch;

use super::*;
use crate::{
    OffsetsRecord,
    scenarios::world::TestTopics,
    share::store::{Committed, ShareWrites},
};

const LOG_END: i64 = 60;

/// The log has batches of four records. Every third batch is aborted or was removed by compaction.
fn is_deliverable(offset: i64) -> bool {
    offset / 4 % 3 != 1
}

fn read(offsets: &Range<Offset>) -> Vec<LogBatch> {
    let stored = (offsets.start.get() / 4..LOG_END / 4).filter(|batch| batch % 6 != 1);
    let batches = stored.map(|batch| LogBatch {
        offsets: span(batch * 4, batch * 4 + 4),
        is_deliverable: is_deliverable(batch * 4),
    });
    batches.take(3).collect()
}

/// A response that waits for a sync with the coordinator.
enum Waiting {
    /// A delivered record. The flag says whether its acceptance had already succeeded.
    Delivery(bool),
    /// An acknowledgement: the accepted offset, and the number of offset resets before it.
    Acceptance(i64, usize),
}

#[derive(Default)]
struct Broker {
    leader: ShareLeader,
    epoch: LeaderEpoch,
    /// The sync with the coordinator: `Err` holds the request in flight, and `Ok` its result.
    sync: Option<Result<Option<SyncResult>, SyncItem>>,
    waiting: Vec<(SyncTicket, Waiting)>,
    locks: BTreeMap<i64, (SessionId, MonotonicMs)>,
}

#[derive(Default)]
struct Coordinator {
    writes: ShareWrites,
    committed: Committed,
}

impl Coordinator {
    /// Performs a write. A `fault` of 0 loses the write, and 1 commits it after it has timed out.
    fn write<T>(
        &mut self,
        fault: u8,
        build: impl FnOnce(&mut store::ShareWrite<'_>) -> T,
    ) -> Option<T> {
        let mut write = self.writes.begin("g", &self.committed);
        let result = build(&mut write);
        let (number, records) = write.finish();
        for record in records.into_iter().filter(|_| fault != 0) {
            let (key, value) = OffsetsRecord::Share(record).encode().unwrap();
            let Ok(Some(OffsetsRecord::Share(record))) =
                OffsetsRecord::decode(&key, value.as_deref())
            else {
                panic!("the record does not decode");
            };
            self.committed = record
                .value
                .map(|state| (record.partition, state))
                .into_iter()
                .collect();
        }
        (fault > 1)
            .then(|| self.writes.on_committed("g", number))
            .map(|()| result)
    }
}

#[derive(Default)]
struct World {
    now: MonotonicMs,
    brokers: [Broker; 2],
    coordinator: Coordinator,
    last_epoch: LeaderEpoch,
    sent: Vec<SyncItem>,
    resets: usize,
    accepted: BTreeSet<i64>,
    /// The offsets that a consumer tried to accept or that were copied as dead letters.
    handled: BTreeSet<i64>,
}

impl World {
    fn step(&mut self, action: u8, at: usize, choice: u8) {
        match action {
            0..20 => self.fetch(at, choice),
            20..45 => self.acknowledge(at, choice),
            45..85 => self.sync(at, choice % 8),
            85..90 => self.tick(at, 5 * u64::from(choice)),
            90..95 => {
                if let Some(item) = self.sent.iter().rev().nth(usize::from(choice % 8)) {
                    self.coordinator.write(2, |write| {
                        write.sync(id(0), item.clone(), true, &TestTopics::default())
                    });
                }
            }
            95..97 => {
                self.last_epoch = self.last_epoch.next();
                self.brokers[at].epoch = self.last_epoch;
            }
            97..99 => {
                self.last_epoch = self.last_epoch.next();
                self.coordinator.writes = ShareWrites::new(self.last_epoch, self.now);
            }
            _ => {
                self.coordinator.write(2, |write| match choice % 2 {
                    0 => write.reset(
                        id(0),
                        Offset::ZERO,
                        Default::default(),
                        &TestTopics::default(),
                    ),
                    _ => drop(write.delete(|_| true)),
                });
                self.resets += 1;
                (self.accepted, self.handled) = Default::default();
            }
        }
    }

    fn fetch(&mut self, at: usize, choice: u8) {
        let broker = &mut self.brokers[at];
        let now = self.now;
        let session = SessionId(u64::from(choice % 3));
        if !broker.leader.touch(now, id(0), broker.epoch) {
            broker
                .leader
                .open(now, id(0), broker.epoch, Offset::ZERO, RULES);
            broker.locks.clear();
        }
        let limit = AcquireLimit {
            records: 1 + i64::from(choice % 7),
            is_exact: choice < 128,
            range_records: i64::MAX,
        };
        let acquired = broker.leader.with(id(0), |partition| {
            let offsets = partition.plan_read(span(0, LOG_END), limit.records)?;
            Some(partition.acquire(now, session, offsets.start, &read(&offsets), limit))
        });
        let mut records = 0;
        for Acquired {
            offsets,
            delivery_count,
        } in acquired.flatten().unwrap_or_default()
        {
            for offset in offsets.start.get()..offsets.end.get() {
                records += 1;
                assert!(is_deliverable(offset) && delivery_count <= RULES.delivery_limit);
                let held = broker
                    .locks
                    .insert(offset, (session, now.plus_ms(RULES.lock_duration_ms)));
                assert!(
                    held.is_none_or(|(_, until)| until <= now),
                    "offset {offset} has two locks"
                );
                let ticket = broker.leader.request_sync(id(0));
                broker
                    .waiting
                    .push((ticket, Waiting::Delivery(self.accepted.contains(&offset))));
            }
        }
        assert!(!limit.is_exact || records <= limit.records);
    }

    fn acknowledge(&mut self, at: usize, choice: u8) {
        let broker = &mut self.brokers[at];
        let Some((&offset, &(session, _))) =
            broker.locks.iter().cycle().nth(usize::from(choice / 16))
        else {
            return;
        };
        let ack = match choice % 8 {
            0..4 => AckType::Accept,
            4..6 => AckType::Release,
            6 => AckType::Reject,
            _ => AckType::Renew,
        };
        broker.locks.remove(&offset);
        match (
            broker
                .leader
                .acknowledge(self.now, id(0), session, &[(span(offset, offset + 1), ack)]),
            ack,
        ) {
            (Ok(ticket), AckType::Accept) => {
                self.handled.insert(offset);
                broker
                    .waiting
                    .push((ticket, Waiting::Acceptance(offset, self.resets)));
            }
            (Ok(_), AckType::Renew) => broker
                .locks
                .extend([(offset, (session, self.now.plus_ms(RULES.lock_duration_ms)))]),
            _ => {}
        }
    }

    /// Advances a broker's sync by one step: sends the request, delivers it to the coordinator, or
    /// returns the result.
    fn sync(&mut self, at: usize, fault: u8) {
        let broker = &mut self.brokers[at];
        match broker.sync.take() {
            None => broker.sync = broker.leader.start_sync().pop().map(|(_, item)| Err(item)),
            Some(Err(item)) => {
                self.sent.push(item.clone());
                broker.sync = Some(Ok(self.coordinator.write(fault, |write| {
                    write.sync(id(0), item, true, &TestTopics::default())
                })));
            }
            Some(Ok(result)) => broker.leader.finish_sync(self.now, id(0), result),
        }
        broker.waiting.retain(|(ticket, waiting)| {
            let result = broker.leader.poll(*ticket);
            match (result, waiting) {
                (Some(Ok(())), Waiting::Delivery(was_accepted)) => {
                    assert!(!was_accepted, "an accepted record was delivered again")
                }
                (Some(Ok(())), Waiting::Acceptance(offset, resets)) if *resets == self.resets => {
                    self.accepted.extend([offset])
                }
                _ => {}
            }
            result.is_none()
        });
    }

    fn tick(&mut self, at: usize, ms: u64) {
        let broker = &mut self.brokers[at];
        self.now = self.now.plus_ms(ms);
        broker.leader.on_time(self.now, |_| Some(broker.epoch));
        broker.leader.with(id(0), |partition| {
            for DeadLetters { offsets, .. } in partition.dead_letters().collect::<Vec<_>>() {
                self.handled.extend(offsets.start.get()..offsets.end.get());
                partition.archive_dead_letters(offsets);
            }
        });
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(128) })]

    #[test]
    fn no_record_is_lost_locked_twice_or_delivered_after_its_acceptance(
        steps in prop::collection::vec(any::<u32>(), 400),
    ) {
        let mut world = World::default();
        world.step(95, 0, 0);
        for [action, at, choice, _] in steps.into_iter().map(u32::to_le_bytes) {
            world.step(action % 100, usize::from(at % 2), choice);
        }
        let at = usize::from(world.brokers[1].epoch > world.brokers[0].epoch);
        for _ in 0..150 {
            world.fetch(at, 0);
            world.acknowledge(at, 0);
            world.sync(at, 2);
            world.tick(at, 500);
        }
        prop_assert_eq!(world.coordinator.committed[&id(0)].start_offset.get(), LOG_END);
        let expected: BTreeSet<i64> = (0..LOG_END).filter(|at| is_deliverable(*at)).collect();
        prop_assert_eq!(world.handled, expected, "every deliverable record must be handled");
    }
}

#[test]
fn loading_a_share_partition_completes_a_deletion_whose_write_failed() {
    let mut coordinator = Coordinator::default();
    let topics = TestTopics::default();
    coordinator.write(2, |write| {
        write.reset(id(0), Offset::ZERO, Default::default(), &topics)
    });
    coordinator.write(0, |write| write.delete(|_| true));
    assert_eq!(coordinator.committed.len(), 1);
    let load = SyncItem::Load(LeaderEpoch::default(), Offset::ZERO);
    coordinator.write(2, |write| write.sync(id(0), load, false, &topics));
    assert!(coordinator.committed.is_empty());
}

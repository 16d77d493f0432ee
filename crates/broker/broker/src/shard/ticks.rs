//! Timer ticks, which visit only the partitions that may have time-based work
//! (docs/internals/storage.md#idle-partitions).
//!
//! # Invariants
//! * Any input wakes a partition, and it gets a full tick before it sleeps again.
//! * A partition sleeps only if a tick would have nothing to do. Three things create work without
//!   an input, and so wake it too: corruption found by a reader, a change of its share of a
//!   broker-wide limit, and the expiration of its producers.

use std::collections::BTreeSet;

use ottla_partition::{Activity, Now, Partition};
use ottla_types::{MonotonicMs, PartitionId};

use super::Shard;
use crate::log_limits::LogLimits;

/// Every this many ticks there is a *full* tick, which also visits idle partitions.
const IDLE_TICKS: u64 = 5;

#[derive(Default)]
pub(super) struct Ticks {
    /// Number of timer ticks so far.
    count: u64,
    awake: BTreeSet<PartitionId>,
    /// When each sleeping partition must next expire idle producers. An outdated entry only causes
    /// an unnecessary tick.
    alarms: BTreeSet<(MonotonicMs, PartitionId)>,
    /// The number of times that readers had found damage, as of the last full tick.
    damage_reports: u64,
    /// Whether any log was over its share of the producer or segment limit at the last full tick.
    was_limited: bool,
}

impl Ticks {
    pub(super) fn wake(&mut self, id: PartitionId, partition: &mut Partition) {
        if partition.activity == Activity::Asleep {
            partition.activity = Activity::Busy;
            self.awake.insert(id);
        }
    }
}

impl Shard {
    pub(super) fn tick_partitions(&mut self, now: Now) {
        self.ticks.count += 1;
        let image = std::sync::Arc::clone(&self.image);
        let full = self.ticks.count.is_multiple_of(IDLE_TICKS).then(|| {
            let limits = LogLimits::new(&self.registry, &image, &self.env.config);
            self.wake_due(now, &limits);
            (self.env.controller_client.time(), limits)
        });
        let Ticks { awake, alarms, .. } = &mut self.ticks;
        awake.retain(|id| {
            let Some(partition) = self.slots.hosted_mut(*id) else {
                return false;
            };
            self.env.mailbox.count_visit();
            if let Some((time, limits)) = &full {
                let before = partition.handle().counts();
                partition.apply_limit(&self.env, now, *time, limits.of(*id));
                let after = partition.handle().counts();
                self.registry.log_totals.replace(before, after);
            } else if partition.activity == Activity::Idle {
                return true;
            }
            partition.on_tick(&self.env, now);
            if let Some(deadline) = partition.finish_round(&self.env, now) {
                self.next_tick = self.next_tick.min(deadline);
            }
            self.journal_requests.collect(*id, partition);
            if full.is_some() && partition.may_sleep() {
                partition.activity = Activity::Asleep;
                alarms.extend(partition.next_producer_check(&self.env).map(|at| (at, *id)));
            }
            partition.activity != Activity::Asleep
        });
    }

    fn wake_due(&mut self, now: Now, limits: &LogLimits<'_>) {
        let ticks = &mut self.ticks;
        let reports = self.disks.iter().map(|disk| disk.log_dir.damage_reports());
        let reports = reports.sum();
        let has_damage = std::mem::replace(&mut ticks.damage_reports, reports) != reports;
        let was_limited = std::mem::replace(&mut ticks.was_limited, !limits.is_empty());
        if has_damage || was_limited || !limits.is_empty() {
            for (id, partition) in self.slots.all_hosted_mut() {
                if has_damage || partition.log().is_changed_by(limits.of(id)) {
                    ticks.wake(id, partition);
                }
            }
        }
        while let Some(&(at, id)) = ticks.alarms.first()
            && at <= now.at
        {
            ticks.alarms.pop_first();
            if let Some(partition) = self.slots.hosted_mut(id) {
                ticks.wake(id, partition);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage::PRODUCER_BYTES;

    use crate::shard::testing::{Rig, batch, id, on, topic};

    #[test]
    fn an_exceeded_producer_limit_wakes_only_the_logs_that_must_evict() {
        let mut rig =
            Rig::new(|config| config.server.storage.state_bytes_max = 10 * PRODUCER_BYTES);
        rig.apply(&topic(1, "large", 20, &on(1)));
        rig.apply(&topic(2, "small", 20, &on(1)));
        let awake = |rig: &Rig| rig.shard.ticks.awake.len();
        drop(rig.produce((0..9).map(|producer| batch(id(1, 0), (producer, 0)))));
        rig.tick(10);
        assert_eq!(awake(&rig), 0);

        drop(rig.produce((0..4).map(|producer| batch(id(2, 0), (producer, 0)))));
        for _ in 0..20 {
            rig.tick(1);
            assert!(awake(&rig) <= 2, "{} are awake", awake(&rig));
        }
        let producers = |id| {
            rig.shard
                .slots
                .hosted(id)
                .unwrap()
                .log()
                .producers()
                .unwrap()
                .len()
        };
        assert_eq!([id(1, 0), id(2, 0)].map(producers), [6, 4]);
    }

    #[test]
    fn a_late_marker_does_not_end_the_next_transaction_of_an_evicted_producer() {
        use ottla_records::{BatchBuilder, BatchHeader, EndTransaction};
        use ottla_types::{LeaderEpoch, ProducerEpoch, ProducerId, WallClockMs};

        use crate::{AppendCondition, ProduceEntry, shard::testing::offsets};

        let mut rig = Rig::new(|config| config.server.storage.state_bytes_max = 2 * PRODUCER_BYTES);
        rig.apply(&topic(1, "t", 1, &on(1)));
        let id = id(1, 0);
        let producer = ProducerId(100);
        let epoch = ProducerEpoch::saturating(1);
        let marker = || {
            let end = EndTransaction {
                commit: true,
                coordinator_epoch: 0,
            };
            let condition = AppendCondition::Marker {
                leader_epoch: LeaderEpoch::ZERO,
                sequence: 1,
            };
            ProduceEntry::marker(id, producer, epoch, end, WallClockMs(0), condition)
        };
        drop(rig.produce([marker()]));
        drop(rig.produce((0..4).map(|other| batch(id, (other, 0)))));
        rig.tick(10);
        let producers = rig
            .shard
            .slots
            .hosted(id)
            .unwrap()
            .log()
            .producers()
            .unwrap();
        assert!(producers.iter().all(|known| known.producer_id != producer));

        let mut builder = BatchBuilder::new(1)
            .producer(producer, epoch, 0)
            .transactional();
        builder.push(0, None, Some(b"value"), &[]);
        let batch = builder.build();
        let header = BatchHeader::parse(&batch).unwrap();
        let next = ProduceEntry {
            id,
            batch,
            header,
            condition: AppendCondition::Added,
        };
        let results = rig.produce([next, marker()]);
        rig.settle();
        assert_eq!(offsets(results), [5, 0]);
    }
}

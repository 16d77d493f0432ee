//! Random histories of transactions on three replicas, with compaction, deletion, truncation,
//! crashes and damaged derived files. A `read_committed` consumer is compared with a model.

use super::*;
use crate::files::testing::{Faults, Seeded};
use crate::tests::support::offset;

/// One offset of the uncompacted log.
#[derive(Clone, Copy)]
enum Entry {
    Record {
        producer: Option<i64>,
        key: usize,
        is_tombstone: bool,
    },
    Marker {
        producer: i64,
        commit: bool,
    },
}

struct World {
    random: Seeded,
    /// The replicas, with the leader first. Followers copy only committed batches.
    replicas: Vec<TestLog>,
    model: Vec<Entry>,
    high_watermark: i64,
    time_ms: i64,
    is_compacted: bool,
    /// Whether the history has tombstones. Without them, only a removed transaction marker can
    /// force a follower to re-replicate.
    has_tombstones: bool,
    rereplications: usize,
}

impl World {
    fn below(&mut self, bound: i64) -> i64 {
        i64::try_from(self.random.below(usize::try_from(bound).unwrap())).unwrap()
    }

    fn end(&self, at: usize) -> i64 {
        self.replicas[at].log.log_end_offset().get()
    }

    fn step(&mut self) {
        // The last replica is mostly down, so that it misses whole compaction cycles.
        let is_up = self.time_ms / (3 * RETENTION_MS) % 3 == 1 || !self.is_compacted;
        let at = [0, 0, 0, 1, if is_up { 2 } else { 0 }][self.random.below(5)];
        match self.random.below(40) {
            0..12 => return self.append_records(),
            12..18 => {
                let producer = self.below(3);
                let commit = self.below(2) == 0;
                self.replicas[0].end_transaction(producer, commit);
                self.model.push(Entry::Marker { producer, commit });
            }
            18..22 => {
                self.replicas[0].flush();
                self.high_watermark = self.end(0);
            }
            22..27 => self.copy(at.max(1)),
            27..32 if self.is_compacted => self.clean(at),
            32..35 => self.reopen(at),
            35 => {
                let to = self.high_watermark + self.below(4);
                self.replicas[0].log.truncate_to(offset(to)).unwrap();
            }
            36 => self.elect(at),
            37 if self.below(3) == 0 => {
                let start = offset(self.below(self.high_watermark + 1));
                self.replicas[0].log.set_log_start_offset(start).unwrap();
                self.replicas[0].checkpoint();
            }
            _ => {
                self.replicas[at].log.write_producer_snapshot();
                self.replicas[at].flush();
            }
        }
        self.model.truncate(usize::try_from(self.end(0)).unwrap());
        self.check(at);
    }

    fn append_records(&mut self) {
        let producer = Some(self.below(4)).filter(|id| *id < 3);
        let mut records = Vec::new();
        for _ in 0..=self.below(3) {
            let key = self.random.below(12);
            let is_tombstone = self.has_tombstones && self.below(5) == 0;
            records.push(format!("{key}{}", if is_tombstone { "" } else { "=v" }));
            self.model.push(Entry::Record {
                producer,
                key,
                is_tombstone,
            });
        }
        match producer {
            Some(producer) => self.replicas[0].put_in_transaction(producer, &records.join(" ")),
            None => self.replicas[0].put(&records.join(" ")),
        }
    }

    fn copy(&mut self, at: usize) {
        let leader = self.replicas[0].log.reader();
        let count = self.below(25);
        let follower = &mut self.replicas[at];
        let start = leader.log_start_offset();
        if follower.log.log_end_offset() < start {
            follower.log.truncate_fully_and_start_at(start).unwrap();
        }
        follower.log.set_log_start_offset(start).unwrap();
        follower.checkpoint();
        for _ in 0..count {
            let from = follower.log.log_end_offset();
            let (batch, _) = leader
                .read(from, offset(self.high_watermark), 0, true)
                .unwrap();
            if batch.is_empty() {
                return;
            }
            if follower.log.continue_from(leader.cleaner_marks()).unwrap() {
                follower.log.append_as_follower(&[batch], NOW).unwrap();
            } else {
                follower.log.truncate_fully_and_start_at(start).unwrap();
                self.rereplications += 1;
            }
        }
    }

    fn elect(&mut self, at: usize) {
        if at == 0 {
            return;
        }
        for attempt in 0.. {
            assert!(attempt < 1000, "the copy does not end");
            self.copy(at);
            if self.end(at) == self.high_watermark {
                break;
            }
        }
        self.replicas[0]
            .log
            .truncate_to(offset(self.high_watermark))
            .unwrap();
        self.replicas.swap(0, at);
        self.replicas[0].flush();
        self.model.truncate(usize::try_from(self.end(0)).unwrap());
        self.check(0);
    }

    fn clean(&mut self, at: usize) {
        self.time_ms += 10 + self.below(RETENTION_MS);
        let now = after(self.time_ms);
        let committed = offset(self.high_watermark.min(self.end(at)));
        let calls_left = (self.below(4) == 0).then(|| self.random.draw() % 60);
        let key_map_bytes = [200, 1 << 12, 1 << 12][self.random.below(3)];
        let rig = &mut self.replicas[at];
        rig.log.plan_cleaning(now, committed, false).unwrap();
        rig.flush();
        let Some(plan) = rig.log.plan_cleaning(now, committed, false).unwrap() else {
            return;
        };
        let pass = rig.log.begin_cleaning(
            plan,
            CleanLimits {
                key_map_bytes,
                ..LIMITS
            },
        );
        rig.files.set_faults(Faults {
            calls_left,
            ..Faults::default()
        });
        let result = rig.run_pass(pass);
        if calls_left.is_none() {
            result.unwrap();
            return;
        }
        let _ = rig.log.begin_flush().map(crate::FlushJob::run);
        let rig = self.replicas.remove(at).power_loss(self.random.draw());
        self.replicas.insert(at, rig);
    }

    fn reopen(&mut self, at: usize) {
        let rig = self.replicas.remove(at);
        for path in rig.files.paths(&rig.partition_dir()) {
            if !path
                .extension()
                .is_some_and(|ending| ending == "txnindex" || ending == "producers")
            {
                continue;
            }
            match self.random.below(16) {
                0 => rig.files.lose(&path),
                1 => rig.files.corrupt(&path, |bytes| bytes.truncate(34)),
                2 => rig.files.corrupt(&path, |bytes| {
                    bytes.iter_mut().skip(9).take(1).for_each(|byte| *byte ^= 1)
                }),
                _ => {}
            }
        }
        let rig = match self.random.below(3) {
            0 => rig.restart(),
            1 => rig.kill(),
            _ => rig.power_loss(self.random.draw()),
        };
        self.replicas.insert(at, rig);
    }

    /// Checks `read-committed-isolation` on one replica.
    fn check(&mut self, at: usize) {
        let high_watermark = self.high_watermark.min(self.end(at));
        let log = &mut self.replicas[at].log;
        let start = log.log_start_offset().get();
        let stable = log.advance_last_stable_offset(offset(high_watermark)).get();
        let from = start + self.below(2) * self.below(stable - start + 1);
        let mut seen = self.replicas[at].read_committed(from, stable);

        let mut markers = BTreeMap::new();
        let mut keys = std::collections::BTreeSet::new();
        let mut first_unstable = high_watermark;
        for position in (0..self.high_watermark).rev() {
            let (producer, key, is_tombstone) = match self.model[usize::try_from(position).unwrap()]
            {
                Entry::Record {
                    producer,
                    key,
                    is_tombstone,
                } => (producer, key, is_tombstone),
                Entry::Marker { producer, commit } => {
                    markers.insert(producer, (position, commit));
                    continue;
                }
            };
            let end = producer.map_or(Some((position, true)), |id| markers.get(&id).copied());
            if end.is_none_or(|(marker, _)| marker >= high_watermark) {
                first_unstable = first_unstable.min(position);
            }
            assert!(
                end.is_some() || !(start..stable).contains(&position),
                "{position} is open"
            );
            let is_seen = seen.pop_if(|last| *last == position).is_some();
            if end.is_some_and(|(_, commit)| commit) {
                let must_exist = (keys.insert(key) && !is_tombstone) || !self.is_compacted;
                assert!(
                    is_seen || !must_exist || !(from..stable).contains(&position),
                    "{position} is lost"
                );
            } else {
                assert!(!is_seen, "{position} is not committed");
            }
        }
        assert!(stable >= first_unstable, "{stable} is held back");
    }
}

#[test]
fn consumers_see_exactly_the_committed_records() {
    // A seed takes as long as many cases of a property test, whose default is 256.
    let seeds = std::env::var("PROPTEST_CASES").map_or(256, |count| count.parse().unwrap()) / 4;
    let mut rereplications = 0;
    for seed in 0..seeds {
        let mut world = World {
            random: Seeded(seed),
            replicas: (0..3).map(|_| compacted(EAGER)).collect(),
            model: Vec::new(),
            high_watermark: 0,
            time_ms: 0,
            is_compacted: seed % 4 != 0,
            has_tombstones: seed % 2 == 0,
            rereplications: 0,
        };
        let run = std::panic::AssertUnwindSafe(|| (0..400).for_each(|_| world.step()));
        assert!(std::panic::catch_unwind(run).is_ok(), "seed {seed}");
        rereplications += world.rereplications;
    }
    assert!(rereplications > 0);
}

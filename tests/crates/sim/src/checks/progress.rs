//! Checks that writes continue while a single fault lasts (guarantees `slow-nodes-demoted` and
//! `majority-stays-writable`), and that demotions end after the faults.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::{Command, Image};
use ottla_types::PartitionId;

use super::Checker;
use crate::{
    mix::Feature,
    params::{MS, Micros, SECOND},
    sickness::Sickness,
};

/// The longest time for which a partition may acknowledge no write during a single fault.
const WRITES_WITHIN: Micros = 5 * SECOND;
/// How long after the start of a single fault the produce latency must be back to normal.
const USUAL_WITHIN: Micros = 10 * SECOND;
/// The clients have found their leaders by this time of a run.
const WARM_UP: Micros = 1_500 * MS;
/// The allowed increase of the mean latency. The mean of a few dozen writes may include several of
/// the slow disk jobs that every run has.
const NOISE: Micros = 20 * MS;
/// The time from the end of all faults until a demoted broker must count as healthy. The median
/// latency of a link covers the last 7 s, and a broker that was stopping has to restart, perhaps
/// together with the active controller.
const HEALTHY_WITHIN: Micros = 7 * SECOND;

/// The state of the checks of `slow-nodes-demoted` and `majority-stays-writable`.
#[derive(Default)]
pub(crate) struct Progress {
    /// The latencies before the first fault.
    usual: Latencies,
    /// The nodes that have been slower or less reachable than the others at some time, and so may
    /// be demoted; `None` before the first fault.
    suspects: Option<BTreeSet<usize>>,
    /// The present fault, if it leaves all nodes but one healthy.
    episode: Option<Episode>,
}

/// One period in which a node is slow or partly unreachable.
struct Episode {
    began: Micros,
    partitions: BTreeMap<PartitionId, Writes>,
}

/// The acks=all writes to one partition during an [`Episode`].
struct Writes {
    /// The time of the latest acknowledgement, or else the start of the episode.
    acked_at: Micros,
    /// The latencies measured after the cluster has had time to react to the fault.
    settled: Latencies,
}

/// Times from the creation of a batch to its acknowledgement.
#[derive(Clone, Copy, Default)]
struct Latencies {
    count: u64,
    sum: Micros,
}

impl Checker<'_> {
    pub(crate) fn begin_episode(&mut self, sickness: &Sickness) {
        if !self.params.mix.has(Feature::LoneFault) {
            return;
        }
        let brokers = self.nodes.len();
        let began = self.now;
        let suspects = self.checks.progress.suspects.get_or_insert_default();
        suspects.extend(sickness.suspects(brokers));
        if sickness.culprits(brokers).is_empty() {
            return;
        }
        let writes = |id: &PartitionId| {
            let acked_at = began;
            let settled = Latencies::default();
            (*id, Writes { acked_at, settled })
        };
        let partitions = self.partitions.iter().map(writes).collect();
        self.checks.progress.episode = Some(Episode { began, partitions });
    }

    /// Notes that a broker has acknowledged an acks=all write, even if its producer has timed out.
    pub(crate) fn note_acknowledgement(&mut self, id: PartitionId) {
        let episode = self.checks.progress.episode.as_mut();
        if let Some(writes) = episode.and_then(|episode| episode.partitions.get_mut(&id)) {
            writes.acked_at = self.now;
        }
    }

    /// Notes for how long a producer has waited for a batch with acks=all.
    pub(crate) fn note_latency(&mut self, id: PartitionId, created_at: Micros) {
        let progress = &mut self.checks.progress;
        if progress.suspects.is_none() && created_at >= WARM_UP {
            progress.usual.add(self.now - created_at);
        }
        if let Some(episode) = &mut progress.episode
            && let Some(writes) = episode.partitions.get_mut(&id)
            && self.now >= episode.began + USUAL_WITHIN
        {
            let since = created_at.max(episode.began + USUAL_WITHIN);
            writes.settled.add(self.now - since);
        }
    }

    /// Checks that every partition takes writes.
    pub(crate) fn check_progress(&mut self) {
        let mut all = self
            .checks
            .progress
            .episode
            .iter()
            .flat_map(|episode| &episode.partitions);
        let silent = all.find(|(_, writes)| self.now > writes.acked_at + WRITES_WITHIN);
        if let Some((id, _)) = silent {
            let record = self.controllers.image().partition(*id);
            let message = format!("{id} has acknowledged no write for 5 s: {record:?}");
            self.violated("majority-stays-writable", message);
        }
    }

    /// Checks that the latency has returned to the usual one, if the fault lasted long enough.
    pub(crate) fn end_episode(&mut self) {
        let producers = self.clients.producers.iter().filter(|client| client.all);
        let waiting = Vec::from_iter(producers.flat_map(|client| {
            let batches = client.in_flight.iter().filter(|batch| !batch.acked);
            batches.map(|batch| (client.id, batch.created_at))
        }));
        for (id, created_at) in waiting {
            self.note_latency(id, created_at);
        }
        let (Some(episode), Some(usual)) = (
            self.checks.progress.episode.take(),
            self.checks.progress.usual.mean(),
        ) else {
            return;
        };
        for (id, writes) in episode.partitions {
            let Some(mean) = writes.settled.mean() else {
                continue;
            };
            self.trace
                .reach("the latency was checked beside a sick node");
            if mean > 2 * usual + NOISE {
                let message = format!("writes to {id} take {mean} us after 10 s, not {usual} us");
                self.violated("majority-stays-writable", message);
            }
        }
    }

    /// Checks that a command demotes no healthy broker, and leaves enough members in each ISR.
    pub(crate) fn check_demotions(&mut self, command: &Command, before: &Image, after: &Image) {
        let is_lone = self.params.mix.has(Feature::LoneFault);
        if let Command::SetDemotions { broker_id, .. } = command
            && let (Some(old), Some(new)) = (before.broker(*broker_id), after.broker(*broker_id))
        {
            self.trace.reach(match new.demotions.last() {
                _ if new.demotions.len() < old.demotions.len() => "a demotion ended",
                Some(last) if last.healthy_period_ms > 5_000 => "a relapse was demoted for longer",
                Some(last) if last.directory.is_some() => "a disk was demoted",
                _ => "a broker was demoted",
            });
            let mut suspects = self.checks.progress.suspects.iter().flatten();
            if is_lone && !suspects.any(|node| self.nodes[*node].id == *broker_id) {
                let message = format!("broker {broker_id} is no worse than the others");
                self.violated(
                    "slow-nodes-demoted",
                    format!("{message}: {:?}", new.demotions),
                );
            }
        }
        // No follower lags for `replica.lag.time.max.ms` in these runs, and no disk fills up.
        if is_lone && matches!(command, Command::AlterPartition { .. }) {
            for (id, record) in after.partitions() {
                let old = before.partition(id).map_or(0, |old| old.isr().len());
                if record.isr().len() < old.min(self.params.min_isr.max(2)) {
                    self.violated(
                        "slow-nodes-demoted",
                        format!("the isr of {id} shrank: {record:?}"),
                    );
                }
            }
        }
    }

    /// Describes a demotion that has not ended, and reports one that is overdue.
    pub(crate) fn remaining_demotion(&mut self) -> Option<String> {
        let brokers = self.controllers.image().brokers.values();
        let all = brokers.flat_map(|broker| {
            broker
                .demotions
                .iter()
                .map(|demotion| (broker.broker_id, demotion))
        });
        let (id, demotion) = all.min_by_key(|(_, demotion)| demotion.healthy_period_ms)?;
        let message = format!("broker {id} is still demoted: {demotion:?}");
        if self.now > self.faults.ended_at + HEALTHY_WITHIN + demotion.healthy_period_ms * MS {
            self.violated("recovery-after-faults", message.clone());
        }
        Some(message)
    }
}

impl Latencies {
    fn add(&mut self, latency: Micros) {
        self.count += 1;
        self.sum += latency;
    }

    fn mean(self) -> Option<Micros> {
        self.sum.checked_div(self.count)
    }
}

//! Checks the transitions between consecutive snapshots of a replica.

use std::collections::BTreeMap;

use ottla_types::{BrokerId, PartitionId};

use crate::{ReplicaFacts, Violation};

#[derive(Clone, Copy, Debug)]
struct Seen {
    incarnation: u64,
    leads: bool,
    leader_epoch: i32,
    log_start: i64,
    log_end: i64,
    high_watermark: i64,
}

/// Tracks every replica over time, checking for one leader per epoch and non-decreasing offsets.
#[derive(Clone, Debug, Default)]
pub struct Watch {
    seen: BTreeMap<(BrokerId, PartitionId), Seen>,
    /// The leader that the controller elected, by partition and leader epoch.
    named: BTreeMap<(PartitionId, i32), Option<BrokerId>>,
    /// The broker and process incarnation that acted as leader, by partition and leader epoch.
    led: BTreeMap<(PartitionId, i32), (BrokerId, u64)>,
}

impl Watch {
    /// Records the leader that the controller elected for a leader epoch.
    pub fn named(
        &mut self,
        partition: PartitionId,
        epoch: i32,
        leader: Option<BrokerId>,
        violations: &mut Vec<Violation>,
    ) {
        let known = self.named.entry((partition, epoch)).or_insert(leader);
        if known.is_none() || leader.is_none() {
            // A partition may lose its leader within an epoch, but a new leader needs a new epoch.
            *known = known.or(leader);
        } else if *known != leader {
            violations.push(Violation::new(
                "epoch-fencing",
                format!("{partition} epoch {epoch} is led by {known:?} and by {leader:?}"),
            ));
        }
    }

    /// Checks a replica's snapshot against the previous one from the same process `incarnation`.
    pub fn observe(
        &mut self,
        incarnation: u64,
        replica: &ReplicaFacts<'_>,
        violations: &mut Vec<Violation>,
    ) {
        let key = (replica.broker, replica.partition);
        let now = Seen {
            incarnation,
            leads: replica.leads,
            leader_epoch: replica.leader_epoch,
            log_start: replica.log_start,
            log_end: replica.log_end,
            high_watermark: replica.high_watermark,
        };
        if replica.leads {
            self.check_leader(incarnation, replica, violations);
        }
        let before = self
            .seen
            .insert(key, now)
            .filter(|seen| seen.incarnation == incarnation);
        let Some(before) = before else { return };
        let (broker, partition) = key;
        let mut check_monotonic = |id, name: &str, from: i64, to: i64| {
            if to < from {
                violations.push(Violation::new(
                    id,
                    format!("broker {broker} {partition}: {name} fell from {from} to {to}"),
                ));
            }
        };
        // A follower with an empty log adopts the leader's log start offset, even if that is lower
        // than its own.
        let may_reset = before.log_start == before.log_end && !now.leads;
        if !may_reset {
            check_monotonic(
                "monotonic-offsets",
                "log start",
                before.log_start,
                now.log_start,
            );
        }
        check_monotonic(
            "epoch-fencing",
            "leader epoch",
            before.leader_epoch.into(),
            now.leader_epoch.into(),
        );
        if before.leads && now.leads && before.leader_epoch == now.leader_epoch {
            let from = before.high_watermark;
            let to = now.high_watermark;
            check_monotonic("monotonic-offsets", "high watermark", from, to);
        }
    }

    fn check_leader(
        &mut self,
        incarnation: u64,
        replica: &ReplicaFacts<'_>,
        violations: &mut Vec<Violation>,
    ) {
        let broker = replica.broker;
        let partition = replica.partition;
        let epoch = replica.leader_epoch;
        let named = self.named.get(&(partition, epoch)).copied().flatten();
        if named != Some(broker) {
            violations.push(Violation::new(
                "epoch-fencing",
                format!("broker {broker} leads {partition} in epoch {epoch}, not {named:?}"),
            ));
        }
        let led = *self
            .led
            .entry((partition, epoch))
            .or_insert((broker, incarnation));
        if led != (broker, incarnation) {
            violations.push(Violation::new(
                "epoch-fencing",
                format!(
                    "{partition} epoch {epoch} is led by broker {broker} (incarnation {incarnation}) \
                     and by broker {} (incarnation {})",
                    led.0, led.1
                ),
            ));
        }
    }

    /// Discards a broker's replica history after its disk was replaced.
    pub fn forget(&mut self, broker: BrokerId) {
        self.seen.retain(|(host, _), _| *host != broker);
    }

    /// Discards the history of a deleted replica, so that a recreated replica is not compared with
    /// it.
    pub fn forget_replica(&mut self, broker: BrokerId, partition: PartitionId) {
        self.seen.remove(&(broker, partition));
    }
}

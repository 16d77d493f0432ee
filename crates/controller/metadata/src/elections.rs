//! The rules for a partition's ISR, ELR and leader.
//!
//! Callers change a copy of the partition record (remove a replica, replace the ISR, elect a
//! leader) and then call [`bump_epochs`] to bump the epochs.
//!
//! # Invariants
//! * Every ISR and ELR member has all committed records. A replica enters the ELR only when the ISR
//!   falls below `min.insync.replicas`, which stops the high watermark (P-5, KIP-966).
//! * The ELR is empty whenever there is a leader and the ISR has `min.insync.replicas` members.
//! * An ISR contains an out-of-service broker only if that broker is its sole member.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_mutants::{Mutant, active, in_order};
use ottla_types::{BrokerId, FlushMode, PartitionId};

pub(crate) mod absent;
pub(crate) mod comparison;
mod lengths;
pub(crate) mod offline;

use self::lengths::{complete_logs, longest_first, longest_logs};
use crate::settings::TopicRules;
use crate::{BrokerFlag, BrokerRecord, DiskFault, Image, PartitionRecord, TopicImage};

/// The brokers that are available for leader elections.
#[derive(Clone, Debug, Default)]
pub(crate) struct Electable {
    /// Brokers that are in service and have a live heartbeat stream.
    pub(crate) brokers: BTreeSet<BrokerId>,
    /// Brokers with a full disk, which are elected only as a last resort (P-23).
    pub(crate) full: BTreeSet<BrokerId>,
    /// Brokers in maintenance, which are elected only before those with a full disk.
    pub(crate) in_maintenance: BTreeSet<BrokerId>,
    /// Brokers in service without a heartbeat stream. They will soon reconnect or be fenced.
    pub(crate) disconnected: BTreeSet<BrokerId>,
}

impl Electable {
    fn of<'a>(brokers: impl Iterator<Item = &'a BrokerRecord>) -> Electable {
        let mut electable = Electable::default();
        for broker in brokers {
            electable.brokers.insert(broker.broker_id);
            if broker.no_space {
                electable.full.insert(broker.broker_id);
            }
            if broker.has(BrokerFlag::Maintenance) {
                electable.in_maintenance.insert(broker.broker_id);
            }
        }
        electable
    }

    /// Adds what is known about the disks of one partition's replicas.
    pub(crate) fn for_partition(&self, record: &PartitionRecord) -> Cow<'_, Electable> {
        let mut electable = Cow::Borrowed(self);
        for (id, fault) in &record.disk_faults {
            match fault {
                DiskFault::Full => electable.to_mut().full.insert(*id),
                DiskFault::Offline { .. } => electable.to_mut().brokers.remove(id),
            };
        }
        electable
    }

    /// Returns how unfit a broker is to lead: zero for most, and highest with a full disk.
    pub(crate) fn handicap(&self, broker: BrokerId) -> u8 {
        if self.full.contains(&broker) {
            2
        } else {
            self.in_maintenance.contains(&broker).into()
        }
    }

    /// Returns the first of the fittest electable brokers in `members`.
    pub(crate) fn first_of(&self, members: &[BrokerId]) -> Option<BrokerId> {
        let members = in_order(members);
        let electable = members.iter().filter(|id| self.brokers.contains(id));
        electable.copied().min_by_key(|id| self.handicap(*id))
    }
}

/// Returns the brokers that may be elected: in service, with a live heartbeat stream.
pub(crate) fn electable(image: &Image, live: &BTreeSet<BrokerId>) -> Electable {
    let is_live = |broker: &&BrokerRecord| live.contains(&broker.broker_id);
    let disconnected = in_service(&image.brokers).filter(|broker| !is_live(broker));
    Electable {
        disconnected: disconnected.map(|broker| broker.broker_id).collect(),
        ..Electable::of(in_service(&image.brokers).filter(is_live))
    }
}

/// Returns the brokers that may be in a new partition's ISR. Like [`electable`], but falls back to
/// all brokers in service if no heartbeat stream is open.
pub(crate) fn startable(image: &Image, live: &BTreeSet<BrokerId>) -> Electable {
    if live.is_empty() {
        Electable::of(in_service(&image.brokers))
    } else {
        electable(image, live)
    }
}

fn in_service(
    brokers: &BTreeMap<BrokerId, Arc<BrokerRecord>>,
) -> impl Iterator<Item = &BrokerRecord> {
    let brokers = brokers.values().map(AsRef::as_ref);
    brokers.filter(|broker: &&BrokerRecord| broker.in_service())
}

impl PartitionRecord {
    /// Returns whether the broker is in the ISR or ELR, or has reported its log.
    pub(crate) fn involves(&self, broker: BrokerId) -> bool {
        self.isr.contains(&broker)
            || self.elr.contains(&broker)
            || self.reported_logs.iter().any(|log| log.broker_id == broker)
            || self
                .challenge
                .as_ref()
                .is_some_and(|challenge| challenge.challenger == broker)
    }

    /// Returns whether the change to `after` must bump the partition epoch. Replication ignores
    /// `refilling`, so a change of only that must not invalidate the leader's ISR proposal.
    pub(crate) fn needs_new_epoch(&self, after: &PartitionRecord) -> bool {
        if self.refilling == after.refilling {
            return self != after;
        }
        let refilling = self.refilling.clone();
        *self
            != PartitionRecord {
                refilling,
                ..after.clone()
            }
    }

    /// Returns the election candidates for when the ISR and ELR are empty: the last known ELR, or
    /// all replicas if that is empty too.
    pub(crate) fn candidates(&self) -> &[BrokerId] {
        if self.last_known_elr.is_empty() {
            &self.replicas
        } else {
            &self.last_known_elr
        }
    }

    /// Returns whether a future leader election may rely on this broker's replica.
    pub fn counts_on(&self, broker: BrokerId) -> bool {
        let nobody_in_sync = self.isr.is_empty() && self.elr.is_empty();
        self.involves(broker)
            || self.last_known_elr.contains(&broker)
            || nobody_in_sync && self.candidates().contains(&broker)
    }
}

/// Applies `change` to a copy of every matching partition. Returns the changed records with their
/// epochs bumped.
pub(crate) fn update_partitions(
    image: &Image,
    concerns: impl Fn(&PartitionRecord) -> bool,
    change: impl Fn(&TopicImage, &TopicRules, &mut PartitionRecord),
) -> Vec<(PartitionId, PartitionRecord)> {
    update_partitions_with_id(image, concerns, |topic, _, rules, record| {
        change(topic, rules, record);
    })
}

/// Like [`update_partitions`], but also passes the partition id to `change`.
pub(crate) fn update_partitions_with_id(
    image: &Image,
    concerns: impl Fn(&PartitionRecord) -> bool,
    change: impl Fn(&TopicImage, PartitionId, &TopicRules, &mut PartitionRecord),
) -> Vec<(PartitionId, PartitionRecord)> {
    let mut changed = Vec::new();
    for topic in image.topics.values() {
        let mut rules = None;
        for (&partition, record) in topic
            .partitions
            .iter()
            .filter(|(_, record)| concerns(record))
        {
            let rules = *rules.get_or_insert_with(|| image.topic_rules(&topic.name));
            let id = PartitionId {
                topic_id: topic.topic_id,
                partition,
            };
            let mut next = PartitionRecord::clone(record);
            change(topic, id, &rules, &mut next);
            if let Some(next) = bump_epochs(record, next) {
                changed.push((id, next));
            }
        }
    }
    changed
}

/// Bumps the epochs of a changed partition record (C-6). Returns `None` if nothing changed.
pub(crate) fn bump_epochs(
    before: &PartitionRecord,
    mut after: PartitionRecord,
) -> Option<PartitionRecord> {
    if *before == after {
        return None;
    }
    if !before.needs_new_epoch(&after) {
        return Some(after);
    }
    // A removed replica deletes its log, so a new leader epoch must invalidate its acknowledgements
    //
    let dropped = |id: &BrokerId| !after.replicas.contains(id);
    if before.leader != after.leader || before.replicas.iter().any(dropped) {
        after.leader_epoch = before.leader_epoch.next();
    }
    let removed = before.replicas.iter().copied().filter(dropped);
    // Without this evidence, a replica that may have more than its leader becomes a stray.
    let removed = removed
        .filter(|id| !before.uncompared.contains_key(id) || before.adding_replicas.contains(id));
    after
        .removals
        .extend(removed.map(|id| (id, after.leader_epoch)));
    after.partition_epoch = before.partition_epoch.next();
    Some(after)
}

/// Removes a stopped replica with an intact log from the leadership and the ISR. The last ISR
/// member stays, because it is known to have all committed records.
pub(crate) fn leave(
    record: &mut PartitionRecord,
    broker: BrokerId,
    min_isr: usize,
    live: &BTreeSet<BrokerId>,
) {
    if record.leader == Some(broker) {
        record.leader = None;
    }
    if record.isr.len() > 1 && record.isr.contains(&broker) {
        let isr = record
            .isr
            .iter()
            .copied()
            .filter(|&member| member != broker)
            .collect();
        replace_isr(record, isr, min_isr);
        add_to_last_known_elr(record, broker, min_isr, live);
    }
}

/// Removes a replica that may have lost data from the leadership, the ISR and the ELR.
/// It may enter the last known ELR, in case the other replicas lost data too.
pub(crate) fn leave_unclean(
    record: &mut PartitionRecord,
    broker: BrokerId,
    min_isr: usize,
    live: &BTreeSet<BrokerId>,
) {
    if record.leader == Some(broker) {
        record.leader = None;
    }
    let counted = record.isr.contains(&broker) || record.elr.contains(&broker);
    record.isr.retain(|&member| member != broker);
    record.elr.retain(|&member| member != broker);
    if counted {
        add_to_last_known_elr(record, broker, min_isr, live);
    }
}

/// Removes a replica that is known to have lost durable records. If no ISR or ELR member remains,
/// even a replica that fell out of sync may have more, so all of them become candidates: for
/// the longest-log election in flush mode `page`, and for an operator's otherwise (P-34).
pub(crate) fn leave_damaged(
    record: &mut PartitionRecord,
    broker: BrokerId,
    min_isr: usize,
    mode: FlushMode,
    live: &BTreeSet<BrokerId>,
) {
    leave_unclean(record, broker, min_isr, live);
    if record.isr.is_empty() && record.elr.is_empty() && record.last_known_elr.contains(&broker) {
        record.last_known_elr = match mode {
            FlushMode::Page => record.replicas.clone(),
            FlushMode::Ack => Vec::new(),
        };
        record.refilling.insert(broker);
    }
}

/// Removes a replica that has no log. If it was the only ISR or ELR member, the log may never have
/// been created, and the partition must come online without an operator (P-11). So all replicas
/// report their logs, as after a stale leader. Unless `compares_logs`, it stays a member.
pub(crate) fn leave_missing(
    record: &mut PartitionRecord,
    broker: BrokerId,
    min_isr: usize,
    compares_logs: bool,
    live: &BTreeSet<BrokerId>,
) {
    if record.isr.iter().chain(&record.elr).any(|id| *id != broker) {
        leave_blank(record, broker, min_isr, live);
    } else if compares_logs && record.is_complete_on(broker) {
        leave_blank(record, broker, min_isr, live);
        record.last_known_elr.clear();
        record.leader_was_stale = true;
    } else {
        leave(record, broker, min_isr, live);
    }
}

/// Removes a replica whose disk was replaced by an empty one or an older copy. It also leaves the
/// last known ELR, because any other replica may have more data.
pub(crate) fn leave_blank(
    record: &mut PartitionRecord,
    broker: BrokerId,
    min_isr: usize,
    live: &BTreeSet<BrokerId>,
) {
    leave_unclean(record, broker, min_isr, live);
    record.last_known_elr.retain(|&member| member != broker);
    record.refilling.insert(broker);
}

/// Adds a former member to the last known ELR if the partition has no live leader or is below its
/// min ISR. Nothing is committed in that state, so its log may be the longest after a power loss on
/// all replicas.
fn add_to_last_known_elr(
    record: &mut PartitionRecord,
    broker: BrokerId,
    min_isr: usize,
    live: &BTreeSet<BrokerId>,
) {
    let member = record.isr.contains(&broker) || record.elr.contains(&broker);
    let led = record.leader.is_some_and(|leader| live.contains(&leader));
    let commits = led && record.isr.len() >= min_isr;
    if !member && !commits && !record.last_known_elr.contains(&broker) {
        record.last_known_elr.push(broker);
        sort_by_assignment(&record.replicas, &mut record.last_known_elr);
    }
}

/// Removes a replica whose log directory failed (P-25). In flush mode `ack`, the only ISR or ELR
/// member keeps its membership, because its acknowledged records are on disk and may come back.
pub(crate) fn leave_failed(
    record: &mut PartitionRecord,
    broker: BrokerId,
    min_isr: usize,
    mode: FlushMode,
    live: &BTreeSet<BrokerId>,
) {
    forget_report(record, broker);
    let mut members = record.isr.iter().chain(&record.elr);
    if mode == FlushMode::Ack && members.all(|member| *member == broker) {
        if record.leader == Some(broker) {
            record.leader = None;
        }
    } else {
        leave_unclean(record, broker, min_isr, live);
    }
}

/// Discards the log end that a broker reported earlier.
pub(crate) fn forget_report(record: &mut PartitionRecord, broker: BrokerId) {
    record.reported_logs.retain(|log| log.broker_id != broker);
}

/// Replaces the ISR. If it is then below the min ISR, the removed members enter the ELR.
pub(crate) fn replace_isr(record: &mut PartitionRecord, isr: Vec<BrokerId>, min_isr: usize) {
    let former = std::mem::replace(&mut record.isr, isr);
    sort_by_assignment(&record.replicas, &mut record.isr);
    for broker in former {
        if !record.elr.contains(&broker) {
            record.elr.push(broker);
        }
    }
    record.elr.retain(|broker| !record.isr.contains(broker));
    record
        .refilling
        .retain(|broker| !record.isr.contains(broker));
    sort_by_assignment(&record.replicas, &mut record.elr);
    clear_elr_at_min_isr(record, min_isr);
}

/// Clears the ELR once there is a leader and the min ISR is met, because records are then committed
/// without the ELR members.
pub(crate) fn clear_elr_at_min_isr(record: &mut PartitionRecord, min_isr: usize) {
    if record.leader.is_some() && record.isr.len() >= min_isr {
        record.elr.clear();
    }
}

/// Elects a leader for a leaderless partition, if any replica qualifies.
///
/// Tries the ISR, the ELR, a log that contains all others after a stale leader, the longest log in
/// the last known ELR and, if `unclean` is set, any replica. Within each group, brokers with free
/// disk space come first, then assignment order.
pub(crate) fn elect(
    record: &mut PartitionRecord,
    electable: &Electable,
    min_isr: usize,
    unclean: bool,
) {
    if record.leader.is_some() || record.restoring.is_some() {
        return;
    }
    let electable = &*electable.for_partition(record);
    if comparison::is_pending(record, |id| electable.brokers.contains(&id)) {
        return;
    }
    if active(Mutant::AnyReplicaElected)
        && let Some(leader) = electable.first_of(&record.replicas)
    {
        lead(record, leader);
        replace_isr(record, vec![leader], min_isr);
    } else if let Some(leader) = electable.first_of(&record.isr) {
        lead(record, leader);
        clear_elr_at_min_isr(record, min_isr);
    } else if let Some(leader) = electable.first_of(&record.elr) {
        lead(record, leader);
        replace_isr(record, vec![leader], min_isr);
    } else if let Some(leader) = electable.first_of(&complete_logs(record)) {
        // No replica has to truncate, so followers keep protecting their committed records.
        lead(record, leader);
        record.isr = vec![leader];
        record.possible_loss = true;
    } else if let Some(leader) = electable.first_of(&longest_logs(record)) {
        if record.awaits_all_logs() {
            // A clean election, so that no follower gives up committed records for it.
            lead(record, leader);
            record.isr = vec![leader];
        } else {
            lead_uncleanly(record, leader);
            record.possible_loss = true;
        }
    } else if unclean && !awaits_member(record, electable) {
        // Prefer the longest log even on a full disk: electing a shorter one would truncate it.
        let mut candidates = longest_first(record).into_iter();
        let best = candidates.find(|id| electable.brokers.contains(id));
        if let Some(leader) = best.or_else(|| electable.first_of(&record.replicas)) {
            lead_uncleanly(record, leader);
        }
    }
}

/// Returns whether an ISR or ELR member is disconnected but not yet fenced. Its reconnection or
/// fencing will trigger another election.
fn awaits_member(record: &PartitionRecord, electable: &Electable) -> bool {
    let mut members = record.isr.iter().chain(&record.elr);
    members.any(|member| electable.disconnected.contains(member))
}

/// Sets the leader and clears the state that is kept only for leaderless partitions.
pub(crate) fn lead(record: &mut PartitionRecord, leader: BrokerId) {
    record.leader = Some(leader);
    record.last_known_elr.clear();
    record.recovered_isr.clear();
    record.reported_logs.clear();
    record.absent_logs.clear();
    record.refilling.remove(&leader);
    record.possible_loss = false;
    record.leader_was_stale = false;
}

/// Elects the first replica that has downloaded a restored partition.
pub(crate) fn lead_restored(record: &mut PartitionRecord, leader: BrokerId) {
    lead(record, leader);
    record.restoring = None;
    replace_isr(record, vec![leader], 1);
}

/// Elects a leader uncleanly. It becomes the only ISR member, and its log is authoritative.
fn lead_uncleanly(record: &mut PartitionRecord, leader: BrokerId) {
    lead(record, leader);
    record.isr = vec![leader];
    record.elr.clear();
    record.recovering = true;
    record.last_unclean_epoch = Some(record.leader_epoch.next());
}

/// Moves the leadership from a full disk (P-23) or a broker in maintenance to a fitter ISR member.
pub(crate) fn move_leader_to_fitter(record: &mut PartitionRecord, electable: &Electable) {
    let electable = electable.for_partition(record);
    if let Some(leader) = record.leader
        && let Some(successor) = electable.first_of(&record.isr)
        && electable.handicap(successor) < electable.handicap(leader)
    {
        lead(record, successor);
    }
}

pub(crate) fn sort_by_assignment(replicas: &[BrokerId], members: &mut [BrokerId]) {
    members.sort_by_key(|member| replicas.iter().position(|replica| replica == member));
}

#[cfg(test)]
mod tests;

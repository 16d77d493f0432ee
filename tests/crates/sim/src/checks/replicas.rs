//! Reads each replica that has changed, compares it with the others, and passes it to the other
//! checks.

use ottla_invariants::{check_marks, check_pair, check_replica};
use ottla_types::PartitionId;

use super::{Checker, LogChange};
use crate::{
    models::originals::Stored,
    state::{
        clients::TOPIC,
        replicas::{ReplicaState, facts_of, is_unchanged, refreshed},
    },
};

impl Checker<'_> {
    /// Checks the replicas of one node after its broker has run.
    pub(crate) fn check_node(&mut self, node: usize) {
        self.check_failed_disk(node);
        self.note_refused_truncations(node);
        if self.params.mix.has_recovery() {
            return self.note_offsets(node);
        }
        let has_rereplicated = self.count_cleaning(node);
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        let incarnation = self.nodes[node].incarnation;
        let mut replicas = broker.replicas();
        replicas.retain(|replica| !self.nodes[node].is_missing_records(replica));
        // Stop tracking replicas that were reassigned away from this node.
        let recovered = self.nodes[node].recovered;
        let broker = self.nodes[node].id;
        let watch = &mut self.checks.watch;
        self.checks.seen.retain(|(of, id), seen| {
            let here = replicas.iter().any(|replica| replica.id == *id);
            let kept = *of != node || here || (seen.incarnation != incarnation && !recovered);
            if !kept {
                watch.forget_replica(broker, *id);
            }
            kept
        });
        for replica in replicas {
            let key = (node, replica.id);
            // The replica was removed and added again within one step. Its log is new, so a lower
            // log end offset is not a truncation.
            let was = self
                .checks
                .seen
                .get(&key)
                .filter(|seen| seen.incarnation == incarnation);
            let was = was.and_then(|seen| seen.identity.as_ref());
            if was.is_some_and(|was| !was.ptr_eq(&replica.identity)) {
                self.checks.seen.remove(&key);
                self.checks
                    .watch
                    .forget_replica(self.nodes[node].id, replica.id);
            }
            let known = self.checks.seen.get(&key);
            if known.is_some_and(|seen| is_unchanged(seen, incarnation, &replica)) {
                continue;
            }
            let known = self.checks.seen.remove(&key).unwrap_or_default();
            if known.is_from(incarnation) && known.epochs_from(replica.log_end_offset.get()) > 1 {
                self.trace.reach("a truncation removed several epochs");
            }
            let before = ReplicaState {
                batches: Vec::new(),
                epochs: Vec::new(),
                identity: None,
                stored: Stored {
                    offsets: Vec::new(),
                    ..known.stored
                },
                ..known
            };
            let originals = self
                .checks
                .compaction
                .as_mut()
                .map(|compaction| compaction.originals_at(self.now));
            let seen = refreshed(known, incarnation, &replica, originals);
            if self.nodes[node].is_misled_by_index(TOPIC, &replica) {
                continue;
            }
            if seen.unreadable && !replica.failed {
                let message = format!("broker {} {} cannot be read", node + 1, replica.id);
                self.violated("full-disk-tolerance", message);
            }
            self.compare(node, replica.id, &before, &seen, has_rereplicated);
            self.check_local_start(node, replica.id, &seen);
            self.note_retention(replica.id, &seen);
            self.fold_transactions(&replica);
            self.check_keys(node, replica.id, &before, &seen);
            self.checks.seen.insert(key, seen);
            self.check_transactions(node, &replica, before.leads);
            self.check_partition(node, replica.id, before.log_end);
        }
    }

    /// Records only the offsets that faults need to choose a target. The replica checks cannot
    /// handle logs that were mirrored or restored from another cluster.
    fn note_offsets(&mut self, node: usize) {
        let at = &self.nodes[node];
        let incarnation = at.incarnation;
        let replicas = at.broker.as_ref().map(|broker| broker.replicas());
        for replica in replicas.unwrap_or_default() {
            let start = replica.log_start_offset.get();
            let end = replica.log_end_offset.get();
            let seen = self.checks.seen.entry((node, replica.id)).or_default();
            let before = if seen.incarnation == incarnation {
                seen.log_end
            } else {
                end
            };
            seen.incarnation = incarnation;
            seen.log_start = start;
            seen.log_end = end;
            seen.stored.marks = replica
                .reader
                .map(|reader| reader.cleaner_marks())
                .unwrap_or_default();
            if end < before {
                self.log_changes.push(LogChange::Truncated);
            }
            if start == end && end != before {
                self.log_changes.push(LogChange::Emptied);
            }
        }
    }

    /// Accepts the log start offset that size-based retention has given a replica.
    fn note_retention(&mut self, id: PartitionId, seen: &ReplicaState) {
        // The log start offset of an uploaded log is in the metadata.
        let is_local = self.controllers.image().remote_log(id).is_none();
        if self.params.retention_bytes.is_some() && is_local {
            self.clients.promises.deleting(id, seen.log_start);
        }
    }

    /// Checks and traces the change between two snapshots of one replica.
    fn compare(
        &mut self,
        node: usize,
        id: PartitionId,
        before: &ReplicaState,
        after: &ReplicaState,
        has_rereplicated: bool,
    ) {
        self.trace.mix(&[
            5,
            node as u64,
            after.high_watermark.unsigned_abs(),
            after.log_end.unsigned_abs(),
            after.flushed.unsigned_abs(),
            u64::from(after.leads),
        ]);
        if before.incarnation == after.incarnation && after.log_end < before.log_end {
            self.trace.reach("a log was truncated");
            self.log_changes.push(LogChange::Truncated);
            self.check_truncation(node, id, before, after, has_rereplicated);
        }
        if after.segments > before.segments {
            self.log_changes.push(LogChange::Rolled);
        }
        if after
            .rolled_at
            .is_some_and(|offset| (before.flushed..after.flushed).contains(&offset))
        {
            self.log_changes.push(LogChange::FlushedPastRoll);
        }
        let is_emptied = after.log_start == after.log_end && after.log_end != before.log_end;
        if before.incarnation == after.incarnation && is_emptied {
            self.log_changes.push(LogChange::Emptied);
        }
        self.checks.losses.adopted(id, node, after);
        if after.leads && !before.leads {
            self.trace.reach("a replica became leader");
            self.log_changes.push(LogChange::BecameLeader(id));
        }
        self.check_min_isr(node, id, before, after);
        let now = self.now;
        let p = id.partition;
        if before.leads != after.leads || before.leader_epoch != after.leader_epoch {
            self.trace.line(now, || {
                let role = if after.leads { "leads" } else { "follows" };
                let epoch = after.leader_epoch;
                let start = after.log_start;
                let hw = after.high_watermark;
                let end = after.log_end;
                format!(
                    "broker {} p{p} {role} in epoch {epoch}: start {start} hw {hw} end {end}",
                    node + 1
                )
            });
        } else {
            self.trace.line(now, || {
                format!(
                    "broker {} p{p} start {} hw {} flushed {} end {}",
                    node + 1,
                    after.log_start,
                    after.high_watermark,
                    after.flushed,
                    after.log_end
                )
            });
        }
    }

    /// Checks a changed replica on its own and against the partition's other replicas.
    fn check_partition(&mut self, node: usize, id: PartitionId, old_end: i64) {
        let mut found = Vec::new();
        let Some(seen) = self
            .checks
            .seen
            .get(&(node, id))
            .filter(|seen| !seen.unreadable)
        else {
            return;
        };
        let broker = self.nodes[node].id;
        let facts = facts_of(seen, broker, id);
        // Normally check only newly appended batches. Check the whole log after a truncation or
        // compaction, and periodically.
        let all = seen.was_reset || seen.stored.is_rewritten || seen.changes % 500 == 0;
        let floor = if all { 0 } else { old_end };
        if all {
            check_replica(&facts, &mut found);
        } else {
            check_marks(&facts, &mut found);
        }
        let incarnation = u64::from(self.nodes[node].incarnation);
        self.checks.watch.observe(incarnation, &facts, &mut found);
        let shows_commits = seen.leads || self.follows_damaged_leader(node, id, seen);
        if shows_commits && !self.checks.losses.ended(id, seen.leader_epoch) {
            let known = self.checks.committed.batches(id).len();
            self.checks.committed.observe(&facts, &mut found);
            for batch in &self.checks.committed.batches(id)[known..] {
                self.clients.promises.stored(id, batch, &mut found);
            }
        }
        for ((other, of), theirs) in &self.checks.seen {
            if *of == id && *other != node && self.is_current(*other, theirs) {
                let theirs = facts_of(theirs, self.nodes[*other].id, id);
                check_pair(&facts, &theirs, floor, &mut found);
            }
        }
        self.found(found);
        self.fold_groups(node, id);
        self.check_members(id);
    }

    /// Returns whether a replica is in sync with a leader that has lost files. The checks do not
    /// read that leader's log, so only its followers show which records it commits.
    fn follows_damaged_leader(&self, node: usize, id: PartitionId, seen: &ReplicaState) -> bool {
        let leader = self.leader_of(id).map(|leader| &self.nodes[leader]);
        leader.is_some_and(|leader| leader.lost_files == Some(id) && leader.has_missing_records())
            && self
                .controllers
                .image()
                .partition(id)
                .is_some_and(|record| {
                    record.leader_epoch().get() == seen.leader_epoch
                        && record.isr().contains(&self.nodes[node].id)
                })
    }

    fn is_current(&self, node: usize, seen: &ReplicaState) -> bool {
        let at = &self.nodes[node];
        at.broker.is_some()
            && at.incarnation == seen.incarnation
            && !seen.unreadable
            && !at.degraded
    }

    /// Checks the whole log of every replica, on its own and against all other replicas (guarantee
    /// `recovery-after-faults`).
    pub(crate) fn check_all(&mut self) {
        let mut found = Vec::new();
        let current: Vec<_> = self
            .checks
            .seen
            .iter()
            .filter(|((node, _), seen)| self.is_current(*node, seen))
            .map(|((node, id), seen)| facts_of(seen, self.nodes[*node].id, *id))
            .collect();
        for (place, one) in current.iter().enumerate() {
            check_replica(one, &mut found);
            let same =
                |other: &&ottla_invariants::ReplicaFacts<'_>| other.partition == one.partition;
            for other in current[..place].iter().filter(same) {
                check_pair(one, other, 0, &mut found);
            }
        }

        self.found(found);
    }
}

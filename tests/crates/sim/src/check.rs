//! Invariant checks, run after every event that may have changed a replica or the metadata.

mod full_logs;

use ottla_invariants::{Violation, check_marks, check_pair, check_replica};
use ottla_metadata::Image;
use ottla_types::PartitionId;

use crate::{
    disks::Disk,
    mix::FaultKind,
    originals::Stored,
    state::replicas::{ReplicaState, facts_of, is_unchanged, refreshed},
    world::World,
};

impl World {
    /// Checks the replicas of one node after its broker has run.
    pub(crate) fn check_node(&mut self, node: usize) {
        self.check_failed_disk(node);
        if self.params.mix.has_recovery() {
            return self.note_offsets(node);
        }
        let has_refilled = self.count_cleaning(node);
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        let incarnation = self.nodes[node].incarnation;
        let mut replicas = broker.replicas();
        replicas.retain(|replica| !self.nodes[node].is_missing_records(replica));
        // Stop tracking replicas that were reassigned away from this node.
        let recovered = self.nodes[node].recovered;
        let (broker, watch) = (self.nodes[node].id, &mut self.watch);
        self.seen.retain(|(of, id), seen| {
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
                .seen
                .get(&key)
                .filter(|seen| seen.incarnation == incarnation);
            let was = was.and_then(|seen| seen.identity.as_ref());
            if was.is_some_and(|was| !was.ptr_eq(&replica.identity)) {
                self.seen.remove(&key);
                self.watch.forget_replica(self.nodes[node].id, replica.id);
            }
            let known = self.seen.get(&key);
            if known.is_some_and(|seen| is_unchanged(seen, incarnation, &replica)) {
                continue;
            }
            let known = self.seen.remove(&key).unwrap_or_default();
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
                .compaction
                .as_mut()
                .map(|compaction| compaction.originals_at(self.now));
            let seen = refreshed(known, incarnation, &replica, originals);
            if seen.unreadable && !replica.failed {
                let message = format!("broker {} {} cannot be read", node + 1, replica.id);
                self.violated("S-7", message);
            }
            self.compare(node, replica.id, &before, &seen, has_refilled);
            self.check_local_start(node, replica.id, &seen);
            self.note_retention(replica.id, &seen);
            self.fold_transactions(&replica);
            self.check_keys(node, replica.id, &before, &seen);
            self.seen.insert(key, seen);
            self.check_transactions(node, &replica, before.leads);
            self.check_partition(node, replica.id, before.log_end);
        }
    }

    /// Notes only what faults aim at. The checks of replicas know no logs that come from elsewhere.
    fn note_offsets(&mut self, node: usize) {
        let at = &self.nodes[node];
        let (incarnation, replicas) = (
            at.incarnation,
            at.broker.as_ref().map(|broker| broker.replicas()),
        );
        for replica in replicas.unwrap_or_default() {
            let (start, end) = (replica.log_start_offset.get(), replica.log_end_offset.get());
            let seen = self.seen.entry((node, replica.id)).or_default();
            let before = if seen.incarnation == incarnation {
                seen.log_end
            } else {
                end
            };
            (seen.incarnation, seen.log_start, seen.log_end) = (incarnation, start, end);
            seen.stored.marks = replica
                .reader
                .map(|reader| reader.cleaner_marks())
                .unwrap_or_default();
            if end < before {
                self.trigger(FaultKind::PowerCutAfterTruncation, node);
            }
            if start == end && end != before {
                self.trigger(FaultKind::StopAfterReset, node);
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
        has_refilled: bool,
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
            self.trigger(FaultKind::PowerCutAfterTruncation, node);
            if before.log_start == before.log_end {
                // An empty log was reset, so no records were lost. R-4 still applies if it is in
                // the ISR.
                self.trace.reach("an empty replica was reset");
            } else if after.log_end < before.high_watermark && self.is_corrupt(node, id) {
                self.trace.reach("a corrupt replica was reset");
            } else if after.log_end < before.high_watermark
                && !(has_refilled && self.may_refill(node, id, before))
                && !(self.had_unclean_election(id)
                    && self.losses.permits_truncation(id, node, after.leader_epoch))
            {
                let (end, mark) = (after.log_end, before.high_watermark);
                let message = format!(
                    "broker {} {id} truncates to {end}, below high watermark {mark}",
                    node + 1
                );
                self.violated("R-7", message);
            }
        }
        if after.segments > before.segments && !self.faults_ended {
            self.nodes[node].disks.iter_mut().for_each(Disk::on_roll);
        }
        if after
            .rolled_at
            .is_some_and(|offset| (before.flushed..after.flushed).contains(&offset))
        {
            self.trigger(FaultKind::PowerCutAfterRoll, node);
        }
        let is_emptied = after.log_start == after.log_end && after.log_end != before.log_end;
        if before.incarnation == after.incarnation && is_emptied {
            self.trigger(FaultKind::StopAfterReset, node);
        }
        self.losses.adopted(id, node, after);
        if after.leads && !before.leads {
            self.trace.reach("a replica became leader");
            self.retry_first_batches(id);
        }
        let same_leadership =
            before.leads && after.leads && before.leader_epoch == after.leader_epoch;
        // If the leader skipped a partition epoch, it may have committed under an ISR that was
        // never observed here.
        let all_seen = after.partition_epoch <= before.partition_epoch + 1;
        let too_few = all_seen && before.isr.max(after.isr) < self.params.min_isr;
        if same_leadership && too_few && after.high_watermark > before.high_watermark {
            let (from, to, isr) = (before.high_watermark, after.high_watermark, after.isr);
            let broker = node + 1;
            let message = format!("broker {broker} {id} commits {from}..{to} with {isr} in sync");
            self.violated("R-3", message);
        }
        let (now, p) = (self.now, id.partition);
        if before.leads != after.leads || before.leader_epoch != after.leader_epoch {
            self.trace.line(now, || {
                let role = if after.leads { "leads" } else { "follows" };
                let (epoch, start, hw, end) = (
                    after.leader_epoch,
                    after.log_start,
                    after.high_watermark,
                    after.log_end,
                );
                format!(
                    "broker {} p{p} {role} in {epoch}: {start} hw {hw} end {end}",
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

    fn had_unclean_election(&self, id: PartitionId) -> bool {
        self.controllers
            .image()
            .partition(id)
            .is_none_or(|record| record.last_unclean_epoch().is_some())
    }

    /// Returns whether a replica may discard its log because it has missed tombstones. An eligible
    /// leader replica (ELR) may not.
    fn may_refill(&self, node: usize, id: PartitionId, seen: &ReplicaState) -> bool {
        let record = self.controllers.image().partition(id);
        let broker = self.nodes[node].id;
        let is_eligible = record
            .is_some_and(|record| record.elr().contains(&broker) && !record.is_offline_on(broker));
        let compaction = self.compaction.as_ref();
        !is_eligible
            && compaction
                .is_some_and(|compaction| compaction.originals.may_refill(id, seen.log_end))
    }

    /// Checks a changed replica on its own and against the partition's other replicas.
    fn check_partition(&mut self, node: usize, id: PartitionId, old_end: i64) {
        let mut found = Vec::new();
        let Some(seen) = self.seen.get(&(node, id)).filter(|seen| !seen.unreadable) else {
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
        self.watch.observe(incarnation, &facts, &mut found);
        let shows_commits = seen.leads || self.follows_damaged_leader(node, id, seen);
        if shows_commits && !self.losses.ended(id, seen.leader_epoch) {
            let known = self.committed.batches(id).len();
            self.committed.observe(&facts, &mut found);
            for batch in &self.committed.batches(id)[known..] {
                self.clients.promises.stored(id, batch, &mut found);
            }
        }
        for ((other, of), theirs) in &self.seen {
            if *of == id && *other != node && self.is_current(*other, theirs) {
                let theirs = facts_of(theirs, self.nodes[*other].id, id);
                check_pair(&facts, &theirs, floor, &mut found);
            }
        }
        self.found(found);
        self.fold_groups(node, id);
        self.check_members(id);
    }

    /// Returns whether a replica is in sync with a leader that has lost files. That leader's log is not
    /// observed, so only its followers show what it commits.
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

    /// Checks that the leader and every other ISR member hold all committed records,
    /// flushed to disk in flush mode `ack`.
    pub(crate) fn check_members(&mut self, id: PartitionId) {
        let image = self.controllers.image();
        let Some(record) = image.partition(id) else {
            return;
        };
        if record.leader().is_none() && self.losses.rewound.contains_key(&id) {
            return;
        }
        let mut found = Vec::new();
        let end = self.committed.end(id);
        for (node, at) in self.nodes.iter().enumerate() {
            if !record.isr().contains(&at.id)
                || (record.is_offline_on(at.id) && record.leader().is_none())
            {
                continue;
            }
            let Some(seen) = self.seen.get_mut(&(node, id)) else {
                continue;
            };
            let registered = image.broker(at.id).map(|broker| broker.epoch);
            let own = at
                .broker
                .as_ref()
                .and_then(|broker| broker.link().broker_epoch());
            if own.is_none()
                || own != registered
                || at.incarnation != seen.incarnation
                || seen.unreadable
            {
                continue;
            }
            let facts = facts_of(seen, at.id, id);
            let leads = record.leader() == Some(at.id);
            let is_behind_bucket = record.possible_loss()
                && image
                    .remote_log(id)
                    .is_some_and(|log| log.end.get() > seen.log_end);
            if leads && !seen.leads && (self.losses.rewound.contains_key(&id) || is_behind_bucket) {
                continue; // It skips to the end of the bucket when it takes the role.
            }
            if leads && seen.leads && seen.leader_epoch == record.leader_epoch().get() {
                let promises = &self.clients.promises;
                promises.led_from(id, seen.log_start, &mut found);
            }
            let statement = if leads { "R-5" } else { "R-4" };
            let floor = seen.verified_up_to;
            self.committed
                .check_holds(statement, &facts, floor, &mut found);
            if !self.params.page && seen.flushed < end {
                found.push(Violation::new(
                    "R-3",
                    format!(
                        "broker {} {id} has flushed up to {}, committed is {end}",
                        at.id, seen.flushed
                    ),
                ));
            }
            seen.verified_up_to = end;
        }
        self.found(found);
    }

    /// Checks the partition changes made by one controller command.
    pub(crate) fn check_decision(&mut self, before: &Image, after: &Image) {
        let mut found = Vec::new();
        let mut changed = Vec::new();
        for (id, record) in after.partitions() {
            let old = before.partition(id);
            if old == Some(record) {
                continue;
            }
            changed.push(id);
            self.watch
                .named(id, record.leader_epoch().get(), record.leader(), &mut found);
            self.track_data_loss(id, record);
            let was_recovering = old
                .or(before.retained_partition(id))
                .is_some_and(|old| old.recovering());
            if record.recovering()
                && !was_recovering
                && !record.possible_loss()
                && !self.losses.may_need_operator.contains(&id)
            {
                found.push(Violation::new(
                    "R-15",
                    format!("{id} was elected uncleanly"),
                ));
            }
            let Some(old) = old else { continue };
            self.check_move(id, old, record);
            if record.isr().len() < old.isr().len() {
                self.trace.reach("an isr shrank");
            } else if record.isr().len() > old.isr().len() {
                self.trace.reach("an isr grew");
            }
            if record.leader_epoch() != old.leader_epoch() {
                self.trace.reach("a leader was elected");
                if record
                    .leader()
                    .is_some_and(|leader| !old.isr().contains(&leader))
                {
                    self.trace
                        .reach("a leader was elected from outside the isr");
                }
            }
            if record.leader().is_none() && old.leader().is_some() {
                self.trace.reach("a partition lost its leader");
            }
            if old.awaits_all_logs() && record.leader().is_some() {
                self.trace
                    .reach("a leader was elected after a quorum recovery");
            }
            for broker in old.replicas() {
                if old.is_offline_on(*broker) && !record.is_offline_on(*broker) {
                    self.trace.reach(if record.refilling().contains(broker) {
                        "an offline replica was rebuilt"
                    } else {
                        "an offline replica was found"
                    });
                }
            }
            if old
                .challenge()
                .is_some_and(|challenge| record.leader() == Some(challenge.challenger))
            {
                self.trace.reach("a challenger was elected");
            }
            if !record.elr().is_empty() {
                self.trace.reach("eligible leader replicas existed");
            }
            if record.replicas() != old.replicas() {
                self.trace.reach("replicas were reassigned");
                // A replica that has missed an outage keeps its log when it is removed.
                self.may_have_strays |= old
                    .uncompared()
                    .iter()
                    .any(|broker| !record.replicas().contains(broker));
            }
        }
        self.found(found);
        for id in changed {
            self.check_members(id);
        }
    }

    /// Checks that a crashing broker leaves no clean-shutdown marker (S-5).
    pub(crate) fn check_marker(&mut self, node: usize) {
        let has_marker = |disk: &Disk| {
            disk.files
                .content(&disk.path.join(".kafka_cleanshutdown"))
                .is_some()
        };
        let log_dirs = self.nodes[node]
            .broker
            .iter()
            .flat_map(|broker| broker.handle().log_dirs());
        let working = Vec::from_iter(log_dirs.filter(|dir| !dir.failed).map(|dir| dir.path));
        if self.nodes[node]
            .disks
            .iter()
            .any(|disk| working.contains(&disk.path) && has_marker(disk))
        {
            let id = self.nodes[node].id;
            self.violated("S-5", format!("broker {id} crashed with a clean marker"));
        }
    }

    /// Checks that a broker never writes to a disk after it has failed (S-6).
    ///
    /// In runs with consumer groups, only writes after the broker has detected the failure count: a
    /// coordinator checkpoint may hit the failure first and does not report it.
    fn check_failed_disk(&mut self, node: usize) {
        let at = &mut self.nodes[node];
        let Some(broker) = &at.broker else { return };
        let is_written = at.disks.iter_mut().any(|disk| {
            let calls = disk.files.calls_after_failure();
            if calls == 0 {
                return false;
            }
            let log_dirs = broker.handle().log_dirs();
            let is_known = log_dirs
                .iter()
                .any(|dir| dir.path == disk.path && dir.failed);
            let is_exact = self.params.groups.is_none() && disk.calls_before_detection.is_none();
            is_exact || (is_known && calls > *disk.calls_before_detection.get_or_insert(calls))
        });
        if is_written {
            let message = format!("broker {} writes to a disk that has failed", at.id);
            self.violated("S-6", message);
        }
    }
}

//! The final phase of a run: faults stop and the cluster must converge (guarantee
//! `recovery-after-faults`).

use ottla_storage::testing::Faults;
use ottla_types::PartitionId;

use crate::{
    cluster::crashes::End,
    event::Event,
    node::leading_node,
    params::{MS, Micros, SECOND},
    world::World,
};

/// Time allowed for the cluster to converge after the last fault (guarantee
/// `recovery-after-faults`).
const HEAL_LIMIT: Micros = 60 * SECOND;
/// Time allowed for compaction to finish (guarantee `compaction-keeps-latest`). A throttled cleaner
/// whose map holds seven keys needs hundreds of passes.
const CLEAN_LIMIT: Micros = 600 * SECOND;

impl World {
    /// Ends all faults and restarts every broker that is down.
    pub(crate) fn end_faults(&mut self) {
        self.faults.ended = true;
        self.faults.ended_at = self.now;
        self.trace.line(self.now, || "FAULTS ENDED".to_owned());
        self.recover_quorum();
        self.faults.plan.clear();
        self.faults.armed.clear();
        self.net.repair_all();
        self.faults.active.clear();
        self.remount();
        for node in 0..self.nodes.len() {
            self.resume(node);
            // Let a controlled shutdown in progress finish, because the controller may already have
            // received the request. That broker restarts afterwards.
            // A directory that has stalled for too long stays failed until a restart.
            let mut dirs = self.nodes[node]
                .broker
                .iter()
                .flat_map(|broker| broker.handle().log_dirs());
            let failing = dirs.any(|dir| dir.failed) || self.nodes[node].has_failing_disk();
            self.nodes[node].sync_delays.fill(0);
            self.nodes[node].blocked_shard = None;
            for disk in self.nodes[node].all_disks_mut() {
                disk.change_faults(|faults| *faults = Faults::default());
            }
            if failing || self.nodes[node].broker.is_none() {
                self.end(node, End::Kill, 100 * MS);
            }
        }
        self.controllers_elected(self.controllers.term);
        self.queue
            .put(self.now + 2 * SECOND, Event::CheckConvergence);
    }

    /// Ends the run if the cluster has converged, or reports `recovery-after-faults` once the time
    /// limit has passed.
    pub(crate) fn check_convergence(&mut self) {
        // Another period of faults has begun.
        if !self.faults.ended {
            return;
        }
        self.clients.stopping = true;
        self.end_maintenance();
        if self.params.mix.has_recovery() {
            self.elect_in_calm_cluster();
            return self.queue.put(self.now + SECOND, Event::CheckConvergence);
        }
        self.elect_as_operator();
        let missing = self
            .checker()
            .remaining_demotion()
            .or_else(|| self.missing())
            .or_else(|| self.unfinished_move())
            .or_else(|| self.checker().unfinished_transaction())
            .or_else(|| self.unfinished_share_record())
            .or_else(|| self.checker().unfinished_upload());
        self.faults.has_converged |= missing.is_none();
        let missing = missing.or_else(|| self.checker().unfinished_compaction());
        if missing.is_none() {
            if !self.begin_absence() {
                self.finish();
            }
            return;
        }
        let limit = if self.faults.has_converged {
            CLEAN_LIMIT
        } else {
            HEAL_LIMIT
        };
        if self.now > self.faults.ended_at + limit {
            self.violated("recovery-after-faults", missing.unwrap_or_default());
            return;
        }
        self.queue.put(self.now + 200 * MS, Event::CheckConvergence);
    }

    /// Describes the first reason why the cluster has not converged, if any.
    fn missing(&mut self) -> Option<String> {
        if let Some(node) = (0..self.nodes.len()).find(|node| self.has_corruption(*node)) {
            return Some(format!("broker {} keeps damaged records", node + 1));
        }
        if !self.has_topic() || self.topics.is_undeleting {
            return Some("a topic has not been created, undeleted or imported".to_owned());
        }
        for (id, record) in self.controllers.image().partitions() {
            if record.leader().is_none() {
                return Some(format!("{id} has no leader: {record:?}"));
            }
            let moving =
                !record.adding_replicas().is_empty() || !record.removing_replicas().is_empty();
            if record.isr().len() < record.replicas().len() || moving {
                return Some(format!("{id} is not in sync: {record:?}"));
            }
            for (node, at) in self.nodes.iter().enumerate() {
                if !record.replicas().contains(&at.id) {
                    continue;
                }
                let Some(seen) = self.checks.seen.get(&(node, id)) else {
                    return Some(format!("{id} is not at broker {}", at.id));
                };
                // The final read needs a leader that knows its role.
                if record.leader() == Some(at.id) && !seen.leads {
                    return Some(format!("broker {} has yet to lead {id}", at.id));
                }
                let end = self.checks.committed.end(id);
                if seen.high_watermark != seen.log_end || seen.log_end != end {
                    let hw = seen.high_watermark;
                    let log_end = seen.log_end;
                    let id = at.id;
                    return Some(format!(
                        "broker {id}: hw {hw}, end {log_end}, committed {end}"
                    ));
                }
            }
        }
        if let Some(leftover) = self.leftover() {
            return Some(leftover);
        }
        if let Some(missing) = self.unsettled_group() {
            return Some(missing);
        }
        let busy = self.clients.producers.iter().position(|p| !p.is_idle());
        if let Some(client) = busy {
            return Some(format!("client {client} waits for responses"));
        }
        let reader = self.clients.readers.iter().find(|reader| {
            reader.position < self.checks.committed.end(reader.id)
                || !self.partitions.contains(&reader.id)
        });
        reader.map(|reader| {
            format!(
                "a consumer is stuck at {} of {}",
                reader.position, reader.id
            )
        })
    }

    /// Returns the partition's leader according to the controller. Replica snapshots may still show
    /// a dead former leader.
    pub(crate) fn leader_of(&self, id: PartitionId) -> Option<usize> {
        leading_node(&self.nodes, self.controllers.image(), id)
    }

    /// Runs the final checks: compares all logs, reads them as a consumer and verifies the client
    /// history.
    fn finish(&mut self) {
        self.done = true;
        self.checker().check_all();
        self.checker().check_whole_strays();
        (0..self.nodes.len()).for_each(|node| self.checker().check_alarms(node));
        let mut found = Vec::new();
        let logs = self.final_read();
        self.checker().check_tiered_keys();
        self.final_committed_read();
        std::mem::take(&mut self.clients.journal).verify(&mut found);
        for (id, start, read) in logs {
            let leader = self.leader_of(id);
            if let Some(seen) = leader.and_then(|node| self.checks.seen.get(&(node, id))) {
                let batches = if self.params.has_bucket() {
                    &read
                } else {
                    &seen.batches
                };
                self.clients.promises.finish(id, start, batches, &mut found);
            }
        }
        self.found(found);
    }
}

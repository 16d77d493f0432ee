//! What the cluster's metadata says about a replica.

use ottla_metadata::{DiskFault, Image, PartitionRecord};
use ottla_replication::{
    Assignment, Fitness, LogBounds, Registered,
    tail::{Elections, Outage},
};
use ottla_types::{BrokerId, FlushMode, Offset};

use super::{inherit::Inheritance, remote::Remote};
use crate::{
    api::LeaderHint, config::settings::TopicSettings, disk::Writer,
    published::view::PartitionHandle,
};

/// Partition metadata that the replication state machine does not track.
#[derive(Default)]
pub(super) struct Metadata {
    pub(super) leader: LeaderHint,
    /// Whether the leader counts only flushed offsets. If so, followers must flush every append
    /// too.
    pub(super) leader_flushes: bool,
    /// The replica count that caps `min.insync.replicas`.
    pub(super) replication_factor: usize,
    /// Eligible leader replicas: outside the ISR, but electable without data loss (KIP-966).
    pub(super) elr: Vec<BrokerId>,
    pub(super) elections: Elections,
    /// Whether this replica is in the ISR or the ELR, and so must keep every committed record.
    pub(super) is_electable: bool,
    /// Whether this replica may serve consumers as a follower.
    pub(super) may_serve: bool,
    /// Whether this broker is demoted.
    pub(super) is_demoted: bool,
    /// Whether the topic is internal, and so replicates on a nearly full disk (guarantee
    /// `full-disk-tolerance`).
    pub(super) is_internal: bool,
    pub(super) inheritance: Inheritance,
    pub(super) remote: Remote,
}

impl Metadata {
    pub(super) fn update(
        &mut self,
        local: BrokerId,
        handle: &PartitionHandle,
        image: &Image,
        record: &PartitionRecord,
    ) {
        let topic = &*handle.topic;
        self.leader = record
            .leader()
            .map(|leader| (leader, record.leader_epoch()));
        let leader = record.leader().and_then(|leader| image.broker(leader));
        self.leader_flushes = leader.is_some_and(|leader| {
            image.flush_mode(topic, leader.broker_id, leader.default_flush_mode) == FlushMode::Fsync
        });
        self.is_internal = image.internal_topics.contains_key(topic);
        self.elr = record.elr().to_vec();
        self.elections = elections(record, local);
        self.is_electable = record.is_complete_on(local);
        self.may_serve = may_serve(image, record, local);
        self.is_demoted = is_demoted(image, record, local);
        let mirror = image.mirror_bounds(handle.id);
        self.inheritance.update(record, mirror);
    }

    /// Returns whether a broker other than `local` leads the partition.
    pub(super) fn has_other_leader(&self, local: BrokerId) -> bool {
        self.leader.is_some_and(|(leader, _)| leader != local)
    }

    /// Returns the kind of writer for this replica's appends as a follower, which determines how
    /// much disk space must stay free.
    pub(super) fn replica_writer(&self) -> Writer {
        if self.is_internal {
            Writer::Internal
        } else {
            Writer::Follower
        }
    }

    pub(super) fn missed_outage(&self) -> Option<Outage> {
        // Outages do not matter for a mirror: it has acknowledged no records to producers, and its
        // log has the source's leader epochs, which cannot be compared with this cluster's.
        let is_mirror = self.inheritance.is_mirror();
        self.elections.outage.filter(|_| !is_mirror)
    }

    pub(super) fn log_bounds(&self, settings: &TopicSettings) -> LogBounds {
        // An internal topic's leader continues its local log even if the bucket has more, because
        // coordinators cannot read from the bucket.
        let remote = self
            .remote
            .get()
            .filter(|remote| !self.is_internal && !settings.drops_history(&remote.log));
        let bucket_end = remote.map_or(Offset::ZERO, |remote| remote.log.end);
        self.inheritance.log_bounds(bucket_end)
    }
}

/// Converts the partition's metadata into the input of the replication state machine.
pub(super) fn assignment(image: &Image, record: &PartitionRecord, bounds: LogBounds) -> Assignment {
    let is_demoted = |id| is_demoted(image, record, id);
    let registered = record.replicas().iter().filter_map(|id| {
        let broker = image.brokers.get(id)?;
        let eligible = broker.in_service() && !record.is_offline_on(*id);
        let fitness = if !is_demoted(*id) {
            Fitness::Fit
        } else if record.reassignment_needs(*id, is_demoted) {
            Fitness::DemotedButNeeded
        } else {
            Fitness::Demoted
        };
        Some((
            *id,
            Registered {
                epoch: broker.epoch,
                eligible,
                fitness,
            },
        ))
    });
    Assignment {
        replicas: record.replicas().to_vec(),
        isr: record.isr().to_vec(),
        leader: record.leader(),
        leader_epoch: record.leader_epoch(),
        partition_epoch: record.partition_epoch(),
        recovering: record.recovering(),
        registered: registered.collect(),
        bounds,
    }
}

/// Returns whether the metadata shows a replica's broker or disk as demoted. The leader cannot rely
/// on the follower to report that itself, because the follower's shard may be blocked.
fn is_demoted(image: &Image, record: &PartitionRecord, broker_id: BrokerId) -> bool {
    image.broker(broker_id).is_some_and(|broker| {
        let is_marked = record.disk_fault(broker_id) == Some(&DiskFault::Full);
        broker.demotion().is_some() || (is_marked && !broker.demotions.is_empty())
    })
}

/// Returns the election history with which a follower on `broker_id` decides whether it may
/// truncate.
fn elections(record: &PartitionRecord, broker_id: BrokerId) -> Elections {
    let outage = record.missed_outage(broker_id).map(|missed| Outage {
        ended_in: missed.ended_in,
        witnesses: missed.witnesses.len(),
    });
    Elections {
        outage,
        last_unclean_epoch: record.last_unclean_epoch(),
        is_longest_log: record.possible_loss(),
    }
}

/// Returns whether the metadata lets `broker` serve consumers as a follower: it is in sync and not
/// offline, the broker is not demoted, and neither the replica nor the broker is leaving.
fn may_serve(image: &Image, record: &PartitionRecord, broker: BrokerId) -> bool {
    record.isr().contains(&broker)
        && !record.is_offline_on(broker)
        && !record.removing_replicas().contains(&broker)
        && image
            .broker(broker)
            .is_some_and(|own| own.in_service() && own.demotion().is_none())
}

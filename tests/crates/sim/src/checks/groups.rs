//! Feeds the committed records of the offsets topic to the group invariant checker.

use ottla_coordinator::{OffsetsRecord, partition_for_group};
use ottla_records::{batches, decode_records};
use ottla_types::{Offset, PartitionId};

use super::Checker;
use crate::{models::group_promises, params::MS};

impl Checker<'_> {
    /// Reads newly committed records of an offsets topic partition into the invariant checker.
    pub(super) fn fold_groups(&mut self, node: usize, id: PartitionId) {
        let end = self.checks.committed.end(id);
        let Some(from) = self.groups.folded.get(&id).copied() else {
            return;
        };
        let Some(broker) = self.nodes[node].broker.as_ref().filter(|_| from < end) else {
            return;
        };
        let replicas = broker.replicas();
        let replica = replicas.iter().find(|replica| replica.id == id);
        let Some(reader) = replica.and_then(|replica| replica.reader.as_ref()) else {
            return;
        };
        let mut position = from;
        let mut records = Vec::new();
        while position < end {
            let from = Offset::saturating(position);
            let upper = Offset::saturating(end);
            let Ok((bytes, _)) = reader.read(from, upper, 1 << 20, true) else {
                return;
            };
            let before = position;
            for (header, batch) in batches(&bytes).flatten() {
                if header.first_offset().get() >= position {
                    // The transaction checks cover the batches that have a producer id.
                    if header.producer_id < 0 {
                        records.extend(decode_records(batch, 1 << 20).unwrap_or_default());
                    }
                    position = header.next_offset().get();
                }
            }
            if position == before {
                return;
            }
        }
        self.groups.folded.insert(id, position);
        for record in records {
            let key = record.key.as_deref().unwrap_or_default();
            if let Ok(Some(record)) = OffsetsRecord::decode(key, record.value.as_deref()) {
                self.fold_record(record);
            }
        }
    }

    fn fold_record(&mut self, record: OffsetsRecord) {
        let retention_ms = self.params.groups.as_ref().map_or(0, |g| g.retention_ms);
        let mut found = Vec::new();
        let promises = &mut self.groups.promises;
        match record {
            OffsetsRecord::Membership { .. }
            | OffsetsRecord::Owner { .. }
            | OffsetsRecord::Share(_) => {}
            OffsetsRecord::Group { group_id, value } => {
                if value.is_none() {
                    self.trace.reach("a group was removed");
                }
                let record = value.map(|value| {
                    let members = value.members.iter();
                    let names = members.map(|member| name_of(&member.member_id).to_owned());
                    (value.generation.get(), names.collect())
                });
                promises.logged(&group_id, record, &mut found);
            }
            OffsetsRecord::Offset {
                group_id,
                partition,
                value: Some(value),
                ..
            } => {
                let partition = partition.get();
                let topic = value.topic_id;
                promises.offset_logged(&group_id, partition, topic, value.offset);
            }
            OffsetsRecord::Offset {
                group_id,
                partition,
                value: None,
                ..
            } => {
                self.trace.reach("an offset expired");
                let least = retention_ms - retention_ms / 50; // Allow for clock drift.
                let now_ms = self.now / MS;
                promises.offset_removed(&group_id, partition.get(), now_ms, least, &mut found);
            }
        }
        self.found(found);
    }

    /// Returns a group's offsets topic partition and the latest leader epoch that had an active
    /// coordinator.
    pub(crate) fn served(&self, group: &str) -> Option<(PartitionId, i32)> {
        let count = i32::try_from(self.groups.folded.len()).ok()?;
        let partition = partition_for_group(group, count);
        let mut all = self.groups.folded.keys();
        let id = *all.find(|id| id.partition == partition)?;
        let activated = self
            .groups
            .activated
            .iter()
            .filter(|activated| activated.2 == id);
        Some((id, activated.map(|activated| activated.3).max()?))
    }

    /// Checks that each newly active coordinator has loaded all records committed in earlier leader
    /// epochs (guarantee `committed-offsets-survive`).
    pub(crate) fn check_coordinators(&mut self, node: usize) {
        let at = &self.nodes[node];
        let Some(groups) = &at.groups else { return };
        let mut found = Vec::new();
        for activated in groups.runtime.active_partitions() {
            let epoch = activated.leader_epoch.get();
            if !self
                .groups
                .activated
                .insert((node, at.incarnation, activated.id, epoch))
            {
                continue;
            }
            self.trace.reach("a coordinator began to serve");
            let batches = self.checks.committed.batches(activated.id).iter().rev();
            let earlier = batches.skip_while(|batch| batch.leader_epoch >= epoch);
            let committed = earlier.map(|batch| batch.next).next().unwrap_or(0);
            let partition = activated.id.to_string();
            let applied = activated.applied.get();
            let now = self.now;
            let id = at.id;
            self.trace.line(now, || {
                format!("broker {id} coordinates {partition} in {epoch} from {applied} on")
            });
            group_promises::Groups::serves(&partition, applied, committed, &mut found);
        }
        self.found(found);
    }
}

/// Returns the client name in a member id, without the unique suffix.
pub(crate) fn name_of(member_id: &str) -> &str {
    member_id.split('-').next().unwrap_or_default()
}

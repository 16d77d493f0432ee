//! Replays the copies of the source's coordinator topics up to the last consistent cut, and has
//! this cluster's coordinators store the resulting offsets and transactional ids.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinator::{
    OffsetKey, SourceState, StateTopic,
    transaction::{ImportProducer, TxnMetadata},
};
use ottla_metadata::Image;
use ottla_mutants::{Mutant, active};
use ottla_types::{BrokerId, Offset, PartitionId, PartitionIndex, ProducerId, TopicId};

use crate::{
    context::{CALL_TIMEOUT, Context, MirrorError},
    member,
    protocol::{Call, GroupImport, Reply, Skipped, SourceOffset},
    source::{Offsets, Partitions, is_data, partitions},
};

/// The maximum number of groups or transactional ids in one call to a coordinator's broker, which
/// bounds the size and duration of the call.
const ITEMS_PER_CALL: usize = 256;

/// The source's groups and transactional ids, and how far they have been imported.
#[derive(Default)]
pub(crate) struct Groups {
    state: SourceState,
    /// How far each copied coordinator partition has been replayed.
    positions: Offsets,
    /// The partition count of each mirrored topic at the last import. When this changes, all
    /// offsets are imported again, so that a new partition gets the offsets that were replayed
    /// earlier.
    topics: BTreeMap<TopicId, usize>,
    /// The mirrored topics that the source still had in the last round. For any other topic, groups
    /// keep their offsets here even if the source deletes them.
    present: BTreeSet<TopicId>,
    skipped: BTreeMap<String, Skipped>,
    /// The committed offsets that were beyond the consistent cut on the source, and were therefore
    /// capped here. Each is imported again once the consistent cut reaches the source's offset.
    held_offsets: BTreeMap<OffsetKey, Awaited>,
    /// The share group states that were capped at the consistent cut, and are imported again once
    /// it reaches the source's position.
    held_shares: BTreeMap<(String, PartitionId), Awaited>,
}

/// The offset that a partition's consistent cut must reach before a capped position is imported in
/// full.
#[derive(Clone, Copy)]
struct Awaited {
    id: PartitionId,
    end: Offset,
}

impl Groups {
    /// Returns the source's coordinator state as of the consistent cut that [`Groups::replay`] last
    /// reached.
    pub(crate) fn state(&self) -> &SourceState {
        &self.state
    }

    /// Describes the groups and transactional ids that differ from the source's.
    pub(crate) fn notices(&self) -> impl Iterator<Item = String> {
        self.skipped.iter().map(|(id, skipped)| match skipped {
            Skipped::InUse => format!("the group {id} is in use here, and keeps its own offsets"),
            Skipped::Refused(message) => message.clone(),
        })
    }

    /// Imports the group offsets that have changed up to the last consistent cut. Returns one of
    /// the groups whose offsets in a mirrored topic changed since the last successful call, if any.
    pub(crate) async fn sync(
        &mut self,
        cx: &Context,
        mirror: &str,
        image: &Image,
        present: &Partitions,
    ) -> Result<Option<String>, MirrorError> {
        self.replay(cx, mirror, image).await?;
        self.present = present.keys().map(|id| id.topic_id).collect();
        let topics = image
            .topics_of_mirror(mirror)
            .map(|(id, topic)| (id, topic.bounds.len()));
        let topics = BTreeMap::from_iter(topics);
        if topics != self.topics {
            self.state.mark_changed();
            self.topics = topics;
        }
        if !active(Mutant::HeldOffsetsForgotten) {
            self.release_held(image);
        }
        let refused = self
            .skipped
            .iter()
            .filter(|(_, skipped)| matches!(skipped, Skipped::Refused(_)));
        let refused = BTreeSet::from_iter(refused.map(|(id, _)| id.clone()));
        self.skipped.retain(|id, _| !refused.contains(id));
        self.state.mark_groups_changed(&refused);
        self.import(cx, mirror, image).await
    }

    /// Imports all groups and transactional ids for a promotion. `is_final` means a planned
    /// promotion. Returns the open transactions that the partition leaders must commit, and the
    /// source's highest transactional producer id.
    pub(crate) async fn finish(
        &mut self,
        cx: &Context,
        mirror: &str,
        image: &Image,
        is_final: bool,
    ) -> Result<(Vec<(PartitionId, ProducerId)>, Option<ProducerId>), MirrorError> {
        self.replay(cx, mirror, image).await?;
        self.state.finish();
        self.skipped.clear();
        self.import(cx, mirror, image).await?;
        if is_final {
            self.require_all()?;
        } else {
            rewind(cx, mirror).await?;
        }
        let mut by_broker = BTreeMap::<BrokerId, Vec<_>>::new();
        for (id, state) in &self.state.transactions {
            let deadline = cx.now() + CALL_TIMEOUT;
            let broker = cx.transactions.find_coordinator(id, deadline).await;
            let import = ImportProducer::new(id.clone(), state, is_final);
            by_broker
                .entry(broker.map_err(|error| unavailable(&error))?)
                .or_default()
                .push(import);
        }
        for (broker, producers) in by_broker {
            for part in producers.chunks(ITEMS_PER_CALL) {
                self.store(cx, broker, import_call(mirror, image, Vec::new(), part))
                    .await?;
            }
        }
        if is_final {
            self.require_all()?;
        }
        let mut committed = Vec::new();
        for transaction in self.state.committing() {
            committed
                .extend(partitions_of(image, transaction).map(|id| (id, transaction.producer.id)));
        }
        let ids = self
            .state
            .transactions
            .values()
            .map(|transaction| transaction.producer.id);
        Ok((committed, ids.max()))
    }

    /// Schedules another import of the capped offsets that the consistent cut has now reached.
    fn release_held(&mut self, image: &Image) {
        fn reached<K: Clone>(held: &BTreeMap<K, Awaited>, image: &Image) -> Vec<K> {
            let reached = held.iter().filter(|(_, awaited)| {
                image
                    .mirror_bounds(awaited.id)
                    .is_none_or(|bounds| bounds.end >= awaited.end)
            });
            reached.map(|(key, _)| key.clone()).collect()
        }
        self.state
            .changed_offsets
            .extend(reached(&self.held_offsets, image));
        self.state
            .changed_shares
            .extend(reached(&self.held_shares, image));
    }

    /// Returns a problem message if some of the source's groups or transactional ids did not fit in
    /// memory.
    pub(crate) fn overflow(&self) -> Option<String> {
        let id = self.state.dropped.as_ref()?;
        Some(format!(
            "the source's groups and transactional ids need more memory than ottla.state.bytes.max, so the largest are not copied, such as {id}"
        ))
    }

    /// Fails if the state of a group or a transactional id could not be stored.
    pub(crate) fn require_all(&self) -> Result<(), MirrorError> {
        self.overflow()
            .map_or(Ok(()), |problem| Err(MirrorError::Refused(problem)))?;
        self.skipped.values().try_for_each(|skipped| match skipped {
            Skipped::InUse => Ok(()),
            Skipped::Refused(message) => Err(MirrorError::Refused(message.clone())),
        })
    }

    async fn store(
        &mut self,
        cx: &Context,
        broker: BrokerId,
        call: Call,
    ) -> Result<(), MirrorError> {
        if let Reply::Imported(skipped) = member::call(cx, broker, call).await? {
            self.skipped.extend(skipped);
        }
        Ok(())
    }

    pub(crate) async fn replay(
        &mut self,
        cx: &Context,
        mirror: &str,
        image: &Image,
    ) -> Result<(), MirrorError> {
        // Start over if the copy of a coordinator topic was deleted: that copy may have had records
        // that the source has lost.
        if self
            .positions
            .keys()
            .any(|id| image.mirror_bounds(*id).is_none())
        {
            *self = Groups::default();
        }
        for (id, partition) in partitions(image, mirror, |name| !is_data(name)) {
            let Some((topic, bounds)) =
                StateTopic::named(&partition.topic).zip(image.mirror_bounds(id))
            else {
                continue;
            };
            let state = &mut self.state;
            let position = self.positions.entry(id).or_default();
            let offsets = bounds.start.max(*position)..bounds.end;
            let apply = |header: &ottla_records::BatchHeader, batch: &[u8]| {
                state.shrink_to(cx.server.storage.state_bytes_max);
                state
                    .apply(topic, header, batch)
                    .map_err(|error| MirrorError::unreadable(topic, &error))?;
                *position = header.next_offset();
                Ok(())
            };
            member::scan(cx, id, offsets, apply).await?;
        }
        Ok(())
    }

    async fn import(
        &mut self,
        cx: &Context,
        mirror: &str,
        image: &Image,
    ) -> Result<Option<String>, MirrorError> {
        let changes = self.changes(mirror, image);
        let moved = changes.keys().next().cloned();
        let mut by_broker = BTreeMap::<BrokerId, Vec<_>>::new();
        for (group_id, mut group) in changes {
            let broker = cx
                .groups
                .find_coordinator(&group_id, cx.now() + CALL_TIMEOUT)
                .await;
            self.skipped.remove(&group_id);
            group.group_id = group_id;
            by_broker
                .entry(broker.map_err(|error| unavailable(&error))?)
                .or_default()
                .push(group);
        }
        for (broker, groups) in by_broker {
            for part in groups.chunks(ITEMS_PER_CALL) {
                let call = import_call(mirror, image, part.to_vec(), &[]);
                self.store(cx, broker, call).await?;
            }
        }
        self.state.changed_offsets.clear();
        self.state.changed_shares.clear();
        Ok(moved)
    }

    /// Returns the changed offsets and share group states of mirrored partitions, by group. Offsets
    /// beyond the consistent cut are capped at it.
    fn changes(&mut self, mirror: &str, image: &Image) -> BTreeMap<String, GroupImport> {
        let mut by_name = BTreeMap::new();
        let mut by_source_id = BTreeMap::new();
        for (topic_id, topic) in image.topics_of_mirror(mirror) {
            if is_data(&topic.source_name) {
                by_name.insert(&topic.source_name, (topic_id, topic.source_id));
                by_source_id.insert(topic.source_id, topic_id);
            }
        }
        let mut groups = BTreeMap::new();
        self.add_changed_offsets(image, &by_name, &mut groups);
        self.add_changed_shares(image, &by_source_id, &mut groups);
        groups
    }

    /// Adds the changed committed offsets to `groups`. `by_name` has the local id and the source's
    /// id of each mirrored topic.
    fn add_changed_offsets(
        &mut self,
        image: &Image,
        by_name: &BTreeMap<&String, (TopicId, Option<TopicId>)>,
        groups: &mut BTreeMap<String, GroupImport>,
    ) {
        for key @ (group_id, name, partition) in &self.state.changed_offsets {
            self.held_offsets.remove(key);
            let Some(&(topic_id, source_id)) = by_name.get(name) else {
                continue;
            };
            let Some(end) = cut_end(image, topic_id, *partition).map(Offset::get) else {
                continue;
            };
            // Ignore an offset that was committed for an earlier topic with the same name.
            let value = self
                .state
                .offset(key)
                .filter(|commit| commit.topic_id.is_none() || commit.topic_id == source_id);
            if let Some(commit) = value.filter(|commit| commit.offset > end) {
                let id = PartitionId {
                    topic_id,
                    partition: *partition,
                };
                let end = Offset::saturating(commit.offset);
                self.held_offsets.insert(key.clone(), Awaited { id, end });
            }
            let offset = value.map(|commit| SourceOffset {
                offset: commit.offset.min(end),
                leader_epoch: commit.leader_epoch.filter(|_| commit.offset <= end),
                metadata: commit.metadata.clone(),
            });
            if offset.is_none() && !self.present.contains(&topic_id) {
                continue;
            }
            groups.entry(group_id.clone()).or_default().offsets.push((
                name.clone(),
                *partition,
                offset,
            ));
        }
    }

    /// Adds the changed share group states to `groups`. `by_source_id` has the local id of each
    /// mirrored topic.
    fn add_changed_shares(
        &mut self,
        image: &Image,
        by_source_id: &BTreeMap<Option<TopicId>, TopicId>,
        groups: &mut BTreeMap<String, GroupImport>,
    ) {
        for key @ (group_id, id) in &self.state.changed_shares {
            self.held_shares.remove(key);
            let Some(&topic_id) = by_source_id.get(&Some(id.topic_id)) else {
                continue;
            };
            let Some(end) = cut_end(image, topic_id, id.partition) else {
                continue;
            };
            let share = self.state.shares.get(key);
            if let Some(end) = share
                .map(|share| share.end())
                .filter(|theirs| *theirs > end)
            {
                let id = PartitionId { topic_id, ..*id };
                self.held_shares.insert(key.clone(), Awaited { id, end });
            }
            let share = share.map(|share| share.up_to(end));
            if share.is_none() && !self.present.contains(&topic_id) {
                continue;
            }
            groups
                .entry(group_id.clone())
                .or_default()
                .shares
                .push((PartitionId { topic_id, ..*id }, share));
        }
    }
}

/// Returns a mirrored partition's end offset in the consistent cut.
fn cut_end(image: &Image, topic_id: TopicId, partition: PartitionIndex) -> Option<Offset> {
    let id = PartitionId {
        topic_id,
        partition,
    };
    image.mirror_bounds(id).map(|bounds| bounds.end)
}

/// Has every group coordinator move offsets that are beyond the consistent cut back to it. Fails if
/// a coordinator moved meanwhile, because its groups may have been missed.
async fn rewind(cx: &Context, mirror: &str) -> Result<(), MirrorError> {
    let coordinators = || {
        let image = cx.broker.image();
        let records = image
            .topic(&cx.groups.topic().name)
            .into_iter()
            .flat_map(|topic| topic.partitions.values());
        records
            .map(|record| Some((record.leader()?, record.leader_epoch())))
            .collect::<Option<Vec<_>>>()
    };
    let changed = || MirrorError::Interrupted("a group coordinator is not available".to_owned());
    let before = coordinators().ok_or_else(changed)?;
    for broker in BTreeSet::from_iter(before.iter().map(|&(broker, _)| broker)) {
        member::call(cx, broker, Call::Rewind(mirror.to_owned())).await?;
    }
    cx.broker
        .barrier(cx.now() + CALL_TIMEOUT)
        .await
        .map_err(|error| unavailable(&error))?;
    (coordinators() == Some(before))
        .then_some(())
        .ok_or_else(changed)
}

/// Returns the copies of the partitions in one of the source's transactions.
fn partitions_of(image: &Image, transaction: &TxnMetadata) -> impl Iterator<Item = PartitionId> {
    transaction
        .partition_names()
        .filter_map(|(name, partition)| {
            Some(PartitionId {
                topic_id: *image.topic_ids.get(name)?,
                partition,
            })
        })
}

fn import_call(
    mirror: &str,
    image: &Image,
    groups: Vec<GroupImport>,
    producers: &[ImportProducer],
) -> Call {
    Call::Import {
        mirror: mirror.to_owned(),
        version: image.mirror_cut(mirror).version,
        groups,
        producers: producers.to_vec(),
    }
}

fn unavailable(error: &dyn std::error::Error) -> MirrorError {
    MirrorError::Interrupted(error.to_string())
}

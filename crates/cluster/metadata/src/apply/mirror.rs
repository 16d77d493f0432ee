//! Applies the commands that create, update, promote and delete a mirror
//! (docs/internals/copies.md#mirrors).
//!
//! # Invariants
//! * A mirrored partition's leader epoch is above that of every batch which it may copy.
//! * A change that makes replicas truncate their logs raises the leader epoch by at least two,
//!   which tells the leader to reinitialize its state.
//! * A mirror changes no topic that it has not created.

use std::{collections::BTreeSet, slice};

use ottla_types::{
    BrokerId, LeaderEpoch, Offset, PartitionId, PartitionIndex, ProducerId, TopicId, WallClockMs,
    validate_topic_name,
};

use super::{MetadataDelta, imports::LAST_EPOCH_MAX};
use crate::partition::{Event, InheritEvent};
use crate::{
    Bounds, CommandError, ConfigResource, CopiedAccess, CreatePartitions, CreateTopic, DeleteDelay,
    Deletion, Gap, MIRROR_TOPIC_PREFIX, Mirror, MirrorChange, MirrorCommand, MirrorCut,
    MirrorOptions, MirrorState, MirroredTopic, Outcome, Promotion, PromotionMode, Record, Setting,
    SettingValue, SourceTopic,
};

const MIRRORS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 64;
/// How far a mirrored partition's leader epoch starts above the source's. The source keeps electing
/// leaders, and its epochs must stay lower.
const SKIPPED_EPOCHS: i32 = 1_000_000;

impl MetadataDelta<'_> {
    pub(super) fn change_mirror(
        &mut self,
        index: u64,
        MirrorCommand { name, id, change }: &MirrorCommand,
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        let known = self
            .image
            .mirrors
            .get(name)
            .map(|mirror| Mirror::clone(mirror));
        let applied = match (known, change) {
            (None, MirrorChange::Create(options)) => self.create_mirror(name, *id, options),
            (Some(mirror), MirrorChange::Create(_)) if mirror.id != *id => {
                Err(invalid(format!("mirror {name} exists")))
            }
            (Some(mirror), MirrorChange::AddTopics(topics))
                if mirror.id == *id && !is_promoted(&mirror) =>
            {
                return self.add_mirrored_topics(name, mirror, topics, live);
            }
            (Some(mirror), _) if mirror.id == *id => {
                self.change_existing(index, name, mirror, change)
            }
            _ => Err(invalid(format!("there is no mirror {name}"))),
        };
        applied.map_or_else(Outcome::Refused, |()| Outcome::Done)
    }

    fn create_mirror(
        &mut self,
        name: &str,
        id: uuid::Uuid,
        options: &MirrorOptions,
    ) -> Result<(), CommandError> {
        if validate_topic_name(name).is_err() || name.len() > NAME_BYTES_MAX {
            return Err(invalid(format!(
                "a mirror's name has up to {NAME_BYTES_MAX} letters, digits, '.', '_' and '-'"
            )));
        }
        if self.image.mirrors.len() >= MIRRORS_MAX {
            let reason = format!("a cluster can have {MIRRORS_MAX} mirrors");
            return Err(CommandError::PolicyViolation(reason));
        }
        let mirror = Mirror {
            id,
            options: options.clone(),
            state: MirrorState::Copying,
            copied: Default::default(),
            found: BTreeSet::new(),
            promoted: Vec::new(),
            offsets_ends: Vec::new(),
            has_blocked_writers: false,
        };
        self.store_mirror(name, mirror);
        // From now on, no producer gets an id that the source may have issued too (guarantee
        // `ids-never-reused`).
        self.skip_producer_ids(id);
        Ok(())
    }

    fn change_existing(
        &mut self,
        index: u64,
        name: &str,
        mut mirror: Mirror,
        change: &MirrorChange,
    ) -> Result<(), CommandError> {
        match change {
            MirrorChange::Create(_) => {}
            MirrorChange::SetOptions(options) => {
                // Invalidate the consistent cut: it lacks the topics that the new pattern may
                // select.
                if options.topics != mirror.options.topics && !is_promoted(&mirror) {
                    self.next_cut(name, None);
                }
                mirror.options = options.clone();
            }
            MirrorChange::Delete(delay) => return self.delete_mirror(index, name, mirror, *delay),
            MirrorChange::Promote { .. } if is_promoted(&mirror) => {}
            _ if is_promoted(&mirror) => {
                return Err(invalid(format!("mirror {name} has been promoted")));
            }
            MirrorChange::AddTopics(_) | MirrorChange::SetState(MirrorState::Promoted) => {
                return Err(invalid("not a change of this state".to_owned()));
            }
            MirrorChange::SetState(state) => {
                if *state == MirrorState::Promoting(PromotionMode::Forced) {
                    self.require_cut(name)?;
                }
                mirror.state = *state;
            }
            MirrorChange::Advance(partitions) => self.advance_mirrored(name, partitions)?,
            MirrorChange::AddGap(topic_id, gap) => {
                self.own_topic(name, *topic_id)?;
                self.add_gap(*topic_id, *gap);
            }
            MirrorChange::AcceptGaps => self.accept_gaps(name),
            MirrorChange::WritersUnblocked => {}
            MirrorChange::Sync(settings) => self.sync_settings(name, &mut mirror, settings),
            MirrorChange::Cut {
                replaces,
                time,
                bounds,
            } => self.cut_mirror(name, *replaces, *time, bounds)?,
            MirrorChange::Promote {
                state,
                version,
                committed,
                producer_id,
            } => {
                let is_due = matches!(state, MirrorState::Promoting(_)) && mirror.state == *state;
                if !is_due || self.image.mirror_cut(name).version != *version {
                    return Err(has_changed());
                }
                if *state != MirrorState::Promoting(PromotionMode::Incomplete) {
                    self.require_cut(name)?;
                }
                let offsets = self
                    .image
                    .topics_of_mirror(name)
                    .filter(|(_, topic)| topic.source_name == "__consumer_offsets");
                mirror.offsets_ends = offsets
                    .flat_map(|(_, topic)| &topic.bounds)
                    .map(|bounds| bounds.end)
                    .collect();
                mirror.promoted = self.promote(name, committed);
                self.release_shared_settings(&mirror);
                mirror.state = MirrorState::Promoted;
                mirror.copied.clear();
                mirror.found.clear();
                self.advance_counters(*producer_id, &[]);
                self.skip_producer_ids(mirror.id);
            }
        }
        self.store_mirror(name, mirror);
        Ok(())
    }

    /// Invalidates the consistent cut of every mirror after a quorum recovery. The recovered
    /// metadata may lack later cuts, up to which brokers have already compacted and uploaded. It
    /// may also lack a gap (records that the source deleted before they were copied).
    pub(super) fn withdraw_cuts(&mut self) {
        let copying = self
            .image
            .mirrors
            .iter()
            .filter(|(_, mirror)| !is_promoted(mirror));
        for name in Vec::from_iter(copying.map(|(name, _)| name.clone())) {
            self.next_cut(&name, None);
        }
        for topic_id in Vec::from_iter(self.image.mirrored.keys().copied()) {
            self.add_gap(topic_id, Gap::Unknown);
        }
    }

    fn require_cut(&self, name: &str) -> Result<(), CommandError> {
        match self.image.mirror_cut(name).time {
            Some(_) => Ok(()),
            None => Err(invalid(format!(
                "mirror {name} has no consistent cut, because it has not caught up with the source"
            ))),
        }
    }

    fn store_mirror(&mut self, name: &str, mirror: Mirror) {
        if self
            .image
            .mirrors
            .get(name)
            .is_none_or(|stored| **stored != mirror)
        {
            self.emit(Record::Mirror(name.to_owned(), Some(Box::new(mirror))));
        }
    }

    fn next_cut(&mut self, name: &str, time: Option<WallClockMs>) {
        let last = self.image.mirror_cut(name);
        let cut = MirrorCut {
            version: last.version + 1,
            time,
            copied_at: time.or(last.copied_at),
        };
        self.emit(Record::MirrorCut(name.to_owned(), cut));
    }

    fn delete_mirror(
        &mut self,
        index: u64,
        name: &str,
        mut mirror: Mirror,
        delay: Option<DeleteDelay>,
    ) -> Result<(), CommandError> {
        if matches!(mirror.state, MirrorState::Promoting(_)) {
            return Err(invalid(format!(
                "mirror {name} is being promoted: resume it first"
            )));
        }
        for topic_id in Vec::from_iter(self.image.topics_of_mirror(name).map(|topic| topic.0)) {
            match delay {
                Some(delay) => self.soft_delete_topic(Deletion { index, topic_id }, delay),
                None => self.emit(Record::RemoveTopic { topic_id }),
            }
        }
        self.hand_over_found_settings(&mut mirror);
        if mirror.options.access() == CopiedAccess::Everything
            && let Some((heir_name, mut heir)) = self.mirrors_sharing_access(&mirror).pop()
        {
            let (access, configs) = mirror
                .copied
                .into_iter()
                .partition(|(key, _)| key.is_access());
            mirror.copied = configs;
            heir.copied.extend(access);
            self.store_mirror(&heir_name, heir);
        }
        let removals = Vec::from_iter(mirror.copied.keys().map(|key| (key.clone(), None)));
        self.sync_settings(name, &mut mirror, &removals);
        self.emit(Record::Mirror(name.to_owned(), None));
        Ok(())
    }

    /// Transfers each copied setting of a mirror that is being deleted to another mirror whose
    /// source has the same setting, so that the setting is kept.
    fn hand_over_found_settings(&mut self, deleted: &mut Mirror) {
        let others = self
            .image
            .mirrors
            .iter()
            .filter(|(_, other)| other.id != deleted.id);
        let others =
            Vec::from_iter(others.map(|(name, other)| (name.clone(), Mirror::clone(other))));
        for (name, mut other) in others {
            deleted.copied.retain(|key, value| {
                let is_wanted = other.found.remove(key);
                if is_wanted {
                    other.copied.insert(key.clone(), value.clone());
                }
                !is_wanted
            });
            self.store_mirror(&name, other);
        }
    }

    /// Returns the other unpromoted mirrors that copy all ACLs, quotas and users of the same
    /// source. Each such setting is listed in `copied` only by the mirror that copied it first.
    fn mirrors_sharing_access(&self, mirror: &Mirror) -> Vec<(String, Mirror)> {
        let source = |mirror: &Mirror| {
            mirror
                .options
                .cluster_id
                .clone()
                .filter(|_| !mirror.options.skips_access)
        };
        let others = self.image.mirrors.iter().filter(|(_, other)| {
            other.id != mirror.id
                && !is_promoted(other)
                && other.options.access() == CopiedAccess::Everything
                && source(other).is_some()
                && source(other) == source(mirror)
        });
        others
            .map(|(name, other)| (name.clone(), Mirror::clone(other)))
            .collect()
    }

    /// Stops the other mirrors of a promoted mirror's source from changing ACLs, quotas and users,
    /// which this cluster now manages itself.
    fn release_shared_settings(&mut self, promoted: &Mirror) {
        for (name, mut other) in self.mirrors_sharing_access(promoted) {
            other.copied.retain(|key, _| !key.is_access());
            other.found.clear();
            other.options.skips_access = true;
            self.store_mirror(&name, other);
        }
    }

    fn holds_source_state(&self, topic_id: TopicId) -> bool {
        self.image
            .topic_name(topic_id)
            .is_some_and(|name| name.starts_with(MIRROR_TOPIC_PREFIX))
    }

    fn add_mirrored_topics(
        &mut self,
        name: &str,
        mut mirror: Mirror,
        topics: &[SourceTopic],
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        let first = self.records.len();
        let add = |topic| self.add_mirrored_topic(name, &mut mirror, topic, live);
        let results = topics.iter().map(add).collect();
        if self.records.len() > first {
            // The last consistent cut stays valid: the new partitions are in it as empty logs.
            self.next_cut(name, self.image.mirror_cut(name).time);
            self.store_mirror(name, mirror);
        }
        Outcome::CreatedPartitions(results)
    }

    fn add_mirrored_topic(
        &mut self,
        name: &str,
        mirror: &mut Mirror,
        source: &SourceTopic,
        live: &BTreeSet<BrokerId>,
    ) -> Result<(), CommandError> {
        source
            .partitions
            .iter()
            .try_for_each(|partition| check_epoch(partition.2))?;
        let count = i32::try_from(source.partitions.len()).unwrap_or(i32::MAX);
        let known = self.image.topic_ids.get(&source.topic.name).copied();
        let known = known.and_then(|id| Some((id, self.image.mirrored.get(&id)?.as_ref().clone())));
        let (topic_id, mut topic) = match known {
            Some((id, topic)) if topic.mirror == name && topic.source_id == source.source_id => {
                if topic.bounds.len() >= source.partitions.len() {
                    return Ok(());
                }
                let growth = CreatePartitions {
                    name: source.topic.name.clone(),
                    count,
                    assignments: Vec::new(),
                    seed: source.topic.seed,
                };
                self.add_partitions(&growth, live)?;
                (id, topic)
            }
            _ => {
                let topic = MirroredTopic {
                    mirror: name.to_owned(),
                    source_name: source.source_name.clone(),
                    source_id: source.source_id,
                    bounds: Vec::new(),
                    gaps: BTreeSet::new(),
                };
                (self.create_copy(name, mirror, source, count, live)?, topic)
            }
        };
        let has_cut = self.image.mirror_cut(name).time.is_some();
        let added = (0..).zip(&source.partitions).skip(topic.bounds.len());
        for (partition, &(start, stable, epoch)) in added {
            let partition = PartitionIndex(partition);
            self.skip_epoch(
                PartitionId {
                    topic_id,
                    partition,
                },
                epoch,
            );
            topic.bounds.push(Bounds {
                start,
                stable: if has_cut { start } else { stable },
                end: start,
            });
        }
        self.emit(Record::MirroredTopic(topic_id, Some(topic)));
        Ok(())
    }

    fn create_copy(
        &mut self,
        name: &str,
        mirror: &mut Mirror,
        source: &SourceTopic,
        count: i32,
        live: &BTreeSet<BrokerId>,
    ) -> Result<TopicId, CommandError> {
        let is_unused = |id: &TopicId| {
            !self.image.topics.contains_key(id)
                && !self.image.soft_deleted_topics.contains_key(id)
                && !self.image.deleted_topics.contains(id)
        };
        let own = source
            .source_id
            .filter(|_| source.source_name == source.topic.name);
        let is_repeated = own.is_some_and(|id| !is_unused(&id));
        let topic_id = own
            .into_iter()
            .chain([source.topic.topic_id])
            .find(is_unused);
        let topic = CreateTopic {
            topic_id: topic_id.ok_or_else(has_changed)?,
            partitions: Some(count),
            ..source.topic.clone()
        };
        if let Outcome::CreatedTopics(results) = self.create_topics(slice::from_ref(&topic), live) {
            results
                .into_iter()
                .try_for_each(|result| result.map(drop))?;
        }
        if is_repeated {
            // This topic was copied before and deleted. The source had records in it at the last
            // consistent cut, which the new empty copy lacks, so that cut is invalid.
            self.next_cut(name, None);
        }
        let resource = ConfigResource::Topic(topic.name);
        mirror
            .copied
            .retain(|setting, _| !matches!(setting, Setting::Config(own, _) if *own == resource));
        if source.source_name == source.topic.name {
            mirror
                .copied
                .extend(topic.configs.into_iter().map(|(key, value)| {
                    (
                        Setting::Config(resource.clone(), key),
                        SettingValue::Config(value),
                    )
                }));
        }
        Ok(topic.topic_id)
    }

    /// Raises a mirrored partition's leader epoch by at least two, and to at least
    /// [`SKIPPED_EPOCHS`] above the epoch of the source partition.
    fn skip_epoch(&mut self, id: PartitionId, source: LeaderEpoch) {
        if let Some(state) = self.image.partition(id) {
            let least = LeaderEpoch::saturating(source.get() + SKIPPED_EPOCHS);
            let epoch = state.leader_epoch().next().next().max(least);
            self.transition(id, Event::LeaderEpochRaised(epoch));
        }
    }

    fn own_topic(&self, name: &str, topic_id: TopicId) -> Result<MirroredTopic, CommandError> {
        let topic = self.image.mirrored.get(&topic_id);
        let own = topic.filter(|topic| topic.mirror == name);
        own.map(|topic| topic.as_ref().clone())
            .ok_or_else(has_changed)
    }

    fn advance_mirrored(
        &mut self,
        name: &str,
        partitions: &[(PartitionId, Option<Offset>, LeaderEpoch)],
    ) -> Result<(), CommandError> {
        for &(id, _, epoch) in partitions {
            check_epoch(epoch).and(self.own_topic(name, id.topic_id))?;
        }
        let mut time = self.image.mirror_cut(name).time;
        for &(id, start, epoch) in partitions {
            let mut topic = self.own_topic(name, id.topic_id)?;
            let bounds = topic
                .bounds
                .get_mut(id.partition.get().unsigned_abs() as usize);
            if let Some((bounds, start)) = bounds.zip(start).filter(|(bounds, to)| bounds.end < *to)
            {
                bounds.start = start;
                bounds.stable = start.max(bounds.stable);
                bounds.end = start;
                self.emit(Record::MirroredTopic(id.topic_id, Some(topic)));
                self.add_gap(id.topic_id, Gap::Records);
                time = None;
            }
            self.skip_epoch(id, epoch);
        }
        self.next_cut(name, time);
        Ok(())
    }

    fn add_gap(&mut self, topic_id: TopicId, gap: Gap) {
        let topic = self.image.mirrored.get(&topic_id);
        // Record no gap for the copies of the source's internal topics (offsets and transactions),
        // in which only the last record of each key matters.
        if let Some(mut topic) = topic.map(|topic| MirroredTopic::clone(topic))
            && !self.holds_source_state(topic_id)
            && topic.gaps.insert(gap)
        {
            self.emit(Record::MirroredTopic(topic_id, Some(topic)));
        }
    }

    fn accept_gaps(&mut self, name: &str) {
        let with_gap = self
            .image
            .topics_of_mirror(name)
            .filter(|(_, topic)| !topic.gaps.is_empty());
        for (id, mut topic) in Vec::from_iter(with_gap.map(|(id, topic)| (id, topic.clone()))) {
            topic.gaps.clear();
            self.emit(Record::MirroredTopic(id, Some(topic)));
        }
    }

    fn cut_mirror(
        &mut self,
        name: &str,
        replaces: u64,
        time: Option<WallClockMs>,
        bounds: &[(TopicId, Vec<Bounds>)],
    ) -> Result<(), CommandError> {
        let mut records = Vec::new();
        for (topic_id, new) in bounds {
            let mut topic = self.own_topic(name, *topic_id)?;
            let follows = |(old, new): (&Bounds, &Bounds)| {
                // An end offset may decrease only in an update that is not a consistent cut,
                // because a restore can have shortened the copy.
                let is_later = old.end <= new.end || time.is_none();
                is_later && old.start <= new.start && new.start <= new.end
            };
            if topic.bounds.len() != new.len() || !topic.bounds.iter().zip(new).all(follows) {
                return Err(has_changed());
            }
            topic.bounds.clone_from(new);
            records.push(Record::MirroredTopic(*topic_id, Some(topic)));
        }
        if self.image.mirror_cut(name).version != replaces {
            return Err(has_changed());
        }
        records.into_iter().for_each(|record| self.emit(record));
        self.emit(Record::MirrorCut(
            name.to_owned(),
            MirrorCut {
                version: replaces + 1,
                time,
                copied_at: time,
            },
        ));
        Ok(())
    }

    /// Promotes the mirror's topics, deletes the copies of the source's internal topics, and
    /// returns the topics that have become writable.
    fn promote(&mut self, name: &str, committed: &[(PartitionId, ProducerId)]) -> Vec<TopicId> {
        let committed = BTreeSet::from_iter(committed.iter().copied());
        let topics = self.image.topics_of_mirror(name);
        let topics = Vec::from_iter(topics.map(|(id, topic)| (id, topic.bounds.clone())));
        let (state, topics): (Vec<_>, Vec<_>) = topics
            .into_iter()
            .partition(|topic| self.holds_source_state(topic.0));
        for (topic_id, bounds) in &topics {
            self.end_copy(*topic_id, bounds, &committed);
            self.emit(Record::MirroredTopic(*topic_id, None));
        }
        let cut = self.image.mirror_cut(name);
        for (topic_id, _) in state {
            self.emit(Record::RemoveTopic { topic_id });
        }
        self.next_cut(name, cut.time);
        topics.into_iter().map(|topic| topic.0).collect()
    }

    fn end_copy(
        &mut self,
        topic_id: TopicId,
        all: &[Bounds],
        committed: &BTreeSet<(PartitionId, ProducerId)>,
    ) {
        for (partition, &bounds) in (0..).map(PartitionIndex).zip(all) {
            let id = PartitionId {
                topic_id,
                partition,
            };
            let Some(state) = self.image.partition(id) else {
                continue;
            };
            let own = committed.range((id, ProducerId(0))..=(id, ProducerId(i64::MAX)));
            let promotion = Promotion {
                bounds,
                last_epoch: state.leader_epoch(),
                committed: own.map(|&(_, producer_id)| producer_id).collect(),
            };
            self.transition(id, Event::Inherit(InheritEvent::Promoted(promotion)));
        }
    }

    /// Ends the mirroring of a topic that is being deleted, and returns whether the topic may be
    /// undeleted. An undeleted copy keeps all its records, and its open transactions are aborted.
    pub(super) fn release_copy(&mut self, topic_id: TopicId) -> bool {
        let Some(topic) = self.image.mirrored.get(&topic_id) else {
            return true;
        };
        let end = Offset::MAX;
        let bounds = Vec::from_iter(topic.bounds.iter().map(|bounds| Bounds { end, ..*bounds }));
        self.end_copy(topic_id, &bounds, &BTreeSet::new());
        !self.holds_source_state(topic_id)
    }
}

fn is_promoted(mirror: &Mirror) -> bool {
    mirror.state == MirrorState::Promoted
}

fn check_epoch(epoch: LeaderEpoch) -> Result<(), CommandError> {
    if epoch.get() <= LAST_EPOCH_MAX {
        Ok(())
    } else {
        Err(invalid(format!("leader epoch {epoch} is too large")))
    }
}

fn has_changed() -> CommandError {
    invalid("the mirror has changed".to_owned())
}

fn invalid(reason: String) -> CommandError {
    CommandError::InvalidRequest(reason)
}

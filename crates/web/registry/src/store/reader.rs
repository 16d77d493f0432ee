//! Reads the registry's topic to its end on demand, and updates the state. Concurrent callers share
//! one read.

use std::{ops::Range, sync::Arc};

use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    task::spawn_blocking,
};
use tracing::{info, warn};

use ottla_client::{ConsumerRecord, TopicId};

use super::topic::{Topic, is_ours, owner};
use crate::{
    error::{Code, Result},
    state::State,
    timeline::{Position, Timeline},
};

/// Maximum size of the records that are applied in place, under the lock.
const IN_PLACE_BYTES_MAX: usize = 64 << 10;

pub(super) struct Reader {
    topic: Topic,
    /// The limit on the state, for new writes.
    capacity_bytes: usize,
    /// The current state. Only [`Reader::run`] changes it.
    state: Mutex<Arc<State>>,
}

impl Reader {
    pub(super) fn new(topic: Topic, capacity_bytes: usize) -> Reader {
        Reader {
            topic,
            capacity_bytes,
            state: Mutex::new(Arc::new(State::new(capacity_bytes))),
        }
    }

    fn empty_state(&self) -> Arc<State> {
        Arc::new(State::new(self.capacity_bytes))
    }

    pub(super) fn state(&self) -> Arc<State> {
        Arc::clone(&self.state.lock())
    }

    /// Serves refresh requests. Each waiter is answered by a refresh that began after the waiter
    /// arrived.
    pub(super) async fn run(
        self: Arc<Self>,
        waiting: &mut mpsc::Receiver<oneshot::Sender<Result<()>>>,
    ) {
        // Start from an empty state: after a panic the old state may hold half of a change, so the
        // first refresh must load everything again.
        self.publish(self.empty_state());
        let mut waiters = Vec::new();
        let mut leader_epoch = None;
        while waiting.recv_many(&mut waiters, usize::MAX).await > 0 {
            let result = self.refresh(&mut leader_epoch).await;
            for waiter in waiters.drain(..) {
                let _ = waiter.send(result.clone());
            }
        }
    }

    /// Brings the state up to date, or reloads it if the topic was replaced or has lost records.
    /// `leader_epoch` is the last leader epoch in which the log was known to contain all records of
    /// the state.
    async fn refresh(&self, leader_epoch: &mut Option<i32>) -> Result<()> {
        let Some(topic_id) = self.topic.id().await? else {
            self.publish(self.empty_state());
            return Ok(());
        };
        let end = self.topic.end().await?;
        let timeline = Timeline::new(self.topic.host.restore_id(), end.leader_epoch);
        let is_same_topic = self.state().topic_id == Some(topic_id);
        let is_same_timeline = self.state().timeline == timeline;
        let may_continue = is_same_topic && is_same_timeline && self.state().position <= end.offset;
        if may_continue
            && (*leader_epoch == end.leader_epoch || self.has_last_record(*leader_epoch).await?)
        {
            self.catch_up(topic_id, timeline, end.offset).await?;
        } else {
            self.load(topic_id, timeline, end.offset).await?;
        }
        *leader_epoch = end.leader_epoch;
        Ok(())
    }

    /// Returns whether the new leader still has the state's last record, which the leader of
    /// `known_epoch` had. A forced promotion of a mirror removes records, and new records may have
    /// reused their offsets.
    async fn has_last_record(&self, known_epoch: Option<i32>) -> Result<bool> {
        let Some(last) = self
            .state()
            .last_record
            .filter(|last| last.leader_epoch <= known_epoch)
        else {
            return Ok(false);
        };
        let (records, _) = self.read(last.offset).await?;
        Ok(records.first().map(Position::of) == Some(last))
    }

    async fn catch_up(&self, topic_id: TopicId, timeline: Timeline, end: i64) -> Result<()> {
        // Large changes go to a copy, which is published when it is complete.
        let mut copy = None;
        let mut position = self.state().position;
        while position < end {
            let (records, next) = self.read(position).await?;
            if has_gap(&records, position..next) {
                // Reload everything: compaction or DeleteRecords has removed records that this node
                // had not read yet, which may include tombstones.
                return self.load(topic_id, timeline, end).await;
            }
            if copy.is_some() || !self.apply_in_place(topic_id, &records, next) {
                copy =
                    Some(apply_to_copy(copy.unwrap_or_else(|| self.state()), records, next).await?);
            }
            position = next;
        }
        if let Some(state) = copy {
            self.publish(state);
        }
        Ok(())
    }

    async fn load(&self, topic_id: TopicId, timeline: Timeline, mut end: i64) -> Result<()> {
        let mut state = self.empty_state();
        Arc::make_mut(&mut state).topic_id = Some(topic_id);
        Arc::make_mut(&mut state).timeline = timeline;
        Arc::make_mut(&mut state).position = self.topic.start_offset().await?;
        while state.position < end {
            let (records, next) = self.read(state.position).await?;
            if has_gap(&records, state.position..next) {
                // Extend the read: compaction may have removed a record because a newer record with
                // its key is beyond `end`.
                end = self.topic.end().await?.offset;
            }
            state = apply_to_copy(state, records, next).await?;
        }
        info!(
            versions = state.version_count,
            offset = state.position,
            "loaded the schema registry"
        );
        self.publish(state);
        Ok(())
    }

    async fn read(&self, offset: i64) -> Result<(Vec<ConsumerRecord>, i64)> {
        for _ in 0..20 {
            // A new leader returns nothing until its high watermark has caught up.
            let (records, next) = match self.topic.read(offset).await {
                Ok(read) => read,
                // Treat offsets below the log start offset like a gap that compaction has left.
                Err(error) => match self.topic.start_offset().await {
                    Ok(start) if start > offset => (Vec::new(), start),
                    Ok(_) | Err(_) => return Err(error),
                },
            };
            if next > offset {
                return Ok((records, next));
            }
        }
        Err(Code::Store.with(format!(
            "The schema registry's topic has no record at offset {offset}."
        )))
    }

    /// Applies the records to the state without copying it, if they are small, were written by this
    /// cluster, and no snapshot shares the state. Returns whether they were applied.
    fn apply_in_place(&self, topic_id: TopicId, records: &[ConsumerRecord], next: i64) -> bool {
        let parts = records
            .iter()
            .flat_map(|record| record.key.iter().chain(&record.value));
        parts.map(|part| part.len()).sum::<usize>() <= IN_PLACE_BYTES_MAX
            && records.iter().all(|record| is_ours(record, topic_id))
            && Arc::get_mut(&mut self.state.lock())
                .map(|state| apply(state, records, next))
                .is_some()
    }

    fn publish(&self, state: Arc<State>) {
        let old = std::mem::replace(&mut *self.state.lock(), state);
        spawn_blocking(move || drop(old));
    }
}

fn has_gap(records: &[ConsumerRecord], offsets: Range<i64>) -> bool {
    !records.iter().map(|record| record.offset).eq(offsets)
}

async fn apply_to_copy(
    mut state: Arc<State>,
    records: Vec<ConsumerRecord>,
    next: i64,
) -> Result<Arc<State>> {
    let applied = spawn_blocking(move || {
        apply(Arc::make_mut(&mut state), &records, next);
        state
    });
    applied.await.map_err(|error| Code::Store.with(error))
}

fn apply(state: &mut State, records: &[ConsumerRecord], next: i64) {
    for record in records {
        let [key, value] =
            [&record.key, &record.value].map(|part| part.as_deref().unwrap_or_default());
        if let Err(reason) = state.apply(key, value, &owner(record)) {
            state.skipped_records += 1;
            if state.skipped_records <= 100 {
                warn!(
                    offset = record.offset,
                    reason = reason.to_string(),
                    "skipped a schema registry record"
                );
            }
        }
    }
    if let (Some(last), Some(topic_id)) = (records.last(), state.topic_id) {
        let foreign = !is_ours(last, topic_id);
        if foreign && state.foreign_offset.is_none() {
            warn!(
                offset = last.offset,
                "found a record of another schema registry"
            );
        }
        state.foreign_offset = foreign.then_some(last.offset);
        state.last_record = Some(Position::of(last));
    }
    state.position = next;
}

//! Fetches the mirrored partitions that this broker leads, with one request per source broker.
//!
//! # Invariant
//! Each fetch names the leader epoch of the copy's last batch, so a source that has diverged
//! returns no records. A source that was restarted from an old copy of its disk reuses leader
//! epochs, so after any failure the last batch itself is compared with the source's first.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use tokio::time::Instant;

use ottla_access::RateMeter;
use ottla_broker::{Import, Pulled};
use ottla_client::{ErrorCode, FetchLimits, FetchedLog, LogPosition, Metadata};
use ottla_metadata::{Image, MirrorOptions};
use ottla_mutants::{Mutant, active};
use ottla_records::{BatchError, BatchHeader, batches};
use ottla_types::{BrokerId, LeaderEpoch, Offset, PartitionId};

use crate::{
    context::{Context, Fetches, MirrorError},
    open_transactions::{check_markers, ended_before_gap},
    plain_producers::PlainProducers,
    protocol::Fault,
    source::{Source, is_data, partitions},
};

const FETCH_BYTES: u64 = 32 << 20;
/// The limit of the fetches from all source brokers together.
const IN_FLIGHT_BYTES: u64 = 96 << 20;
const PARTITION_BYTES: u64 = 4 << 20;
/// A partition is not fetched while this many of its appends wait for the followers.
const UNCOMMITTED_MAX: usize = 4;
const WAIT: Duration = Duration::from_millis(250);
/// The fetch wait time while a partition is held back, so that the partition can soon join a fetch
/// again.
const SHORT_WAIT: Duration = Duration::from_millis(5);
const RETRY: Duration = Duration::from_millis(200);
const BROKEN_RETRY: Duration = Duration::from_secs(2);

/// The fetch position of one mirrored partition.
struct Cursor {
    leader_epoch: LeaderEpoch,
    position: LogPosition,
    /// The end offsets of the latest appends, which may still wait for the followers.
    appended: VecDeque<Offset>,
    /// Whether `position` is the copy's last offset instead of its end offset, so that the next
    /// fetch returns the last batch again for comparison.
    overlaps: bool,
    /// The producers with recent non-transactional batches. `None` if the topic is not compacted.
    plain: Option<PlainProducers>,
    /// Whether a fetch in this leader epoch has reached the end of the source's committed records.
    /// No earlier leader of the copy has fetched the records that follow.
    has_caught_up: bool,
}

impl Cursor {
    fn is_current(&self, id: PartitionId, image: &Image) -> bool {
        image
            .partition(id)
            .is_some_and(|record| record.leader_epoch() == self.leader_epoch)
    }

    /// Returns whether the partition must stay out of a consistent cut, because a transaction
    /// marker that is yet to be fetched may show that the source compacted the copied batches.
    fn is_in_doubt(&self) -> bool {
        self.plain.as_ref().is_some_and(|plain| !plain.is_empty())
    }

    /// Returns whether an earlier leader of the copy may have fetched this batch from another
    /// replica of the source. Each replica compacts on its own, so that one may have removed records
    /// of the batch. A batch of the source's current leader epoch has had no other server.
    fn may_have_other_origin(&self, batch: &BatchHeader, source_epoch: Option<i32>) -> bool {
        let batch_epoch = batch.leader_epoch().map(LeaderEpoch::get);
        self.plain.is_some() && !self.has_caught_up && batch_epoch < source_epoch
    }

    /// Notes a fetch that has reached the source's high watermark, with a last batch of `last_epoch`
    /// if it had any. The high watermark of a new leader can lag behind that of the previous one
    /// (KIP-207), so it counts only once it covers a batch of the new leader's own epoch.
    fn on_high_watermark_reached(&mut self, last_epoch: Option<i32>, source_epoch: Option<i32>) {
        let last_epoch = last_epoch.or(self.position.last_epoch);
        self.has_caught_up |= source_epoch.is_some() && last_epoch >= source_epoch;
    }
}

struct Puller<'a> {
    cx: &'a Context,
    name: &'a str,
    source: &'a Source,
    leaders: Arc<Metadata>,
    /// Whether the source's partition leaders must be looked up again.
    needs_lookup: bool,
    /// The earliest time for the next lookup of the source's partition leaders.
    look_up_at: Instant,
    idle: BTreeMap<PartitionId, Cursor>,
    in_flight: BTreeMap<BrokerId, Vec<PartitionId>>,
    retry_at: BTreeMap<PartitionId, Instant>,
    /// The leader epoch in which each partition last had [`Cursor::has_caught_up`]. A cursor itself
    /// does not outlive a failed fetch.
    caught_up: BTreeMap<PartitionId, LeaderEpoch>,
    adopt_at: Instant,
    /// This broker's part of the throttle, in bytes per second.
    rate: Option<u64>,
    meter: RateMeter,
    /// The instant from which the times given to `meter` are measured.
    started: Instant,
    /// Counts the calls of [`Puller::take_ready`], to vary which partition comes first in a fetch.
    turn: usize,
}

/// The outcome of one fetch request to a source broker.
struct Fetched {
    leader: BrokerId,
    /// The partitions that can be fetched again at once.
    cursors: Vec<(PartitionId, Cursor)>,
    /// The size of the fetched batches.
    bytes: usize,
}

/// Fetches the partitions of mirror `name` that this broker leads, until the future is dropped.
pub(crate) async fn run(cx: &Context, name: &str, options: &MirrorOptions) {
    let source = loop {
        match Source::open(cx, options) {
            Ok(source) => break source,
            // Report the error for each partition, because it may affect only this broker, as a
            // missing key store does.
            Err(error) => {
                let led = partitions(&cx.broker.image(), name, |_| true).into_keys();
                led.for_each(|id| set_fault(cx, id, Some(Fault::Failing(error.to_string()))));
            }
        }
        cx.sleep(BROKEN_RETRY).await;
    };
    let now = cx.now();
    let mut puller = Puller {
        cx,
        name,
        source: &source,
        leaders: Arc::default(),
        needs_lookup: true,
        look_up_at: now,
        idle: BTreeMap::new(),
        in_flight: BTreeMap::new(),
        retry_at: BTreeMap::new(),
        caught_up: BTreeMap::new(),
        adopt_at: now,
        rate: None,
        meter: RateMeter::default(),
        started: now,
        turn: 0,
    };
    let mut fetches = FuturesUnordered::new();
    let mut lookups = FuturesUnordered::new();
    loop {
        puller.adopt();
        if lookups.is_empty() {
            lookups.extend(puller.look_up());
        }
        let (ready, is_holding) = puller.take_ready();
        let limits = puller.limits(is_holding);
        fetches.extend(ready.into_iter().map(|(leader, cursors)| {
            let leaders = Arc::clone(&puller.leaders);
            fetch(cx, &source, leaders, leader, cursors, limits)
        }));
        let next = async {
            tokio::select! {
                biased;
                Some(leaders) = lookups.next() => puller.on_leaders(leaders),
                Some(fetched) = fetches.next() => puller.on_fetched(fetched),
                else => std::future::pending().await,
            }
        };
        cx.within(if is_holding { SHORT_WAIT } else { RETRY }, next)
            .await;
    }
}

impl<'a> Puller<'a> {
    /// Creates cursors for the partitions that this broker has begun to lead, or whose last fetch
    /// failed.
    fn adopt(&mut self) {
        let now = self.cx.now();
        let broker = &self.cx.broker;
        if now < self.adopt_at {
            return;
        }
        let image = broker.image();
        self.adopt_at = now + RETRY;
        self.retry_at.retain(|_, at| now < *at);
        self.idle
            .retain(|id, cursor| cursor.is_current(*id, &image));
        let busy = BTreeSet::from_iter(self.in_flight.values().flatten().copied());
        let all = partitions(&image, self.name, |topic| self.source.selects(topic));
        let leaders = all.keys().filter_map(|id| image.partition(*id)?.leader());
        self.caught_up.retain(|id, _| all.contains_key(id));
        let sharers = BTreeSet::from_iter(leaders).len().max(1) as u64;
        self.rate = self
            .source
            .options
            .throttle
            .map(|throttle| (throttle / sharers).max(1));
        for (id, partition) in all {
            let is_known = self.idle.contains_key(&id) || busy.contains(&id);
            if is_known || self.retry_at.contains_key(&id) {
                continue;
            }
            let Some((log, topic)) = broker.led_log(id).zip(image.mirrored.get(&id.topic_id))
            else {
                continue;
            };
            let overlaps =
                log.log_start_offset < log.log_end_offset && !active(Mutant::LastBatchNotCompared);
            let is_compacted = !is_data(&partition.topic)
                || broker
                    .topic_settings(&image, &partition.topic)
                    .log
                    .compaction
                    .is_some();
            let position = LogPosition {
                partition,
                topic_id: topic.source_id,
                offset: log.log_end_offset.get() - i64::from(overlaps),
                last_epoch: None,
            };
            let cursor = Cursor {
                leader_epoch: log.leader_epoch,
                position,
                appended: VecDeque::new(),
                overlaps,
                plain: is_compacted.then(PlainProducers::default),
                has_caught_up: self.caught_up.get(&id) == Some(&log.leader_epoch),
            };
            self.idle.insert(id, cursor);
        }
    }

    fn look_up(
        &mut self,
    ) -> Option<impl Future<Output = Result<Arc<Metadata>, MirrorError>> + use<'a>> {
        let now = self.cx.now();
        if !self.needs_lookup || now < self.look_up_at {
            return None;
        }
        self.needs_lookup = false;
        self.look_up_at = now + RETRY;
        let image = self.cx.broker.image();
        let source = self.source;
        let topics = image.topics_of_mirror(self.name);
        let topics = Vec::from_iter(topics.map(|(_, topic)| Arc::from(topic.source_name.as_str())));
        Some(async move {
            let leaders = source.client.refresh_leaders(topics).await;
            let leaders =
                leaders.map_err(|error| MirrorError::of_source("find the leaders", &error))?;
            source.check_identity(&leaders).map(|()| leaders)
        })
    }

    fn on_leaders(&mut self, leaders: Result<Arc<Metadata>, MirrorError>) {
        match leaders {
            Ok(leaders) => self.leaders = leaders,
            Err(error) => {
                self.leaders = Arc::default();
                self.needs_lookup = true;
                let fault = Fault::Failing(error.to_string());
                self.idle
                    .keys()
                    .for_each(|id| set_fault(self.cx, *id, Some(fault.clone())));
            }
        }
    }

    /// Takes the partitions to fetch next, grouped by the source brokers that have no fetch in
    /// flight. Also returns whether a partition was held back by the throttle or by slow followers.
    fn take_ready(&mut self) -> (BTreeMap<BrokerId, Vec<(PartitionId, Cursor)>>, bool) {
        let mut ready = BTreeMap::<_, Vec<_>>::new();
        let mut is_holding = false;
        if !self.meter.time_left(self.cx.now() - self.started).is_zero() {
            return (ready, true);
        }
        for (id, mut cursor) in std::mem::take(&mut self.idle) {
            if cursor.appended.len() >= UNCOMMITTED_MAX {
                let status = self.cx.broker.replica_status(id);
                let committed = status.map_or(Offset::MAX, |status| status.high_watermark);
                cursor.appended.retain(|end| *end > committed);
            }
            let leader = self.leaders.leader(&cursor.position.partition);
            let is_held = cursor.appended.len() >= UNCOMMITTED_MAX;
            self.needs_lookup |= leader.is_none();
            is_holding |= is_held;
            match leader.filter(|leader| !is_held && !self.in_flight.contains_key(leader)) {
                Some(leader) => ready.entry(leader).or_default().push((id, cursor)),
                None => drop(self.idle.insert(id, cursor)),
            }
        }
        self.turn = self.turn.wrapping_add(1);
        for (leader, cursors) in &mut ready {
            // Rotate the order, because the first partitions can fill a response and starve the
            // rest.
            let first = self.turn.wrapping_mul(0x9e37_79b9) % cursors.len();
            cursors.rotate_left(first);
            self.in_flight
                .insert(*leader, cursors.iter().map(|&(id, _)| id).collect());
        }
        (ready, is_holding)
    }

    fn limits(&self, is_holding: bool) -> FetchLimits {
        let bytes = self
            .rate
            .map_or(FETCH_BYTES, |rate| (rate / 8).clamp(1, FETCH_BYTES));
        let bytes = bytes.min(IN_FLIGHT_BYTES / self.leaders.brokers.len().max(1) as u64);
        FetchLimits {
            bytes: bytes.try_into().unwrap_or(i32::MAX),
            partition_bytes: bytes.min(PARTITION_BYTES).try_into().unwrap_or(i32::MAX),
            wait: if is_holding { SHORT_WAIT } else { WAIT },
        }
    }

    fn on_fetched(&mut self, fetched: Fetched) {
        let Fetched {
            leader,
            cursors,
            bytes,
        } = fetched;
        let now = self.cx.now();
        let image = self.cx.broker.image();
        for (id, cursor) in cursors.iter().filter(|(_, cursor)| cursor.has_caught_up) {
            self.caught_up.insert(*id, cursor.leader_epoch);
        }
        // Drop the cursors of deleted topics, so that a recreated topic does not appear twice in a
        // fetch. Kafka 4.3 responds only once for a partition that a request names twice, so one
        // cursor would get the other's records.
        self.idle.extend(
            cursors
                .into_iter()
                .filter(|(id, cursor)| cursor.is_current(*id, &image)),
        );
        for id in self.in_flight.remove(&leader).unwrap_or_default() {
            if !self.idle.contains_key(&id) {
                let is_broken = matches!(
                    self.cx.fetches.lock().get(&id),
                    Some((_, Some(Fault::Broken(_))))
                );
                self.retry_at
                    .insert(id, now + if is_broken { BROKEN_RETRY } else { SHORT_WAIT });
                self.needs_lookup = true;
            }
        }
        if let Some(rate) = self.rate {
            self.meter
                .record(now - self.started, rate as f64, bytes as f64);
        }
    }
}

async fn fetch(
    cx: &Context,
    source: &Source,
    leaders: Arc<Metadata>,
    leader: BrokerId,
    cursors: Vec<(PartitionId, Cursor)>,
    limits: FetchLimits,
) -> Fetched {
    let positions = Vec::from_iter(cursors.iter().map(|(_, cursor)| cursor.position.clone()));
    let results = match source.client.fetch_logs(leader, &positions, limits).await {
        Ok(results) => results,
        Err(error) => {
            let fault = Fault::Failing(MirrorError::of_source("fetch", &error).to_string());
            cursors
                .iter()
                .for_each(|&(id, _)| set_fault(cx, id, Some(fault.clone())));
            return Fetched {
                leader,
                cursors: Vec::new(),
                bytes: 0,
            };
        }
    };
    let bytes = results.iter().flatten().map(|log| log.batches.len()).sum();
    let appends = cursors
        .into_iter()
        .zip(results)
        .map(async |((id, mut cursor), result)| {
            let appended = match result {
                Ok(_) | Err(ErrorCode::OffsetOutOfRange) if cursor.overlaps => {
                    match pass_last_batch(cx, id, &mut cursor, result.ok()).await {
                        Ok(()) => return Some((id, cursor)),
                        Err(fault) => Err(fault),
                    }
                }
                Ok(log) => {
                    let known = leaders.partition(&cursor.position.partition);
                    let source_epoch = known.and_then(|partition| partition.leader_epoch);
                    append(cx, source, source_epoch, id, &mut cursor, log).await
                }
                Err(ErrorCode::ThrottlingQuotaExceeded) => return Some((id, cursor)),
                Err(ErrorCode::OffsetOutOfRange) => Err(Fault::OutOfRange),
                Err(code) => Err(Fault::Failing(format!(
                    "cannot fetch from the source: {code}"
                ))),
            };
            let goes_on = appended == Ok(true);
            if appended.is_err() || !cursor.is_in_doubt() {
                set_fault(cx, id, appended.err());
            } else {
                cx.fetches.lock().remove(&id);
            }
            goes_on.then_some((id, cursor))
        });
    let cursors = join_all(appends).await.into_iter().flatten().collect();
    Fetched {
        leader,
        cursors,
        bytes,
    }
}

/// Compares the copy's last batch with the source's, then moves the cursor to the end of the copy.
/// Fails if the source has a different batch at that offset.
async fn pass_last_batch(
    cx: &Context,
    id: PartitionId,
    cursor: &mut Cursor,
    theirs: Option<FetchedLog>,
) -> Result<(), Fault> {
    let last = Offset::saturating(cursor.position.offset);
    let first = |bytes: &[u8]| {
        BatchHeader::parse(bytes)
            .ok()
            .filter(|header| header.first_offset() <= last)
    };
    let own = cx
        .broker
        .read_batches(id, cursor.leader_epoch, last..last.next())
        .await;
    let own =
        first(&own.map_err(|error| Fault::Failing(format!("cannot read the copy: {error}")))?);
    let theirs = theirs.and_then(|log| first(&log.batches));
    if own
        .zip(theirs)
        .is_some_and(|(own, theirs)| !is_same_batch(&own, &theirs))
    {
        return Err(diverged(last.get()));
    }
    if let Some(plain) = &mut cursor.plain {
        *plain = PlainProducers::beyond_cut(cx, id, cursor.leader_epoch, last.next()).await;
    }
    cursor.position.last_epoch = own
        .and_then(|header| header.leader_epoch())
        .map(LeaderEpoch::get);
    cursor.position.offset = last.next().get();
    cursor.overlaps = false;
    Ok(())
}

/// Returns whether two headers belong to the same batch. Their CRCs may differ if compaction has
/// rewritten the batch on either side.
pub(crate) fn is_same_batch(own: &BatchHeader, theirs: &BatchHeader) -> bool {
    let identity = |header: &BatchHeader| {
        (
            header.base_offset,
            header.next_offset(),
            header.partition_leader_epoch,
            header.producer_id,
        )
    };
    let is_rewritten = own.attributes != theirs.attributes
        || own.record_count != theirs.record_count
        || own.attributes.has_delete_horizon()
        || own.lacks_records();
    identity(own) == identity(theirs) && (own.crc == theirs.crc || is_rewritten)
}

fn diverged(offset: i64) -> Fault {
    Fault::Broken(format!(
        "the source has diverged from the copy at offset {offset} or before"
    ))
}

/// Appends the fetched batches to the copy. Returns whether the cursor is still at the end of the
/// local log. `source_epoch` is the partition's current leader epoch on the source.
async fn append(
    cx: &Context,
    source: &Source,
    source_epoch: Option<i32>,
    id: PartitionId,
    cursor: &mut Cursor,
    log: FetchedLog,
) -> Result<bool, Fault> {
    if let Some(offset) = log.diverges_at {
        return Err(diverged(offset));
    }
    let from = Offset::saturating(cursor.position.offset);
    let mut pulled = empty(cursor, from);
    let mut next = from;
    let mut bytes = 0;
    let mut last_epoch = None;
    for batch in batches(&log.batches) {
        let header = match batch {
            Ok((header, _)) => header,
            Err(BatchError::Short { .. }) => break,
            Err(error) => {
                return Err(Fault::Broken(format!(
                    "offset {next} cannot be copied: {error}"
                )));
            }
        };
        if header.leader_epoch() >= Some(cursor.leader_epoch) {
            return Err(Fault::Failing(
                "the source has reached this leader epoch".to_owned(),
            ));
        }
        let was_compacted = header.first_offset() > next
            || header.lacks_records()
            || cursor
                .plain
                .as_mut()
                .is_some_and(|plain| plain.shows_compaction(&header));
        if was_compacted {
            pulled.touched = Offset::saturating(log.high_watermark).max(header.next_offset());
        }
        pulled.may_differ |= was_compacted || cursor.may_have_other_origin(&header, source_epoch);
        next = header.next_offset();
        last_epoch = header.leader_epoch().map(LeaderEpoch::get).or(last_epoch);
        bytes += header.size_bytes();
        pulled.batch_count += 1;
        pulled.records += u64::from(header.record_count.unsigned_abs());
    }
    if next.get() >= log.high_watermark {
        // If the append fails, the caller drops the cursor.
        cursor.on_high_watermark_reached(last_epoch, source_epoch);
        if let Some(plain) = &mut cursor.plain {
            *plain = PlainProducers::default();
        }
    }
    if cursor.is_in_doubt() {
        forget_success(&mut cx.fetches.lock(), id);
    }
    if bytes == 0 {
        return Ok(true);
    }
    if let Some(ended) = ended_before_gap(from, &log.batches) {
        let partition = &cursor.position.partition;
        check_markers(cx, source, id, cursor.leader_epoch, partition, &ended).await?;
    }
    pulled.batches = log.batches.slice(..bytes);
    let end = cx.broker.import(id, Import::Pulled(Box::new(pulled))).await;
    let end = end.map_err(|reason| Fault::Failing(format!("cannot append: {reason}")))?;
    cursor.position.offset = next.get();
    cursor.position.last_epoch = last_epoch.or(cursor.position.last_epoch);
    cursor.appended.push_back(next);
    Ok(end == next)
}

fn empty(cursor: &Cursor, from: Offset) -> Pulled {
    Pulled {
        leader_epoch: cursor.leader_epoch,
        from,
        batches: Default::default(),
        batch_count: 0,
        records: 0,
        touched: Offset::ZERO,
        may_differ: false,
    }
}

/// Forgets the partition's last successful fetch, which keeps the partition out of a consistent
/// cut. A recorded fault has the same effect, and is kept with its age, because only lasting faults
/// are reported.
fn forget_success(fetches: &mut Fetches, id: PartitionId) {
    if let Some((_, None)) = fetches.get(&id) {
        fetches.remove(&id);
    }
}

/// Records the result of a fetch. A continuing fault keeps its start time, unless it has just
/// turned into [`Fault::Broken`].
fn set_fault(cx: &Context, id: PartitionId, fault: Option<Fault>) {
    let mut fetches = cx.fetches.lock();
    let is_broken = |fault: &Fault| matches!(fault, Fault::Broken(_));
    let failing = fetches.get(&id).filter(|(_, previous)| {
        previous
            .as_ref()
            .zip(fault.as_ref())
            .is_some_and(|(previous, fault)| is_broken(previous) || !is_broken(fault))
    });
    let since = failing.map_or_else(|| cx.now(), |&(since, _)| since);
    fetches.insert(id, (since, fault));
}

#[cfg(test)]
mod tests {
    use ottla_client::TopicPartition;
    use ottla_records::{BatchBuilder, stamp};
    use ottla_types::{PartitionIndex, TopicId};

    use super::*;

    fn cursor(is_compacted: bool) -> Cursor {
        Cursor {
            leader_epoch: LeaderEpoch::default(),
            position: LogPosition {
                partition: TopicPartition::new("t", 0),
                topic_id: None,
                offset: 0,
                last_epoch: Some(4),
            },
            appended: VecDeque::new(),
            overlaps: false,
            plain: is_compacted.then(PlainProducers::default),
            has_caught_up: false,
        }
    }

    fn batch_of_epoch(epoch: i32) -> BatchHeader {
        let mut builder = BatchBuilder::new(0);
        builder.push(0, Some(b"key"), None, &[]);
        let mut batch = builder.build();
        stamp(&mut batch, Offset::ZERO, LeaderEpoch::new(epoch).unwrap());
        BatchHeader::parse(&batch).unwrap()
    }

    #[test]
    fn only_a_compacted_backlog_from_an_earlier_source_leader_may_have_another_origin() {
        let batch = batch_of_epoch(4);
        assert!(cursor(true).may_have_other_origin(&batch, Some(5)));
        assert!(!cursor(true).may_have_other_origin(&batch, Some(4)));
        assert!(!cursor(false).may_have_other_origin(&batch, Some(5)));
    }

    #[test]
    fn a_backlog_ends_only_at_a_high_watermark_that_the_source_leader_has_advanced_itself() {
        let mut cursor = cursor(true);
        for last_epoch in [None, Some(4)] {
            cursor.on_high_watermark_reached(last_epoch, Some(5));
            assert!(cursor.may_have_other_origin(&batch_of_epoch(4), Some(5)));
        }
        cursor.on_high_watermark_reached(Some(5), Some(5));
        cursor.on_high_watermark_reached(None, Some(6));
        assert!(!cursor.may_have_other_origin(&batch_of_epoch(5), Some(6)));
    }

    #[test]
    fn a_fault_keeps_its_age_while_the_fetched_batches_may_be_compacted() {
        let id = PartitionId {
            topic_id: TopicId::new(uuid::Uuid::max()).unwrap(),
            partition: PartitionIndex(0),
        };
        let since = Instant::now();
        let mut fetches = Fetches::from([(id, (since, Some(diverged(7))))]);
        forget_success(&mut fetches, id);
        assert_eq!(fetches.get(&id), Some(&(since, Some(diverged(7)))));

        fetches.insert(id, (since, None));
        forget_success(&mut fetches, id);
        assert!(fetches.is_empty());
    }
}

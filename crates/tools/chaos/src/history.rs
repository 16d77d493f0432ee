//! What happened in a run: what the proxy saw pass between the clients and the brokers, and when the
//! instances started and ended.
//!
//! A response is in the history only if it was written to a client that was still connected.

mod event;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Range,
};

use ottla_client::{BrokerId, ErrorCode, TopicPartition};
use ottla_records::{
    BATCH_OVERHEAD, BatchError, BatchHeader, RecordIter, TimestampType, decompress,
};

pub use self::event::EventKind;
pub(crate) use self::event::{Actor, Event};
use crate::clock::RunMs;

/// Largest size of a decompressed batch.
const BATCH_BYTES_MAX: usize = 128 << 20;

/// The most events. Routine ones stop at half of this, so that they do not displace the others.
const EVENTS_MAX: usize = 200_000;
/// Clients choose their names, so a text that has some is cut at this length.
pub(crate) const SHOWN_CHARACTERS_MAX: usize = 300;

/// An index into [`History::clients`].
pub(crate) type ClientIndex = usize;

#[derive(Clone, Default)]
pub(crate) struct History {
    pub clients: Vec<Peer>,
    pub partitions: BTreeMap<TopicPartition, Traffic>,
    /// Why the history is incomplete.
    pub gaps: BTreeSet<String>,
    pub events: Vec<Event>,
    /// The index of the instance to which a process belonged, by process id, once it has ended.
    pub instances: BTreeMap<u32, usize>,
    /// The client behind each member id.
    pub members: BTreeMap<String, ClientIndex>,
}

/// Where a record is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub partition: TopicPartition,
    pub offset: i64,
}

impl Place {
    /// Returns `false` if `ends` lacks the partition.
    pub(crate) fn is_below(&self, ends: &BTreeMap<TopicPartition, i64>) -> bool {
        ends.get(&self.partition)
            .is_some_and(|end| self.offset < *end)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at offset {}", self.partition, self.offset)
    }
}

/// The connections of one process that share a `client.id`.
#[derive(Clone, Default)]
pub(crate) struct Peer {
    pub id: String,
    /// `None` for a process of another user or in another container.
    pub pid: Option<u32>,
    /// Name and version of the library (KIP-511).
    pub software: Option<(String, String)>,
    /// The groups that it joined or committed for, outside transactions.
    pub groups: BTreeSet<String>,
    pub share_groups: BTreeSet<String>,
    pub share_records: u64,
    /// Its transactional ids, by producer id.
    pub transactional_ids: BTreeMap<i64, String>,
    /// From its last JoinGroup. In the other protocols the broker sets it.
    pub session_timeout_ms: Option<i32>,
    /// Its first and last request that produced, fetched or belonged to a group.
    pub active: Option<(RunMs, RunMs)>,
    /// Its first and last request as a consumer.
    pub first_read_ms: Option<RunMs>,
    pub last_read_ms: Option<RunMs>,
    /// Its first and last acknowledgement, or record with `acks=0`.
    pub wrote: Option<Range<RunMs>>,
    /// The number of seconds in which it had one.
    pub writing_seconds: u64,
    /// Its first and last successful fetch, with or without records.
    pub fetched: Option<Range<RunMs>>,
    /// When it last got a record.
    pub last_delivery_ms: Option<RunMs>,
    /// Whether its last write ended without an acknowledgement.
    pub has_failed_write: bool,
    pub presence: Presence,
    /// Its member id in each classic or KIP-848 group.
    pub member_ids: BTreeMap<String, String>,
    /// The groups whose membership protocol it has used.
    pub joined: BTreeSet<String>,
    pub waits: Vec<Wait>,
    /// Since when it has tried to commit offsets or a transaction without success.
    pub committing_since: Option<RunMs>,
    /// When a commit was last refused because it had lost its partitions or its transaction.
    pub fenced_ms: Option<RunMs>,
    /// The commits that took long, with their retries.
    pub commit_waits: Vec<Range<RunMs>>,
    pub resends: Resends,
}

/// Whether a client is connected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Presence {
    /// With the number of connections.
    Connected(usize),
    /// It has closed its last connection itself.
    #[default]
    Closed,
    /// A node has closed its last connection.
    Dropped,
}

/// Counts the acknowledged records that equal a recent one of the same client and topic.
#[derive(Clone, Default)]
pub(crate) struct Resends {
    pub examined: u64,
    pub count: u64,
    /// The time and place of the first.
    pub first: Option<(RunMs, String)>,
}

/// A request that stayed unanswered for seconds.
#[derive(Clone)]
pub(crate) struct Wait {
    /// The node that got the Produce or Fetch, or `None` for a wait to join a group.
    pub leader: Option<BrokerId>,
    pub during: Range<RunMs>,
}

/// One partition's requests, each list in the order of time.
#[derive(Clone, Default)]
pub(crate) struct Traffic {
    pub attempts: Vec<Attempt>,
    pub deliveries: Vec<Delivery>,
    /// The offset of each client's first successful fetch, even if that returned nothing.
    pub first_positions: BTreeMap<ClientIndex, i64>,
    pub groups: BTreeMap<String, GroupOffsets>,
    /// The topic's id at the first attempt or delivery, if a Metadata response had it.
    pub topic_id: Option<u128>,
    /// Whether a client deleted the topic after using it.
    pub is_deleted: bool,
}

/// One batch in one Produce request.
#[derive(Clone)]
pub(crate) struct Attempt {
    pub client: ClientIndex,
    pub connection: u64,
    pub node: BrokerId,
    pub acks: i16,
    pub id: BatchId,
    pub is_transactional: bool,
    pub count: u64,
    /// The timestamp of its first record, in Unix milliseconds.
    pub timestamp: i64,
    /// That timestamp on the run's axis, or 0 if it is earlier. Applications may set any.
    pub created_ms: RunMs,
    /// The same for its newest record.
    pub last_created_ms: RunMs,
    pub sent_ms: RunMs,
    /// When the client got the response, or the connection closed.
    pub ended_ms: RunMs,
    pub outcome: Outcome,
    /// Empty for an idempotent batch, unless it or an earlier one went unacknowledged.
    pub records: Vec<RecordId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Also every attempt with acks=0.
    Unanswered,
    /// With the base offset, which the response to a duplicate may lack.
    Acknowledged(Option<i64>),
    /// With the error code. The batch may have been stored all the same.
    Failed(i16),
}

/// Recognizes a batch in the log, even if the broker recompressed it or set its append time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BatchId {
    Idempotent {
        producer_id: i64,
        epoch: i16,
        sequence: i32,
    },
    /// A hash of the records.
    Plain(u64),
}

/// Recognizes a record in another batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecordId {
    /// A hash of value and headers in the upper half, and of the key in the lower.
    pub content: u64,
    pub timestamp: i64,
}

impl RecordId {
    /// Returns a hash of the key, which is the same for all records without one.
    pub(crate) fn key_hash(&self) -> u64 {
        self.content & u64::from(u32::MAX)
    }
}

/// The records of one partition in one Fetch response.
#[derive(Clone)]
pub(crate) struct Delivery {
    pub client: ClientIndex,
    pub node: BrokerId,
    /// From the requested offset to the end of the last complete batch, with markers and gaps.
    pub offsets: Range<i64>,
    /// Without transaction markers.
    pub count: u64,
    /// Whether it has transactional batches, and the client asked for `read_uncommitted`.
    pub may_be_aborted: bool,
    /// The first batch's timestamp on the run's axis, or 0 if it is earlier.
    pub created_ms: RunMs,
    pub at_ms: RunMs,
}

/// One group's offsets of one partition.
#[derive(Clone, Default)]
pub(crate) struct GroupOffsets {
    pub commits: Vec<Commit>,
    /// The committed offsets that OffsetFetch returned.
    pub fetched: BTreeSet<i64>,
    /// Whether a member has asked for the offset, or a reader has committed one.
    pub is_consumed: bool,
}

/// An offset that a client asked to commit. The response does not matter: a correct client never
/// asks to move its group past records that the group was not delivered.
#[derive(Clone)]
pub(crate) struct Commit {
    pub client: ClientIndex,
    pub offset: i64,
    /// Whether it came from outside the group's membership, like an admin tool's.
    pub is_standalone: bool,
    pub is_transactional: bool,
    pub sent_ms: RunMs,
}

/// Makes `span` end at `now`, and begin there if it is new.
pub(crate) fn extend(span: &mut Option<Range<RunMs>>, now: RunMs) {
    span.get_or_insert(now..now).end = now;
}

pub(crate) fn error_name(code: i16) -> &'static str {
    ErrorCode::from_code(code).map_or("an error", ErrorCode::name)
}

impl Peer {
    /// Returns the `client.id` for a report.
    pub(crate) fn name(&self) -> String {
        if self.id.is_empty() {
            "(no client.id)".to_owned()
        } else {
            format!("{:.SHOWN_CHARACTERS_MAX$}", self.id).replace(char::is_control, "?")
        }
    }

    pub(crate) fn on_write(&mut self, now: RunMs) {
        self.writing_seconds += u64::from(
            self.wrote
                .as_ref()
                .is_none_or(|span| span.end / 1000 != now / 1000),
        );
        extend(&mut self.wrote, now);
    }
}

impl History {
    /// Adds an event. `text` is a sentence without its subject.
    pub(crate) fn record(
        &mut self,
        at_ms: RunMs,
        actor: Actor,
        kind: EventKind,
        text: impl fmt::Display,
    ) {
        let limit = if kind.is_routine() {
            EVENTS_MAX / 2
        } else {
            EVENTS_MAX
        };
        if self.events.len() < limit {
            let text = format!("{text:.SHOWN_CHARACTERS_MAX$}");
            self.events.push(Event {
                at_ms,
                actor,
                kind,
                text,
            });
        }
    }

    /// Returns a client's instance if that is known, and otherwise the actor itself.
    pub(crate) fn owner(&self, actor: Actor) -> Actor {
        let Actor::Client(client) = actor else {
            return actor;
        };
        let instance = self.clients[client]
            .pid
            .and_then(|pid| self.instances.get(&pid));
        instance.copied().map_or(actor, Actor::Instance)
    }

    pub(crate) fn share_process(&self, one: ClientIndex, other: ClientIndex) -> bool {
        self.clients[one].pid == self.clients[other].pid
    }

    /// Returns the events of all clients in this client's process.
    pub(crate) fn events_of(&self, client: ClientIndex) -> impl Iterator<Item = &Event> {
        self.events.iter().filter(move |event| {
            matches!(event.actor, Actor::Client(other) if self.share_process(client, other))
        })
    }

    /// Returns the signal or the exit that ended a client's instance.
    pub(crate) fn ending_of(&self, client: ClientIndex) -> Option<&Event> {
        let (since_ms, _) = self.clients[client].active?;
        let instance = self.owner(Actor::Client(client));
        self.events.iter().find(|event| {
            matches!(
                event.kind,
                EventKind::Sigkill | EventKind::Sigterm | EventKind::Exit
            ) && event.actor == instance
                && event.at_ms >= since_ms
        })
    }

    pub(crate) fn written_topics(&self) -> BTreeSet<String> {
        let written = self
            .partitions
            .iter()
            .filter(|(_, traffic)| !traffic.attempts.is_empty());
        written
            .map(|(partition, _)| partition.topic.to_string())
            .collect()
    }

    pub(crate) fn deliveries_of(&self, place: &Place) -> impl Iterator<Item = &Delivery> {
        let traffic = self.partitions.get(&place.partition).into_iter();
        let deliveries = traffic.flat_map(|traffic| &traffic.deliveries);
        deliveries.filter(|delivery| delivery.offsets.contains(&place.offset))
    }

    /// Returns the attempt that was acknowledged with this place.
    pub(crate) fn write_of(&self, place: &Place) -> Option<&Attempt> {
        self.partitions
            .get(&place.partition)?
            .attempts
            .iter()
            .find(|sent| {
                sent.offset().is_some_and(|base| {
                    (base..base.saturating_add_unsigned(sent.count)).contains(&place.offset)
                })
            })
    }

    /// Returns the commits of all groups, each group's in order of time.
    pub(crate) fn commits_of<'a>(
        &'a self,
        partition: &TopicPartition,
    ) -> impl Iterator<Item = &'a Commit> + use<'a> {
        let traffic = self.partitions.get(partition).into_iter();
        traffic
            .flat_map(|traffic| traffic.groups.values())
            .flat_map(|group| &group.commits)
    }

    /// Returns the first commit of a later offset since a time.
    pub(crate) fn commit_past(&self, place: &Place, since_ms: RunMs) -> Option<&Commit> {
        self.commits_of(&place.partition)
            .find(|commit| commit.offset > place.offset && commit.sent_ms >= since_ms)
    }

    /// Returns when any client last wrote or got a record.
    pub(crate) fn last_record_ms(&self) -> Option<RunMs> {
        self.clients
            .iter()
            .filter_map(|peer| {
                peer.wrote
                    .as_ref()
                    .map(|span| span.end)
                    .max(peer.last_delivery_ms)
            })
            .max()
    }

    /// Returns the clients of one process.
    pub(crate) fn clients_of(&self, pid: Option<u32>) -> impl Iterator<Item = &Peer> + Clone {
        self.clients.iter().filter(move |peer| peer.pid == pid)
    }
}

impl Attempt {
    pub(crate) fn is_acknowledged(&self) -> bool {
        matches!(self.outcome, Outcome::Acknowledged(_))
    }

    /// Returns whether the client expected an acknowledgement, and got none.
    pub(crate) fn has_failed(&self) -> bool {
        self.acks != 0 && !self.is_acknowledged()
    }

    /// Returns the base offset that the client was told.
    pub(crate) fn offset(&self) -> Option<i64> {
        match self.outcome {
            Outcome::Acknowledged(offset) => offset,
            Outcome::Unanswered | Outcome::Failed(_) => None,
        }
    }

    pub(crate) fn is_idempotent(&self) -> bool {
        matches!(self.id, BatchId::Idempotent { .. })
    }
}

impl Traffic {
    pub(crate) fn is_used(&self) -> bool {
        !self.attempts.is_empty() || !self.deliveries.is_empty()
    }
}

impl BatchId {
    /// Returns the id of a batch that has a producer id.
    pub(crate) fn from_header(header: &BatchHeader) -> Option<BatchId> {
        (header.producer_id >= 0).then_some(BatchId::Idempotent {
            producer_id: header.producer_id,
            epoch: header.producer_epoch,
            sequence: header.base_sequence,
        })
    }

    pub(crate) fn from_records(records: &[RecordId]) -> BatchId {
        let mix = |hash: u64, word: u64| {
            (hash.rotate_left(29) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        };
        let mut hash = records.len() as u64;
        for record in records {
            hash = mix(mix(hash, record.content), record.timestamp.cast_unsigned());
        }
        BatchId::Plain(hash)
    }
}

/// Identifies the records of one complete batch, by the timestamps that their producer set.
pub(crate) fn record_ids(batch: &[u8]) -> Result<Vec<RecordId>, BatchError> {
    let mut header = BatchHeader::parse(batch)?;
    header.attributes = header
        .attributes
        .with_timestamp_type(TimestampType::CreateTime);
    let body = batch.get(BATCH_OVERHEAD..).unwrap_or_default();
    let body = decompress(header.attributes.codec()?, body, BATCH_BYTES_MAX)?;
    let mut ids = Vec::new();
    for record in RecordIter::new(&header, &body) {
        let record = record?;
        let mut rest = record.value.map_or(0, crc32c::crc32c);
        for header in &record.headers {
            rest = crc32c::crc32c_append(rest, header.key);
            rest = crc32c::crc32c_append(rest, header.value.unwrap_or_default());
        }
        ids.push(RecordId {
            content: u64::from(rest) << 32 | u64::from(record.key.map_or(0, crc32c::crc32c)),
            timestamp: record.timestamp,
        });
    }
    ids.shrink_to_fit();
    Ok(ids)
}

//! Reads the matches of a search from the brokers, as the user. Runs on a blocking thread.

use std::{collections::BTreeMap, ops::Range};

use axum::http::StatusCode;
use futures::future::join_all;
use ottla_access::{Operation, Resource};
use ottla_client::{Admin, AdminError, OffsetSpec, TopicPartition};
use ottla_search::Filter;
use tokio::time::Instant;

use super::{
    cursor::Cursor,
    decode::Decoder,
    filter::parse_filter,
    merge::{Fetch, Merge, Message, Step},
    search::{Order, TopicRequest},
};
use crate::error::PageError;

/// The memory for matching records that are buffered until the merge returns them.
const BUFFER_BYTES: usize = 8 << 20;
const ALL_OFFSETS: Range<i64> = 0..i64::MAX;

/// A search in progress. It never reads records that arrive after the search was opened.
pub(super) struct Scan {
    request: TopicRequest,
    admin: Admin,
    filter: Filter,
    merge: Merge,
    pub(super) decoder: Decoder,
    /// The offsets that the search covers without a cursor.
    pub(super) whole: Cursor,
    /// The offsets that this scan set out to read.
    planned: Cursor,
    /// The number of records that [`Scan::next`] has left out because they cannot be decoded.
    pub(super) unjudged: u64,
    /// The partitions that could not be read, with their remaining offsets and the reason.
    failed: BTreeMap<i32, (Range<i64>, String)>,
}

impl Scan {
    /// Looks up the offsets of the search, and narrows them to `cursor`.
    pub(super) fn open(
        request: &TopicRequest,
        cursor: Option<&Cursor>,
        order: Order,
    ) -> Result<Scan, PageError> {
        let TopicRequest { cx, topic, search } = request;
        // The brokers authorize every fetch. This additional check only gives the user a clearer
        // error message.
        cx.require(Operation::Read, Resource::topic(topic))?;
        let admin = cx.admin();
        let filter = parse_filter(search)?;
        let mut whole = Cursor::default();
        let mut planned = Cursor::default();
        let mut failed = BTreeMap::new();
        for (partition, found) in cx.console.block_on(find_offsets(request, &admin))?? {
            let wanted = match cursor.map(|cursor| cursor.0.get(&partition)) {
                Some(Some(range)) => range.clone(),
                // A partition that the cursor does not list is skipped, except by a live tail,
                // which also follows newly added partitions.
                Some(None) if order != Order::Live => 0..0,
                Some(None) | None => ALL_OFFSETS,
            };
            match found {
                Ok(range) => {
                    planned.0.insert(
                        partition,
                        range.start.max(wanted.start)..range.end.min(wanted.end),
                    );
                    whole.0.insert(partition, range);
                }
                Err(_) if wanted.is_empty() => {}
                Err(reason) => drop(failed.insert(partition, (wanted, reason.to_string()))),
            }
        }
        Ok(Scan {
            request: request.clone(),
            merge: Merge::new(&planned, order != Order::Oldest, BUFFER_BYTES),
            decoder: Decoder::new(request.clone()),
            whole,
            admin,
            filter,
            planned,
            unjudged: 0,
            failed,
        })
    }

    /// Returns the first match at `cursor`, with its decoder.
    pub(super) fn single(
        request: &TopicRequest,
        cursor: Option<&Cursor>,
    ) -> Result<(Message, Decoder), PageError> {
        let mut scan = Scan::open(request, cursor, Order::Oldest)?;
        let message = scan.next(Instant::now())?;
        scan.require_complete()?;
        Ok((
            message.ok_or_else(|| PageError::not_found("This message no longer exists."))?,
            scan.decoder,
        ))
    }

    /// Returns the next match, or `None` at the end or after `deadline`. The deadline applies only
    /// once the scan has advanced, so that a sequence of requests always finishes.
    pub(super) fn next(&mut self, deadline: Instant) -> Result<Option<Message>, PageError> {
        loop {
            match self.next_judged(deadline)? {
                Some(message) if message.is_unjudged => self.unjudged += 1,
                next => return Ok(next),
            }
        }
    }

    /// Like [`Scan::next`], but also returns the records that the filter cannot judge.
    pub(super) fn next_judged(&mut self, deadline: Instant) -> Result<Option<Message>, PageError> {
        loop {
            match self.merge.step() {
                Step::Emit(message) => return Ok(Some(message)),
                Step::Fetch(fetches)
                    if Instant::now() < deadline || self.unread() == self.planned.offsets() =>
                {
                    self.fetch(&fetches)?
                }
                Step::Fetch(_) | Step::Done => return Ok(None),
            }
        }
    }

    fn fetch(&mut self, fetches: &[Fetch]) -> Result<(), PageError> {
        let TopicRequest { cx, topic, search } = &self.request;
        let results = cx
            .console
            .block_on(join_all(fetches.iter().map(async |fetch| {
                let partition = TopicPartition::new(topic.as_str(), fetch.partition);
                self.admin
                    .fetch_batches(
                        &partition,
                        fetch.offset,
                        fetch.bytes_max,
                        search.isolation(),
                    )
                    .await
            })))?;
        for (&Fetch { partition, .. }, result) in fetches.iter().zip(results) {
            let read = result.and_then(|fetched| {
                Ok(self.merge.on_fetched(partition, &fetched, |record| {
                    self.filter
                        .judge(record, |part| self.decoder.searchable(record, part))
                })?)
            });
            match read.map_err(PageError::from) {
                Ok(()) => {}
                Err(error) if error.status == StatusCode::FORBIDDEN => return Err(error),
                Err(error) => drop(
                    self.failed
                        .insert(partition, (self.merge.abandon(partition), error.message)),
                ),
            }
        }
        Ok(())
    }

    /// Returns the number of offsets that are left in the available partitions.
    pub(super) fn unread(&self) -> u64 {
        self.merge.remaining().offsets()
    }

    /// Returns the number of offsets that open transactions hide in the available partitions.
    pub(super) fn unstable(&self) -> Result<u64, PageError> {
        let TopicRequest { cx, topic, search } = &self.request;
        if search.uncommitted {
            return Ok(0);
        }
        let indexes = self.whole.0.keys();
        let available = indexes.filter(|index| !self.failed.contains_key(index));
        let partitions = available.map(|index| TopicPartition::new(topic.as_str(), *index));
        let ranges = self.admin.unstable_offsets(partitions.collect());
        let mut ranges = cx.console.block_on(ranges)?;
        // An open transaction hides nothing from a search that ends before the transaction's first
        // offset.
        ranges.retain(|key, range| self.whole.0[&key.partition].end >= range.start);
        Ok(ranges
            .values()
            .map(|range| range.end.abs_diff(range.start))
            .sum())
    }

    /// Returns the cursor that continues this search, and retries its failed partitions.
    pub(super) fn remaining(&self) -> Cursor {
        let mut cursor = self.merge.remaining();
        cursor.0.extend(
            self.failed
                .iter()
                .map(|(partition, (range, _))| (*partition, range.clone())),
        );
        cursor
    }

    /// Returns the offsets that a scan from the oldest record has passed.
    pub(super) fn covered(&self) -> Cursor {
        let mut covered = self.planned.clone();
        let rest = self.remaining();
        for (partition, range) in &mut covered.0 {
            range.end = rest.0.get(partition).map_or(range.end, |rest| rest.start);
        }
        covered
    }

    /// Returns the cursor of the records that arrive after those of this scan.
    pub(super) fn following(&self) -> Cursor {
        let read = self
            .planned
            .0
            .iter()
            .map(|(partition, range)| (*partition, range.end.max(range.start)..i64::MAX));
        let failed = self
            .failed
            .iter()
            .map(|(partition, (range, _))| (*partition, range.start..i64::MAX));
        Cursor(read.chain(failed).collect())
    }

    /// Fails if matches may be missing, and names the unavailable part of the cluster.
    pub(super) fn require_complete(&self) -> Result<(), PageError> {
        let Some((_, reason)) = self.failed.values().next() else {
            return self.decoder.registry_error().cloned().map_or(Ok(()), Err);
        };
        let partitions: Vec<_> = self.failed.keys().map(i32::to_string).collect();
        Err(PageError::unavailable(format!(
            "Unavailable partitions: {} ({reason}).",
            partitions.join(", ")
        )))
    }
}

/// Why the offsets of a partition are unknown.
#[derive(Debug, thiserror::Error)]
enum OffsetsError {
    #[error("no leader")]
    NoLeader,
    #[error(transparent)]
    Lookup(AdminError),
}

/// Returns the offsets that a search covers in each partition, or why they are unknown.
async fn find_offsets(
    request: &TopicRequest,
    admin: &Admin,
) -> Result<BTreeMap<i32, Result<Range<i64>, OffsetsError>>, PageError> {
    let TopicRequest { topic, search, .. } = request;
    let image = request.cx.image();
    let requested = match (search.offset, search.order) {
        (Some(offset), Order::Newest) => 0..offset.saturating_add(1),
        (Some(offset), Order::Oldest | Order::Live) => offset..i64::MAX,
        (None, _) => ALL_OFFSETS,
    };
    let partitions = image
        .topic(topic)
        .into_iter()
        .flat_map(|topic| &topic.partitions);
    let mut ranges: BTreeMap<_, _> = partitions
        .map(|(index, state)| {
            (
                index.get(),
                state
                    .leader()
                    .map(|_| requested.clone())
                    .ok_or(OffsetsError::NoLeader),
            )
        })
        .filter(|(index, _)| search.partition.is_none_or(|wanted| wanted == *index))
        .collect();
    if ranges.is_empty() {
        return Err(PageError::not_found("There is no such topic or partition."));
    }
    let (from, to) = search.times()?.into_inner();
    let start = if from > 0 {
        OffsetSpec::Timestamp(from)
    } else {
        OffsetSpec::Earliest
    };
    let after = to
        .checked_add(1)
        .map(|time| (OffsetSpec::Timestamp(time), false));
    for (spec, is_start) in [(OffsetSpec::Latest, false), (start, true)]
        .into_iter()
        .chain(after)
    {
        let available = ranges.iter().filter(|(_, range)| range.is_ok());
        let wanted =
            available.map(|(index, _)| (TopicPartition::new(topic.as_str(), *index), spec));
        for (partition, listed) in admin
            .list_offsets(wanted.collect(), search.isolation())
            .await
        {
            ranges
                .entry(partition.partition)
                .and_modify(|entry| match (entry.as_mut(), listed) {
                    // A lookup by time returns no offset if all records are older.
                    (Ok(range), Ok(listed)) if is_start => {
                        range.start = range.start.max(listed.offset.unwrap_or(range.end))
                    }
                    (Ok(range), Ok(listed)) => {
                        range.end = range.end.min(listed.offset.unwrap_or(range.end))
                    }
                    (_, Err(error)) => *entry = Err(OffsetsError::Lookup(error)),
                    (Err(_), Ok(_)) => {}
                });
        }
    }
    Ok(ranges)
}

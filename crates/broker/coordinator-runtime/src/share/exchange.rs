//! Serves one ShareFetch or ShareAcknowledge request: acknowledge, acquire, sync, respond.
//!
//! The sync (the call that stores share partition state in the group coordinator) starts after the
//! first attempt to acquire records, so that one write both stores the acknowledgements and
//! confirms the deliveries.

use std::{collections::BTreeMap, pin::pin, sync::Arc};

use tokio::time::Instant;

use ottla_broker::{FetchError, FetchedRecords, LeaderLog, OffsetQuery, RangeRead};
use ottla_coordinator::share::{
    AckBatch, AcquireLimit, Acquired, LogBatch, SessionView, ShareError, SyncTicket,
};
use ottla_ledger::Tenant;
use ottla_types::{Offset, PartitionId};

use super::{
    group::Group,
    host::{OffsetReset, ShareConfig},
};

/// An authorized and validated request of a share session.
pub struct ShareRequest {
    /// The session, with the partitions to fetch.
    pub session: SessionView,
    /// The ascending, disjoint acknowledgements of each partition.
    pub acks: BTreeMap<PartitionId, Vec<AckBatch>>,
    /// The limits of the fetch; `None` if the request only acknowledges.
    pub fetch: Option<FetchLimits>,
    /// The tenant to which the disk reads count, for fair scheduling between tenants.
    pub tenant: Tenant,
}

/// How much one ShareFetch request may acquire, and how long it may wait.
#[derive(Clone, Copy)]
pub struct FetchLimits {
    pub acquire: AcquireLimit,
    /// The maximum total size of the fetched records. The last batch may exceed this limit.
    pub bytes: usize,
    /// The time at which the fetch stops waiting for records.
    pub deadline: Instant,
}

/// One partition's results in a ShareFetch or ShareAcknowledge response.
#[derive(Debug, Default)]
pub struct PartitionOutcome {
    pub acknowledged: Option<Result<(), PartitionError>>,
    pub fetched: Option<Result<Delivery, PartitionError>>,
}

/// Records that were locked for a session.
#[derive(Debug)]
pub struct Delivery {
    /// Whole batches, which may include records that were not acquired.
    pub records: FetchedRecords,
    /// The acquired offsets, in ascending order.
    pub acquired: Vec<Acquired>,
}

/// Why a fetch or an acknowledgement failed for one share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartitionError {
    /// This broker cannot serve the log.
    Log(FetchError),
    /// The share partition or the group coordinator failed the request.
    Share(ShareError),
}

/// The state of one ShareFetch or ShareAcknowledge request while it is served.
pub(super) struct Exchange<'a> {
    group: &'a Group,
    config: Arc<ShareConfig>,
    session: SessionView,
    tenant: Tenant,
    outcomes: BTreeMap<PartitionId, PartitionOutcome>,
    deliveries: Vec<(PartitionId, SyncTicket, Delivery)>,
}

/// The exclusive right to read a share partition.
struct ReadGuard<'a> {
    group: &'a Group,
    id: PartitionId,
    /// Whether dropping the guard wakes the other waiting fetches. False after an empty read,
    /// because the fetches would otherwise keep waking each other.
    wakes: bool,
}

impl Drop for ReadGuard<'_> {
    fn drop(&mut self) {
        self.group.reading.lock().remove(&self.id);
        if self.wakes {
            self.group.available.notify_waiters();
        }
    }
}

impl Exchange<'_> {
    pub(super) async fn run(
        group: &Group,
        request: ShareRequest,
        interrupt: impl Future<Output = ()>,
    ) -> BTreeMap<PartitionId, PartitionOutcome> {
        let mut exchange = Exchange {
            group,
            config: group.config(),
            session: request.session,
            tenant: request.tenant,
            outcomes: BTreeMap::new(),
            deliveries: Vec::new(),
        };
        let acks = request.acks.into_iter();
        let tickets: Vec<_> = acks
            .map(|(id, acks)| (id, exchange.acknowledge(id, &acks)))
            .collect();
        if !tickets.is_empty() {
            group.available.notify_waiters();
        }
        if exchange.session.is_closed {
            group.change(|leader| leader.release(exchange.session.id));
        } else if let Some(limits) = request.fetch {
            exchange.fetch(limits, interrupt).await;
        }
        let deadline = group.env.call_deadline();
        for (id, ticket) in tickets {
            let result = match ticket {
                Ok(ticket) => group
                    .wait(ticket, deadline)
                    .await
                    .map_err(PartitionError::Share),
                Err(error) => Err(error),
            };
            exchange.outcomes.entry(id).or_default().acknowledged = Some(result);
        }
        exchange.confirm_deliveries(deadline).await;
        exchange.outcomes
    }

    fn acknowledge(
        &self,
        id: PartitionId,
        acks: &[AckBatch],
    ) -> Result<SyncTicket, PartitionError> {
        let env = &self.group.env;
        self.log(id).map_err(PartitionError::Log)?;
        let ticket = self.group.leader.lock().acknowledge(
            env.broker.clock().now(),
            id,
            self.session.id,
            acks,
        );
        let ticket = ticket.map_err(PartitionError::Share)?;
        let mut counters = env.counters.lock();
        for (offsets, ack) in acks {
            let total = &mut counters.acknowledged[*ack as usize];
            *total = total.saturating_add_signed(offsets.end.since(offsets.start));
        }
        Ok(ticket)
    }

    /// Acquires records for the session. Waits until any partition has records or an error, or
    /// until the deadline.
    async fn fetch(&mut self, mut limits: FetchLimits, interrupt: impl Future<Output = ()>) {
        let group = self.group;
        let ids = std::mem::take(&mut self.session.partitions);
        let clock = group.env.broker.clock();
        let watch = group.env.broker.watch_logs(&ids);
        let mut interrupt = pin!(interrupt);
        self.load(&ids).await;
        loop {
            let appended = watch.changed();
            let available = group.available.notified();
            let mut is_done = ids.is_empty();
            for id in &ids {
                match self.acquire(*id, &mut limits).await {
                    Ok(false) => continue,
                    Ok(true) => {}
                    Err(error) => self.fail(*id, PartitionError::Log(error)),
                }
                is_done = true;
                if limits.acquire.records <= 0 || limits.bytes == 0 {
                    break;
                }
            }
            group.start_sync();
            if is_done || clock.instant() >= limits.deadline {
                return;
            }
            tokio::select! {
                biased;
                _ = clock.timeout_at(limits.deadline, &mut interrupt) => return,
                () = appended => {}
                () = available => {}
            }
        }
    }

    /// Loads the share partitions that are not in memory.
    async fn load(&mut self, ids: &[PartitionId]) {
        let group = self.group;
        let now = group.env.broker.clock().now();
        let deadline = group.env.call_deadline();
        // The group's offsets may have been reset before this member joined. Syncing the partitions
        // that the session adds discards any state in memory from before the reset.
        let added = self.session.added.iter();
        let tickets: Vec<_> = added
            .map(|id| group.leader.lock().request_sync(*id))
            .collect();
        for ticket in tickets {
            if group.wait(ticket, deadline).await == Err(ShareError::TimedOut) {
                return;
            }
        }
        let mut tickets = Vec::new();
        for &id in ids {
            let Ok(log) = self.log(id) else { continue };
            let is_loaded = group.leader.lock().touch(now, id, log.leader_epoch);
            if !is_loaded && let Some(initial) = self.initial_offset(id, &log, deadline).await {
                let rules = group.config().rules;
                let epoch = log.leader_epoch;
                let ticket = group.leader.lock().open(now, id, epoch, initial, rules);
                tickets.push((id, ticket));
            }
        }
        for (id, ticket) in tickets {
            if group.wait(ticket, deadline).await == Err(ShareError::Fenced) {
                self.fail(id, PartitionError::Share(ShareError::Fenced));
            }
        }
    }

    /// Returns the start offset of a new share partition according to `share.auto.offset.reset`, or
    /// `None` if the lookup must be retried.
    async fn initial_offset(
        &self,
        id: PartitionId,
        log: &LeaderLog,
        deadline: Instant,
    ) -> Option<Offset> {
        let broker = &self.group.env.broker;
        match self.config.offset_reset {
            OffsetReset::Earliest => Some(log.readable.start),
            OffsetReset::Latest => Some(log.readable.end),
            OffsetReset::ByDuration(age_ms) => {
                let query =
                    OffsetQuery::Timestamp(broker.time().timestamp.0.saturating_sub(age_ms).max(0));
                let found = broker
                    .list_offset(
                        id,
                        None,
                        query,
                        self.config.isolation,
                        &self.tenant,
                        deadline,
                    )
                    .await;
                Some(found.ok()?.map_or(log.readable.end, |found| found.offset))
            }
        }
    }

    /// Reads a partition's next available records and locks them. Returns whether it got any.
    async fn acquire(
        &mut self,
        id: PartitionId,
        limits: &mut FetchLimits,
    ) -> Result<bool, FetchError> {
        let group = self.group;
        let log = self.log(id)?;
        let offsets = {
            let mut leader = group.leader.lock();
            let plan = leader.with(id, |partition| {
                partition.plan_read(log.readable.clone(), limits.acquire.records)
            });
            plan.flatten().filter(|_| group.reading.lock().insert(id))
        };
        let Some(offsets) = offsets else {
            return Ok(false);
        };
        let mut guard = ReadGuard {
            group,
            id,
            wakes: true,
        };
        let read = match group
            .env
            .broker
            .read_range(log, offsets.clone(), limits.bytes, Some(&self.tenant))
            .await
        {
            Err(FetchError::OffsetOutOfRange { .. }) => return Ok(false), // The log start has moved.
            read => read?,
        };
        let batches = log_batches(&read);
        let now = group.env.broker.clock().now();
        guard.wakes = !batches.is_empty();
        let mut leader = group.leader.lock();
        let acquired = leader.with(id, |partition| {
            partition.acquire(
                now,
                self.session.id,
                offsets.start,
                &batches,
                limits.acquire,
            )
        });
        let Some(acquired) = acquired.filter(|acquired| !acquired.is_empty()) else {
            return Ok(false);
        };
        let records = read.0.records;
        limits.bytes = limits.bytes.saturating_sub(records.len());
        limits.acquire.records -= acquired.iter().map(length).sum::<i64>();
        self.deliveries
            .push((id, leader.request_sync(id), Delivery { records, acquired }));
        Ok(true)
    }

    /// Waits until the group coordinator confirms that this broker still owns each share partition,
    /// and cancels the deliveries for which it does not (guarantee `share-group-delivery`).
    async fn confirm_deliveries(&mut self, deadline: Instant) {
        for (id, ticket, delivery) in std::mem::take(&mut self.deliveries) {
            if self.group.wait(ticket, deadline).await.is_err() {
                self.group.change(|leader| {
                    leader.with(id, |partition| {
                        partition.cancel(self.session.id, &delivery.acquired)
                    });
                });
                continue;
            }
            let env = &self.group.env;
            env.broker.count_bytes_out(id, delivery.records.len());
            let mut counters = env.counters.lock();
            for acquired in &delivery.acquired {
                let records = length(acquired).unsigned_abs();
                counters.delivered += records;
                counters.redelivered += records * u64::from(acquired.delivery_count > 1);
            }
            self.outcomes.entry(id).or_default().fetched = Some(Ok(delivery));
        }
    }

    fn log(&self, id: PartitionId) -> Result<LeaderLog, FetchError> {
        self.group.env.broker.leader_log(id, self.config.isolation)
    }

    fn fail(&mut self, id: PartitionId, error: PartitionError) {
        self.outcomes.entry(id).or_default().fetched = Some(Err(error));
    }
}

fn length(acquired: &Acquired) -> i64 {
    acquired.offsets.end.since(acquired.offsets.start)
}

fn log_batches((fetched, headers): &RangeRead) -> Vec<LogBatch> {
    let batches = headers.iter().map(|header| {
        let is_aborted = header.attributes.is_transactional()
            && fetched.aborted.iter().any(|aborted| {
                aborted.producer_id.get() == header.producer_id
                    && (aborted.first_offset..aborted.last_offset).contains(&header.last_offset())
            });
        LogBatch {
            offsets: header.first_offset()..header.next_offset(),
            is_deliverable: header.record_count > 0 && !is_aborted,
        }
    });
    batches.collect()
}

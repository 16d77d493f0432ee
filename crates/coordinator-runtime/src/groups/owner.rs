//! What decides about every hosted group of this broker: events in, work out.
//!
//! It never waits and reads no clock. Whoever runs it (`task.rs`, or `driven/groups.rs` without
//! threads) does the work that a step wants and brings the outcomes as later events.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use parking_lot::Mutex;
use tracing::{debug, error, warn};

use ottla_coordinator::{Effect, GroupError, Now, ReplyToken};
use ottla_metadata::Image;
use ottla_types::{BrokerId, LeaderEpoch, MonotonicMs, Offset, PartitionId, PartitionIndex};

use crate::{ProduceEntry, ReplicaStatus};

use super::{
    GroupNumbers, GroupsConfig,
    checkpoint::Draft,
    checkpoints::DiskJob,
    handle::Request,
    held::Held,
    hosted::{Hosted, Role},
    serve::Waiter,
    tail::{Position, Tailed},
    topics::ImageTopics,
    write::Batcher,
};

/// How often roles are compared with the published state of the replicas...
const POLL_IDLE_MS: u64 = 200;
/// ...and how often while some partition is loading.
const POLL_LOADING_MS: u64 = 5;
/// How often groups are counted for the metrics.
const COUNT_INTERVAL_MS: u64 = 2_000;
/// How long a read waits for something new...
const TAIL_WAIT_MS: u64 = 500;
/// ...and how long while some partition is loading.
const TAIL_WAIT_LOADING_MS: u64 = 20;
/// A replica that could not be read is left alone for this long.
const TAIL_BACKOFF_MS: u64 = 100;
/// Being woken so much too late means that nobody could be heard meanwhile.
const STALL_MS: u64 = 1_000;

/// Something that has happened.
pub(super) enum Event {
    /// The cluster is another one.
    Image(Arc<Image>),
    /// An append is committed at this offset, or may not be.
    Appended(PartitionId, u64, Result<Offset, GroupError>),
    /// Whether this broker still led the partition in this epoch.
    Confirmed(PartitionId, LeaderEpoch, bool),
    /// The disk has done something.
    Disk(DiskJob),
    /// What reading the local replicas gave.
    Tailed(Vec<(PartitionId, Tailed)>),
    /// Somebody asks.
    Requests(Vec<Request>),
    /// Nothing but that time has passed.
    Time,
}

/// Something to be done; its outcome comes back as an [`Event`].
pub(super) enum Work {
    /// Append with acks=all. The order of these is the order in the log.
    Append {
        number: u64,
        entry: ProduceEntry,
        deadline: MonotonicMs,
    },
    /// Find out whether this broker still leads.
    Confirm {
        id: PartitionId,
        epoch: LeaderEpoch,
        deadline: MonotonicMs,
    },
    /// Look for the partition's checkpoint.
    ReadCheckpoint(PartitionId),
    /// Put a checkpoint in the place of the last one.
    WriteCheckpoint(PartitionId, Draft),
    /// Read on from these positions, and wait until the deadline if there is nothing new. It takes
    /// the place of the read under way, of which nothing is wanted any more.
    Tail {
        positions: BTreeMap<PartitionId, Position>,
        deadline: MonotonicMs,
    },
    /// Nothing is to be read: the read under way is given up.
    StopTail,
}

/// A read under way.
struct Tail {
    positions: BTreeMap<PartitionId, Position>,
    /// It may wait long for news.
    patient: bool,
}

/// A local replica as last published.
pub(super) type StatusOf = Box<dyn Fn(PartitionId) -> Option<ReplicaStatus> + Send>;

/// Everything about hosted groups, in one place and behind no lock.
pub(super) struct Owner {
    pub(super) broker_id: BrokerId,
    pub(super) status_of: StatusOf,
    pub(super) config: GroupsConfig,
    /// When the step under way began.
    pub(super) now: Now,
    /// What it wants done so far.
    pub(super) work: Vec<Work>,
    pub(super) image: Arc<Image>,
    pub(super) partitions: BTreeMap<PartitionIndex, Hosted>,
    /// Partitions whose coordinators may have effects to perform.
    pub(super) touched: BTreeSet<PartitionIndex>,
    /// Those whose answers come later, and the turn in which they asked.
    pub(super) waiters: HashMap<ReplyToken, (u64, Waiter)>,
    /// Counts the steps.
    pub(super) turn: u64,
    pub(super) next_token: u64,
    /// Requests whose coordinator is being loaded.
    pub(super) held: Held,
    /// Some partition's checkpoint is being made.
    pub(super) is_drafting: bool,
    /// One is being written.
    pub(super) is_writing: bool,
    pub(super) next_checkpoint: MonotonicMs,
    tail: Option<Tail>,
    /// Something happened that may call for another read.
    pub(super) check_tail: bool,
    next_expiry: MonotonicMs,
    next_poll: MonotonicMs,
    /// What others are shown of it, and when to count again.
    pub(super) numbers: Arc<Mutex<GroupNumbers>>,
    next_count: MonotonicMs,
    /// When the next step is due at the latest.
    next_wake: MonotonicMs,
}

impl Owner {
    pub(super) fn new(
        broker_id: BrokerId,
        status_of: StatusOf,
        config: GroupsConfig,
        now: Now,
        numbers: Arc<Mutex<GroupNumbers>>,
    ) -> Owner {
        let at = now.monotonic;
        Owner {
            broker_id,
            status_of,
            now,
            work: Vec::new(),
            image: Arc::default(),
            partitions: BTreeMap::new(),
            touched: BTreeSet::new(),
            waiters: HashMap::new(),
            turn: 0,
            next_token: 0,
            held: Held::default(),
            is_drafting: false,
            is_writing: false,
            next_checkpoint: at.plus_ms(config.checkpoint_interval_ms),
            tail: None,
            check_tail: true,
            next_expiry: at.plus_ms(config.offsets_retention_check_interval_ms.max(1)),
            next_poll: at,
            numbers,
            next_count: at,
            next_wake: at,
            config,
        }
    }

    /// When the next step is due, if nothing happens before.
    pub(super) fn next_wake(&self) -> MonotonicMs {
        self.next_wake
    }

    /// Something has happened, or it is time. What is returned is to be done, in order.
    pub(super) fn step(&mut self, now: Now, event: Event) -> Vec<Work> {
        self.now = now;
        self.turn += 1;
        match event {
            Event::Image(image) => {
                self.on_image(image);
                self.check_tail = true;
            }
            Event::Appended(id, number, result) => self.on_appended(id, number, result),
            Event::Disk(job) => self.on_disk_job(job),
            Event::Confirmed(id, epoch, leads) => self.on_confirmed(id, epoch, leads),
            Event::Tailed(answers) => {
                self.tail = None;
                self.on_tailed(answers);
            }
            Event::Requests(requests) => {
                for request in requests {
                    self.serve_or_hold(request);
                }
            }
            Event::Time => {}
        }
        self.on_time();
        self.serve_held();
        self.perform_effects();
        self.advance_checkpoint();
        if std::mem::take(&mut self.check_tail) {
            self.restart_tail();
        }
        // What is overdue is due now: only what comes after this step can be late.
        self.next_wake = self.when_to_wake().max(now.monotonic);
        std::mem::take(&mut self.work)
    }

    fn when_to_wake(&self) -> MonotonicMs {
        if self.is_drafting {
            return self.now.monotonic;
        }
        let groups = self
            .partitions
            .values()
            .filter_map(|h| h.coordinator.next_deadline());
        let mut first = self.next_poll.min(self.next_expiry);
        if !self.is_writing {
            first = first.min(self.next_checkpoint);
        }
        let held = self.held.first_deadline();
        groups.chain(held).fold(first, MonotonicMs::min)
    }

    fn on_time(&mut self) {
        let now = self.now;
        let late = now.monotonic.ms_since(self.next_wake);
        if late > STALL_MS {
            warn!(
                late_ms = late,
                "hosted groups were not scheduled, sessions are extended"
            );
            for hosted in self.partitions.values_mut() {
                hosted.coordinator.extend_sessions(late);
            }
        }
        for (index, hosted) in &mut self.partitions {
            if hosted
                .coordinator
                .next_deadline()
                .is_some_and(|at| at <= now.monotonic)
            {
                hosted.coordinator.on_time(now);
                self.touched.insert(*index);
            }
        }
        if self.next_expiry <= now.monotonic {
            let interval = self.config.offsets_retention_check_interval_ms.max(1);
            self.next_expiry = now.monotonic.plus_ms(interval);
            for (index, hosted) in &mut self.partitions {
                if matches!(hosted.role, Role::Active(_)) {
                    hosted.coordinator.expire(now, &ImageTopics(&self.image));
                    self.touched.insert(*index);
                }
            }
        }
        let poll = if self.is_loading() {
            POLL_LOADING_MS
        } else {
            POLL_IDLE_MS
        };
        let next_poll = now.monotonic.plus_ms(poll);
        if self.next_poll <= now.monotonic {
            self.refresh_roles();
            self.check_tail = true;
            self.next_poll = next_poll;
            if self.next_count <= now.monotonic {
                self.next_count = now.monotonic.plus_ms(COUNT_INTERVAL_MS);
                self.count_groups();
            }
        }
        self.next_poll = self.next_poll.min(next_poll);
    }

    fn is_loading(&self) -> bool {
        self.partitions
            .values()
            .any(|hosted| matches!(hosted.role, Role::Loading(_)))
    }

    fn on_appended(&mut self, id: PartitionId, number: u64, result: Result<Offset, GroupError>) {
        let now = self.now;
        let failed = result.is_err();
        if let Some(hosted) = self
            .partitions
            .get_mut(&id.partition)
            .filter(|h| h.id == id)
        {
            hosted.on_written(now, number, result);
            self.check_tail |= hosted.has_gap();
            self.touched.insert(id.partition);
        }
        if failed {
            self.refresh_roles();
        }
    }

    fn on_tailed(&mut self, answers: Vec<(PartitionId, Tailed)>) {
        let now = self.now;
        let backoff = now.monotonic.plus_ms(TAIL_BACKOFF_MS);
        for (id, tailed) in answers {
            let index = id.partition;
            let Some(hosted) = self.partitions.get_mut(&index).filter(|h| h.id == id) else {
                continue;
            };
            hosted.tail_after = None;
            match tailed {
                Tailed::Chunks(_)
                    if (self.status_of)(id)
                        .is_some_and(|status| hosted.may_miss_tombstones(&status)) =>
                {
                    self.check_tail = true;
                    self.reload(index, "tombstones expired before they were applied");
                }
                Tailed::Chunks(chunks) => {
                    // Without anything new the next read can wait for the next poll.
                    self.check_tail |= !chunks.is_empty();
                    hosted.fold(now, chunks);
                    self.touched.insert(index);
                }
                Tailed::OutOfRange { log_start } => {
                    hosted.tail_after = Some(backoff);
                    self.on_out_of_range(index, log_start);
                }
                Tailed::Diverged => {
                    hosted.tail_after = Some(backoff);
                    self.reload(index, "the log diverged from the applied records");
                }
                Tailed::Failed(error) => {
                    debug!(partition = %id, %error, "read of internal topic failed");
                    hosted.tail_after = Some(backoff);
                }
                Tailed::Damaged(error) => {
                    error!(partition = %id, %error, "internal topic is damaged");
                    hosted.tail_after = Some(backoff.plus_ms(10 * TAIL_BACKOFF_MS));
                }
            }
        }
        if self.is_loading() {
            self.refresh_roles();
        }
    }

    /// Keeps one read under way over all partitions that want one.
    fn restart_tail(&mut self) {
        let now = self.now.monotonic;
        let mut wanted = BTreeMap::new();
        let mut ready = false;
        for hosted in self.partitions.values() {
            if hosted.tail_after.is_some_and(|at| at > now) {
                continue;
            }
            let high_watermark = (self.status_of)(hosted.id).map(|status| status.high_watermark);
            if let Some(position) = hosted.wants_tail(high_watermark) {
                ready |= high_watermark.is_some_and(|hw| hw > position.offset);
                wanted.insert(hosted.id, position);
            }
        }
        // A read that waits for news is given up for one that finds some: for a partition that was
        // not asked about, or for a failover that should not wait.
        let patient = !self.is_loading();
        let keep = self.tail.as_ref().is_some_and(|running| {
            let asked = wanted.keys().all(|id| running.positions.contains_key(id));
            (asked || !ready) && (patient || !running.patient)
        });
        if keep {
            return;
        }
        if wanted.is_empty() {
            if self.tail.take().is_some() {
                self.work.push(Work::StopTail);
            }
            return;
        }
        let wait = if patient {
            TAIL_WAIT_MS
        } else {
            TAIL_WAIT_LOADING_MS
        };
        self.work.push(Work::Tail {
            positions: wanted.clone(),
            deadline: now.plus_ms(wait),
        });
        self.tail = Some(Tail {
            positions: wanted,
            patient,
        });
    }

    /// Appends and answers, until nothing is left to do.
    fn perform_effects(&mut self) {
        for index in std::mem::take(&mut self.touched) {
            self.perform_effects_of(index);
            self.begin_confirmation(index);
        }
    }

    fn perform_effects_of(&mut self, index: PartitionIndex) {
        let now = self.now;
        let mut batcher = Batcher::new(self.config.offsets_batch_bytes_max, now.wall);
        loop {
            let Some(hosted) = self.partitions.get_mut(&index) else {
                return;
            };
            let effects = hosted.coordinator.take_effects();
            if effects.is_empty() {
                break;
            }
            let mut rejected = Vec::new();
            for effect in effects {
                match effect {
                    Effect::Reply(token, reply) => self.deliver_confirmed(index, token, reply),
                    Effect::Persist(token, records) => {
                        if let Err(error) = batcher.add(token, records) {
                            rejected.push((token, error));
                        }
                    }
                }
            }
            let Some(hosted) = self.partitions.get_mut(&index) else {
                return;
            };
            for (token, error) in rejected {
                hosted.coordinator.on_persisted(now, token, Err(error));
            }
        }
        let Some(hosted) = self.partitions.get_mut(&index) else {
            return;
        };
        let Role::Active(_) = hosted.role else { return };
        let timeout = self.config.offsets_commit_timeout_ms;
        for mut batch in batcher.finish() {
            let entry = ProduceEntry {
                id: hosted.id,
                batch: std::mem::take(&mut batch.bytes),
                header: batch.header,
            };
            self.work.push(Work::Append {
                number: hosted.add_write(batch),
                entry,
                deadline: now.monotonic.plus_ms(timeout),
            });
        }
    }

    /// Answers what a partition that was given up still owes.
    pub(super) fn flush_replies(&mut self, index: PartitionIndex) {
        if let Some(mut hosted) = self.partitions.remove(&index) {
            self.deliver_replies(&mut hosted);
            self.partitions.insert(index, hosted);
        }
    }

    /// Answers everybody who waits: this broker is about to end.
    pub(super) fn shut_down(&mut self) {
        self.held = Held::default();
        let mut partitions = std::mem::take(&mut self.partitions);
        for hosted in partitions.values_mut() {
            hosted.deactivate();
            self.deliver_replies(hosted);
        }
        self.partitions = partitions;
    }
}

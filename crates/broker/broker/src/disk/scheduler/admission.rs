//! Holds back the jobs of the classes that have a [`Limit`], and decides which may begin next.
//!
//! Pure: the time and the state of the time share are inputs.

use ottla_config::ThreadConfig;
use ottla_ledger::Tenant;
use ottla_partition::Window;
use ottla_types::{MonotonicMs, TopicId};

use super::classes::{Class, Limit};
use crate::runtime::{fair_queue::FairQueue, worker_pool::Job};

/// How much of an operation's wait can be attributed to queueing behind large flushes. Any longer
/// wait counts towards a stall.
const QUEUED_MS_MAX: u64 = 10_000;
/// The maximum size of a disk's window, as a multiple of its minimum size.
const GROWTH_MAX: usize = 64;

pub(super) struct Admission {
    threads: ThreadConfig,
    /// The waiting jobs, by class.
    queues: [FairQueue<Waiting>; Class::ALL.len()],
    /// Limits `running_bytes`.
    window: Window,
    /// The total size of the large flushes that run.
    running_bytes: usize,
    /// What a flush counts that writes in steps.
    step_bytes: usize,
    last_progress: MonotonicMs,
}

/// A job that waits for its class's limit.
pub(super) struct Waiting {
    pub(super) job: Job,
    /// The topics of one tenant take turns, because one administrator may have created the topics of
    /// all applications.
    pub(super) topic_id: Option<TopicId>,
    /// What the job writes, for [`Limit::Window`].
    pub(super) bytes: usize,
}

/// A job's permission to run, which it returns with [`Admission::end`].
pub(super) struct Permit {
    pub(super) class: Class,
    pub(super) tenant: Option<Tenant>,
    /// The bytes that were in flight with this job's.
    in_flight: usize,
    charged_bytes: usize,
    since: MonotonicMs,
}

impl Admission {
    /// `window_min` is the smallest window, in bytes.
    pub(super) fn new(threads: ThreadConfig, window_min: usize) -> Admission {
        Admission {
            threads,
            queues: Default::default(),
            window: Window::new(window_min).up_to(GROWTH_MAX * window_min),
            running_bytes: 0,
            step_bytes: 2 * window_min,
            last_progress: MonotonicMs(0),
        }
    }

    pub(super) fn push(&mut self, class: Class, tenant: Option<&Tenant>, waiting: Waiting) {
        let queue = &mut self.queues[class as usize];
        match waiting.topic_id {
            Some(_) => queue.push_grouped(tenant, waiting, |waiting| waiting.topic_id),
            None => queue.push(tenant, waiting),
        }
    }

    /// Takes a job that may begin now. `is_paused` says whether the time share is spent.
    pub(super) fn admit(&mut self, now: MonotonicMs, is_paused: bool) -> Option<(Permit, Job)> {
        Class::ALL.into_iter().find_map(|class| {
            let rule = class.rule();
            let queue = &mut self.queues[class as usize];
            queue.running_max = match rule.limit {
                // Even if the window is full, each tenant may run one flush.
                Limit::Window if self.running_bytes >= self.window.bytes() => 1,
                Limit::None | Limit::Window => usize::MAX,
                Limit::TimeShare if is_paused => 0,
                // A job that queued for a thread would miss the next pause.
                Limit::TimeShare => rule.threads.count(&self.threads),
            };
            let (tenant, Waiting { job, bytes, .. }) = queue.begin()?;
            let permit = Permit {
                class,
                tenant,
                in_flight: self.running_bytes + bytes,
                // Other flushes can run beside one that writes a step at a time.
                charged_bytes: match self.is_oversized(bytes) {
                    true => self.step_bytes,
                    false => bytes,
                },
                since: now,
            };
            self.running_bytes += permit.charged_bytes;
            Some((permit, job))
        })
    }

    pub(super) fn end(&mut self, permit: &Permit, now: MonotonicMs) {
        self.queues[permit.class as usize].end(permit.tenant.as_ref());
        if permit.class.rule().limit == Limit::Window {
            self.running_bytes -= permit.charged_bytes;
            let took_ms = now.ms_since(permit.since);
            self.window.on_durable(permit.in_flight, took_ms);
            self.on_progress(now);
        }
    }

    /// Returns whether a job waits for `limit`.
    pub(super) fn has_waiting(&self, limit: Limit) -> bool {
        let mut classes = Class::ALL.into_iter().zip(&self.queues);
        classes.any(|(class, queue)| class.rule().limit == limit && queue.has_waiting())
    }

    /// Returns whether a flush is so far beyond the window that it must write in steps.
    pub(super) fn is_oversized(&self, bytes: usize) -> bool {
        bytes > 2 * self.window.bytes()
    }

    pub(super) fn on_progress(&mut self, now: MonotonicMs) {
        self.last_progress = now;
    }

    /// Returns how much of an operation's `waiting_ms` counts towards a stall. Time during which
    /// large flushes made progress does not count, up to [`QUEUED_MS_MAX`].
    pub(super) fn unexplained_ms(&self, waiting_ms: u64, now: MonotonicMs) -> u64 {
        let quiet_ms = now.ms_since(self.last_progress);
        quiet_ms.clamp(waiting_ms.saturating_sub(QUEUED_MS_MAX), waiting_ms)
    }
}

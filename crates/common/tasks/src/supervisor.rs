//! Applies the failure policies of a node's tasks, and keeps their statuses.

use std::{
    collections::BTreeMap, future::poll_fn, panic::AssertUnwindSafe, sync::Arc, task::Poll,
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use ottla_types::Backoff;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::error;

use crate::{
    panics::catch_panic,
    task::{Policy, Shutdown, Task},
};

const RESTART_DELAY_MIN: Duration = Duration::from_millis(100);
/// The longest delay before restarting a task. If a task ran this long before it panicked, its
/// backoff is reset.
const RESTART_DELAY_MAX: Duration = Duration::from_secs(30);

/// The status of all tasks with one name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TaskStatus {
    /// How many tasks with this name are running, not counting those that wait for a restart.
    pub running: usize,
    /// How often a task with this name has panicked and was scheduled for a restart.
    pub restarts: u64,
}

/// Runs the tasks of one node according to their policies. Clones share the statuses.
#[derive(Clone, Debug, Default)]
pub struct Supervisor {
    statuses: Arc<Mutex<BTreeMap<&'static str, TaskStatus>>>,
}

/// How a vital task failed. A vital task is one whose failure aborts the process.
#[derive(Debug, PartialEq, Eq)]
enum Fatal {
    Panicked,
    Returned,
}

/// Counts a task as running until it is dropped.
struct Running<'a> {
    supervisor: &'a Supervisor,
    name: &'static str,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.supervisor
            .update(self.name, |status| status.running -= 1);
    }
}

impl Supervisor {
    /// Returns the status of every task that has ever started, by name.
    pub fn statuses(&self) -> BTreeMap<&'static str, TaskStatus> {
        self.statuses.lock().clone()
    }

    /// Returns a future that runs `task` until it is done or `stop` is cancelled, and aborts the
    /// process if a vital task fails. [`crate::TaskGroup::spawn`] also spawns it.
    pub fn run(&self, task: Task, stop: CancellationToken) -> BoxFuture<'static, ()> {
        let supervisor = self.clone();
        let name = task.name;
        Box::pin(async move {
            if let Err(failure) = supervisor.supervise(task, &stop).await {
                error!(task = name, ?failure, "vital task failed, aborting");
                std::process::abort();
            }
        })
    }

    async fn supervise(&self, task: Task, stop: &CancellationToken) -> Result<(), Fatal> {
        let supervised = self.apply(task.name, task.policy, stop);
        match task.shutdown {
            Shutdown::Dropped => stop.run_until_cancelled(supervised).await.unwrap_or(Ok(())),
            Shutdown::Awaited => supervised.await,
        }
    }

    async fn apply(
        &self,
        name: &'static str,
        policy: Policy,
        stop: &CancellationToken,
    ) -> Result<(), Fatal> {
        match policy {
            Policy::Vital(work) => {
                self.run_once(name, work).await?;
                stop.is_cancelled().then_some(()).ok_or(Fatal::Returned)
            }
            Policy::VitalUntilDone(work) => self.run_once(name, work).await,
            Policy::Restarted(start) => {
                self.run_with_restarts(name, start, stop).await;
                Ok(())
            }
        }
    }

    /// Runs a vital task. This does not use [`catch_panic`], so that the panic hook can abort the
    /// process before the stack unwinds.
    async fn run_once(
        &self,
        name: &'static str,
        work: BoxFuture<'static, ()>,
    ) -> Result<(), Fatal> {
        let _running = self.count_running(name);
        let result = AssertUnwindSafe(work).catch_unwind().await;
        result.map_err(|_| Fatal::Panicked)
    }

    async fn run_with_restarts(
        &self,
        name: &'static str,
        mut start: impl FnMut() -> BoxFuture<'static, ()>,
        stop: &CancellationToken,
    ) {
        let mut backoff = Backoff::new(RESTART_DELAY_MIN, RESTART_DELAY_MAX);
        loop {
            let started = Instant::now();
            let running = self.count_running(name);
            let mut work = None;
            let start = &mut start;
            let has_panicked = poll_fn(move |context| {
                let polled =
                    catch_panic(|| work.get_or_insert_with(&mut *start).poll_unpin(context));
                polled.map_or(Poll::Ready(true), |poll| poll.map(|()| false))
            });
            if !has_panicked.await {
                return;
            }
            drop(running);
            if started.elapsed() >= RESTART_DELAY_MAX {
                backoff.reset();
            }
            let delay = backoff.next_delay();
            error!(task = name, ?delay, "task panicked, restarting");
            self.update(name, |status| status.restarts += 1);
            if stop.run_until_cancelled(sleep(delay)).await.is_none() {
                return;
            }
        }
    }

    fn count_running(&self, name: &'static str) -> Running<'_> {
        self.update(name, |status| status.running += 1);
        Running {
            supervisor: self,
            name,
        }
    }

    fn update(&self, name: &'static str, change: impl FnOnce(&mut TaskStatus)) {
        change(self.statuses.lock().entry(name).or_default());
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;
    use crate::panics::panics_are_caught;

    async fn outcome(task: Task, stop: &CancellationToken) -> Result<(), Fatal> {
        Supervisor::default().supervise(task, stop).await
    }

    #[tokio::test]
    async fn a_vital_task_may_neither_panic_nor_return_early() {
        let stop = CancellationToken::new();
        let returns = Task::vital("test", async {});
        assert_eq!(outcome(returns, &stop).await, Err(Fatal::Returned));
        let panics = Task::vital_until_done("test", async { panic!("a bug") });
        assert_eq!(outcome(panics, &stop).await, Err(Fatal::Panicked));
        let finishes = Task::vital_until_done("test", async {});
        assert_eq!(outcome(finishes, &stop).await, Ok(()));
    }

    #[tokio::test]
    async fn stopping_a_group_drops_its_tasks_except_those_that_stop_themselves() {
        let stop = CancellationToken::new();
        let began = Instant::now();
        stop.cancel();
        assert_eq!(outcome(Task::vital("test", pending()), &stop).await, Ok(()));
        let drains = Task::vital("test", sleep(Duration::from_millis(20))).stops_itself();
        assert_eq!(outcome(drains, &stop).await, Ok(()));
        assert!(began.elapsed() >= Duration::from_millis(20));
    }

    #[tokio::test]
    async fn a_restarted_task_backs_off_and_shows_in_the_status() {
        let supervisor = Supervisor::default();
        let mut starts = 0;
        let task = Task::restarted("test", move || {
            starts += 1;
            async move {
                assert!(starts > 2 && panics_are_caught(), "a bug");
                pending().await
            }
        });
        let mut run = supervisor.run(task, CancellationToken::new());
        let began = Instant::now();
        for (running, restarts) in [(0, 1), (0, 2), (1, 2)] {
            let expected = TaskStatus { running, restarts };
            poll_fn(|context| {
                assert!(run.poll_unpin(context).is_pending());
                if supervisor.statuses()["test"] == expected {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            })
            .await;
        }
        assert!(began.elapsed() >= RESTART_DELAY_MIN * 3);
        assert!(!panics_are_caught());
        drop(run);
        assert_eq!(supervisor.statuses()["test"].running, 0);
    }
}

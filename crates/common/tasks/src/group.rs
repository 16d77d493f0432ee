//! The tasks of one component, which stop together.

use tokio::{runtime::Handle, task::AbortHandle};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{supervisor::Supervisor, task::Task};

/// Spawns the tasks of one component, and stops them. Clones refer to the same group.
#[derive(Clone, Debug, Default)]
pub struct TaskGroup {
    supervisor: Supervisor,
    tracker: TaskTracker,
    stop: CancellationToken,
}

impl TaskGroup {
    /// Creates a group whose tasks end when `stop` is cancelled.
    pub fn new(supervisor: &Supervisor, stop: CancellationToken) -> TaskGroup {
        TaskGroup {
            supervisor: supervisor.clone(),
            tracker: TaskTracker::new(),
            stop,
        }
    }

    /// Runs a task on the current runtime.
    pub fn spawn(&self, task: Task) {
        self.spawn_on(task, &Handle::current());
    }

    /// Runs a task on `runtime`. The returned handle can abort the task before the group stops.
    pub fn spawn_on(&self, task: Task, runtime: &Handle) -> AbortHandle {
        let supervised = self.supervisor.run(task, self.stop.clone());
        self.tracker.spawn_on(supervised, runtime).abort_handle()
    }

    /// Returns the tracker for short-lived tasks, such as those of one connection or request. Such
    /// tasks are not supervised, and must end by themselves when the group stops.
    pub fn tracker(&self) -> &TaskTracker {
        &self.tracker
    }

    /// Returns the token that is cancelled when the group stops.
    pub fn token(&self) -> &CancellationToken {
        &self.stop
    }

    /// Cancels the token, and waits until all tasks have ended.
    pub async fn stop(&self) {
        self.stop.cancel();
        self.tracker.close();
        self.tracker.wait().await;
    }
}

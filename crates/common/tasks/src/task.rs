//! Describes a background task: its name, its work, and what happens when that fails.

use futures::{FutureExt as _, future::BoxFuture};

type Work = BoxFuture<'static, ()>;

/// A long-lived background task that has not started. Its name is a label of the task metrics.
#[must_use = "a task does nothing until it is spawned"]
pub struct Task {
    pub(crate) name: &'static str,
    pub(crate) policy: Policy,
    pub(crate) shutdown: Shutdown,
}

pub(crate) enum Policy {
    Vital(Work),
    VitalUntilDone(Work),
    Restarted(Box<dyn FnMut() -> Work + Send>),
}

/// How a task ends when its group stops.
#[derive(Clone, Copy)]
pub(crate) enum Shutdown {
    Dropped,
    Awaited,
}

impl Task {
    /// A task that must run until it is stopped. If it panics or returns earlier, the process
    /// aborts: without it the node would look healthy and keep its leaderships while not working.
    pub fn vital(name: &'static str, work: impl Future<Output = ()> + Send + 'static) -> Task {
        Task::new(name, Policy::Vital(work.boxed()))
    }

    /// A task whose panic aborts the process, but which may return: when its work is done, or has
    /// ended for a reason that is reported elsewhere, such as a failed disk.
    pub fn vital_until_done(
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> Task {
        Task::new(name, Policy::VitalUntilDone(work.boxed()))
    }

    /// A task that the node can do without for a while. After a panic, `start` is called again,
    /// with a backoff. The task may return when its work is done.
    pub fn restarted<F>(name: &'static str, mut start: impl FnMut() -> F + Send + 'static) -> Task
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Task::new(name, Policy::Restarted(Box::new(move || start().boxed())))
    }

    fn new(name: &'static str, policy: Policy) -> Task {
        Task {
            name,
            policy,
            shutdown: Shutdown::Dropped,
        }
    }

    /// Declares that the task watches its group's cancellation token and returns by itself. By
    /// default, a task's future is dropped when the group stops.
    pub fn stops_itself(mut self) -> Task {
        self.shutdown = Shutdown::Awaited;
        self
    }

    /// Returns the task's future without supervision, for the simulator and tests. The future needs
    /// no runtime. Panics propagate to the caller, and the future panics if a vital task returns.
    pub fn unsupervised(self) -> BoxFuture<'static, ()> {
        let name = self.name;
        match self.policy {
            Policy::Vital(work) => work
                .map(move |()| panic!("the vital task {name:?} returned"))
                .boxed(),
            Policy::VitalUntilDone(work) => work,
            Policy::Restarted(mut start) => start(),
        }
    }
}

//! Background tasks with a name, a status and a failure policy, and the timeouts of retries.
//!
//! A component describes each long-lived loop as a [`Task`] and spawns it in its [`TaskGroup`]. The
//! groups of a node share one [`Supervisor`], which applies the policies and keeps the statuses.
//!
//! # Invariant
//! No task fails unnoticed: either the process aborts, or the task is restarted and counted.

mod failures;
mod group;
mod panics;
mod supervisor;
mod task;
mod ticks;
mod timeout;

pub use failures::RepeatedFailure;
pub use group::TaskGroup;
pub use panics::{catch_panic, catch_panics_on_this_thread, panics_are_caught};
pub use supervisor::{Supervisor, TaskStatus};
pub use task::Task;
pub use ticks::next_tick;
pub use timeout::AdaptiveTimeout;

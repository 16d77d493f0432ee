//! Time, threads and I/O pacing, on which the rest of the crate builds.
//!
//! The simulator replaces the clock and runs the pools' jobs itself, so no other module may take
//! timers or blocking threads from tokio directly if it also runs there.

pub(crate) mod clock;
pub(crate) mod fair_queue;
pub(crate) mod window;
pub(crate) mod worker_pool;

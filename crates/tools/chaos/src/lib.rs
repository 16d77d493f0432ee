//! Injects faults into a cluster, and checks what its clients lose (`ottla chaos`, ADR 39).
//!
//! ```text
//! application or built-in workload ──► proxy ──► node ◄── relay ──► node
//! ```
//!
//! # Invariants
//! * A run passes only with evidence that its faults took effect, and that its clients were active
//!   during them.
//! * No fault exceeds what the cluster promises to survive, unless the plan allows it.
//! * Every fault is undone, however the run ends.
//!
//! The proxy and the application's instances write one history of the run, which the checks and
//! reports read (ADR 71). A *finding* is a problem of the application, a *failure* is a problem of
//! the cluster, and a *gap* is a reason why the run has no verdict.
//!
//! Start with [`Plan`], then [`run()`].

mod application;
mod audit;
mod clock;
mod cluster;
mod diagnosis;
mod error;
mod explanation;
mod fault;
mod feed;
mod finding;
mod history;
mod instances;
mod link;
mod observed;
mod outcome;
mod output;
mod property;
mod proxy;
mod report;
mod run;
mod safety;
mod scenario;
mod schedule;
mod schemas;
mod security;
mod shrink;
mod socket_owner;
mod starvation;
mod workload;

pub use audit::Expectation;
pub use clock::seconds;
pub use cluster::Rig;
pub use error::ChaosError;
pub use fault::KINDS;
pub use feed::Feed;
pub use finding::{Finding, FindingKind, Policy, Severity};
pub use history::EventKind;
pub use instances::{Command, Program};
pub use observed::Client;
pub use outcome::{Outcome, Verdict};
pub use output::Echo;
pub use property::Status;
pub use report::{html, junit};
pub use run::{Call, Checks, Faults, Hooks, Nodes, Plan, Registry, ReplicaCheck, Service, run};
pub use scenario::{DURATION_MAX, parse as parse_scenario};
pub use schedule::Choice;
pub use schemas::Schemas;
pub use shrink::shrink;

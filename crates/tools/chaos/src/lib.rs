//! Injects faults into a cluster, and checks what its clients lose (`ottla chaos`,
//! docs/internals/testing.md#how-ottla-chaos-works).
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
//! The crate has three parts, which share only their results (docs/internals/testing.md#the-judge):
//! * `run` injects the faults, and writes all that it observes into a [`Recording`].
//! * `judge` decides the verdict from the recording alone. [`Claim`] defines what it checks.
//! * `explanation` tells from the recording what led to each finding, and changes no verdict.
//!
//! A *finding* is a problem of the application, a *failure* is a problem of the cluster, and a
//! *gap* is a reason why the run has no verdict.
//!
//! Start with [`Plan`], then [`run()`].

mod application;
mod audit;
mod checks;
mod claim;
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
mod judge;
mod link;
mod observed;
mod outcome;
mod output;
mod property;
mod proxy;
mod recording;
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
mod text;
mod workload;

pub use audit::Expectation;
pub use checks::Checks;
pub use claim::Claim;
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
pub use recording::{Recording, ReplicaCheck};
pub use report::{html, junit};
pub use run::{Call, Faults, Hooks, Nodes, Plan, Registry, Service, evaluate, run};
pub use scenario::{DURATION_MAX, parse as parse_scenario};
pub use schedule::Choice;
pub use schemas::Schemas;
pub use shrink::shrink;
pub use text::counted;

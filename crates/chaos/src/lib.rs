//! Injects faults into a cluster, and checks what its clients lose (`ottla chaos`).

pub mod application;
pub mod clock;
pub mod cluster;
mod diagnosis;
pub mod error;
pub mod link;
pub mod observed;
pub mod proxy;
pub mod socket_owner;
mod fault;
mod outcome;
mod report;
mod run;
mod safety;
mod scenario;
mod schedule;
mod workload;

pub use fault::KINDS;
pub use observed::Client;
pub use outcome::{Outcome, Verdict, seconds};
pub use report::html;
pub use run::{Command, Faults, Hooks, Nodes, Plan, ReplicaCheck, run};
pub use scenario::{DURATION_MAX, parse as parse_scenario};
pub use schedule::Choice;

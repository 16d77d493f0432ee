//! Checks the recorded client operations of a test run for consistency anomalies.
//!
//! The verifier does not depend on the server. A history is a JSON Lines file that any client can
//! write ([`mod@format`]). [`read_history`] parses it, and [`verify`] applies the rules in
//! `crates/tools/verifier/README.md` and checks that the run had enough coverage.
//!
//! # Invariants
//! * An unknown outcome alone never triggers a rule.
//! * Every finding includes the history lines that demonstrate it.
//! * No input causes a panic; a malformed line gives an error with its line number and field.
//! * Memory is about 100 bytes per operation or record, and time is O(n log n).
//!
//! Start with [`mod@format`], then [`History`], then the list of rules in `rules.rs`.

use ottla_workspace_hack as _;

mod evidence;
mod finding;
pub mod format;
mod history;
mod log;
mod print;
mod recorder;
mod rules;
mod verdict;
mod witness;

pub use evidence::Evidence;
pub use finding::{Finding, Findings, Group, RuleId, Severity, Witness};
pub use history::{History, HistoryError, read_history};
pub use print::{json, text};
pub use recorder::{OperationId, Recorder};
pub use verdict::{Decision, Verdict, verify, verify_without};

//! Judges the history of a run: what clients asked for, what they were told, what they read.
//!
//! The checker knows nothing of servers. A history is a file of JSON lines that any client can write
//! ([`mod@format`]); [`read_history`] takes it in, [`judge`] applies the rules K-1 to K-26 of
//! `docs/internals/verifier.md` and asks whether the run was hard enough to prove anything.
//!
//! # Invariants
//! * What a client was not told is no evidence: an operation of unknown outcome never makes a rule fire
//!   by its own silence.
//! * A finding carries its witness: the few lines of the history that show it.
//! * No input panics; a malformed line is an error that names line and field.
//! * Memory grows with the operations and records of a history, about a hundred bytes for each, and
//!   time with their number times its logarithm.
//!
//! Start with [`mod@format`], then [`History`], then the list of the rules in `rules.rs`.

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
pub use verdict::{Decision, Verdict, judge, judge_without};

//! The record filters of the console's message search and of `ottla consume`.
//!
//! Start at [`Filter`].
//!
//! # Invariants
//! * Filters only compare values, and run no user code.
//! * JSON stays text throughout, so no number is ever rounded.

mod condition;
mod escapes;
mod filter;
mod number;

pub use condition::{CONDITION_SYNTAX, Condition, SyntaxError};
pub use escapes::readable_json;
pub use filter::{Filter, Searchable, Text, Verdict};

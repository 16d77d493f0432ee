//! Reads what people write: text files, times and durations.
//!
//! # Invariants
//! * A file is UTF-8 unless its byte-order mark says otherwise. No encoding is guessed.
//! * Invalid text is an error that names its line. It is never replaced, and never quoted, because
//!   the file may hold secrets.

use ottla_workspace_hack as _;

mod duration;
mod file;
mod time;
mod unmarked;

pub use duration::{DurationError, parse_duration};
pub use file::{read, read_file, read_with};
pub use time::{TimeError, parse_time, show_time};
pub use unmarked::unmarked;

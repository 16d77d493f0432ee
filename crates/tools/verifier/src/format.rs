//! The file format of a history: JSON lines, a [`Header`] first, then one [`Line`] per event.
//!
//! ```text
//! {"history":1,"run":"two sends","faults":[],"wanted":[]}
//! {"time":10,"process":"p","kind":"invoke","op":"send","id":1,"sends":[{"topic":"t","partition":0,"value":"a"}]}
//! {"time":25,"process":"p","kind":"ok","op":"send","id":1,"sends":[{"topic":"t","partition":0,"value":"a","offset":0}]}
//! {"time":30,"process":"c","kind":"info","op":"assign","partitions":[{"topic":"t","partition":0}]}
//! {"time":31,"process":"c","kind":"invoke","op":"poll","id":1}
//! {"time":40,"process":"c","kind":"ok","op":"poll","id":1,"polls":[{"topic":"t","partition":0,"records":[[0,"a",3]]}]}
//! ```
//!
//! # Events
//!
//! `time` is in nanoseconds on a monotonic clock shared by all writers, and never decreases within
//! a `process`. A request has two lines: `invoke`, then `ok` (took effect), `fail` (definitely did
//! not) or `info` (unknown; use this when in doubt). The lines are paired by `process`, `op` and
//! `id`, so a process may have several operations in flight. One that never completes counts as
//! `info`. Every other event is a single line of kind `info` without an `id`.
//!
//! | op | invoke | ok | fail, info |
//! |---|---|---|---|
//! | `send` | `sends`, `idempotent` (default true) | `sends` with `offset`, `epoch` where known | `sends`, `error` |
//! | `poll` | | `polls`, `rebalanced` | `polls`, `rebalanced`, `error` |
//! | `commit-offset` | `group`, `partitions` with `offset` | | `error` |
//! | `committed-offset` | `group`, `partitions` | `partitions` with `offset` (none: nothing is committed) | `error` |
//! | `list-offsets` | `spec` (`latest`, `earliest`, `timestamp`), `partitions` | `partitions` with `offset` | `error` |
//! | `commit-transaction` | | | `error` |
//! | `final-read` | | `partitions` with `start`, `end` | `error` |
//! | `admin` | `action` (`create`, `delete`, `configure`, `describe`), `name`, `configs` | `exists`, `configs` (of `describe`) | `error` |
//!
//! | single-line op | fields |
//! |---|---|
//! | `assign` | `partitions`: the complete new assignment, each with its starting `offset` if known |
//! | `subscribe` | `topics` (empty to unsubscribe), `group` |
//! | `seek` | `partitions` |
//! | `begin-transaction`, `abort-transaction` | none |
//! | `crash-client` | none; the process exited or crashed |
//! | `ownership` | `group`, `change` (`assigned`, `revoked`, `lost`), `partitions`, as the member `process` sees it |
//! | `fault` | `fault`, `phase` (`start`, `probe`, `stop`), `target`, `in_force`, `seen` |
//! | `event` | `event` (`leader-change`, `isr-shrink`, `isr-growth`, `truncation`, `coordinator-move`), `partitions`, `seen` |
//!
//! # Rules for writers
//!
//! * Each value must be unique within its partition for the whole run, or within its topic if the
//!   `invoke` line omits the partition. A value is a string or an integer (`7` equals `"7"`).
//! * A record for a compacted topic has a `key` in its `invoke` line, and `"tombstone":true` if it
//!   deletes that key. A tombstone also needs a unique `value`, carried in a header for example.
//! * The records of one `send` share one outcome. Use separate operations if outcomes can differ.
//! * Only an acks=all success is `ok`. A success with acks=0 or acks=1 is `info`.
//! * Each producer is one process, and its send order is the order of its `invoke` lines. After a
//!   delivery timeout a client may resend in-flight records in a new producer epoch; mark those
//!   sends `"idempotent":false` in either line.
//! * `records` in `polls` are `[offset, value]` or `[offset, value, leader epoch]`, in delivery
//!   order. `rebalanced` lists the partitions assigned or revoked during that poll.
//! * Record either all of a group's commits, including automatic ones, or none.
//! * Record `describe` only if the response is known to be current: broker metadata can be stale.
//! * For a final read, a new process invokes `final-read`, lists the start and end offsets, polls
//!   those ranges completely, and then writes `ok` with the ranges.
//! * A process has one poll in flight. A client that cannot distinguish `revoked` from `lost`
//!   writes `lost`.
//! * Record a deleted and recreated topic under a different name.
//!
//! # Transactions
//!
//! * A transaction contains the operations that its process invokes between `begin-transaction` and
//!   `commit-transaction`, `abort-transaction` or `crash-client`. Each records its own response.
//! * A transaction counts as aborted unless its commit is invoked. All retries of the commit are
//!   one operation, and the abort that follows a failed commit is not recorded.
//! * Polls use `read_committed`, and `committed-offset` uses `require_stable`. The final read
//!   starts when no transaction is open.
//! * For each entry of the header's `copies`, input values are unique within their topic. An output
//!   value is the input value, `@`, and a suffix that is unique to the transaction.

mod fields;
mod header;
mod line;
mod parse;
mod record;

pub use fields::Stage;
pub use header::{Header, TopicSettings};
pub use line::{Action, Change, EventName, Kind, Line, Op, Phase, Spec};
pub use parse::{FormatError, parse_header, parse_line};
pub use record::{Place, Polled, Record, SendRecord, Value};

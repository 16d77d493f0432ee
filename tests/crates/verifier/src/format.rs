//! The file format of a history: JSON lines, a [`Header`] first, then one [`Line`] an event.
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
//! `time` is a monotonic clock in nanoseconds, the same for all writers, and never goes back within a
//! `process`. An operation that the cluster answers has two lines: `invoke`, then `ok` (done), `fail`
//! (surely not done) or `info` (unknown; in doubt use this). The two are joined by `process`, `op` and
//! `id`, so a process may have several operations in flight; one that never ends counts as `info`.
//! Everything else is one line of kind `info` without an `id`.
//!
//! | op | invoke | ok | fail, info |
//! |---|---|---|---|
//! | `send` | `sends`, `idempotent` (default true) | `sends` with `offset`, `epoch` where known | `sends`, `error` |
//! | `poll` | | `polls`, `rebalanced` | `polls`, `rebalanced`, `error` |
//! | `commit-offset` | `group`, `partitions` with `offset` | | `error` |
//! | `committed-offset` | `group`, `partitions` | `partitions` with `offset` (none: nothing is committed) | `error` |
//! | `list-offsets` | `spec` (`latest`, `earliest`, `timestamp`), `partitions` | `partitions` with `offset` | `error` |
//! | `final-read` | | `partitions` with `start`, `end` | `error` |
//! | `admin` | `action` (`create`, `delete`, `configure`, `describe`), `name`, `configs` | `exists`, `configs` (of `describe`) | `error` |
//!
//! | op of one line | fields |
//! |---|---|
//! | `assign` | `partitions`: all that the process reads from now on, each with the `offset` it begins at where known |
//! | `subscribe` | `topics` (empty: no longer), `group` |
//! | `seek` | `partitions` |
//! | `crash-client` | the process has ended, in whatever way |
//! | `ownership` | `group`, `change` (`assigned`, `revoked`, `lost`), `partitions`, as the member `process` sees it |
//! | `fault` | `fault`, `phase` (`start`, `probe`, `stop`), `target`, `in_force`, `seen` |
//! | `event` | `event` (`leader-change`, `isr-shrink`, `isr-growth`, `truncation`, `coordinator-move`), `partitions`, `seen` |
//!
//! # What a writer has to know
//!
//! * A value is sent once: unique per partition for the whole run, per topic where the partition of an
//!   `invoke` is left out because the client's partitioner chooses. It is a string or an integer (`7` is
//!   the same as `"7"`).
//! * A record for a compacted topic has a `key` in its `invoke` line, and `"tombstone":true` if it deletes
//!   that key. A tombstone needs a unique `value` too, which the client can carry in a record header.
//! * The records of one `send` share one outcome. Records that may fare differently are operations of
//!   their own.
//! * Only an acks=all success is `ok`; acks=0 and acks=1 promise nothing, so their success is `info`.
//! * A producer is one process; its order of sending is the order of its `invoke` lines. After a client
//!   has given up on a record, what it had in flight may be sent again in a new producer epoch: such
//!   sends say `"idempotent":false` in either line.
//! * `records` in `polls` are `[offset, value]` or `[offset, value, leader epoch]`, in the order of
//!   delivery. `rebalanced` names the partitions that came or went in that poll.
//! * Commits are recorded all, automatic ones included, or none of that group.
//! * `describe` only where the answer is known to be the newest: brokers answer from images that may
//!   be a little old.
//! * A final read: a fresh process writes the `invoke` of `final-read`, asks for starts and ends of the
//!   logs, polls from there to there, and writes `ok` with these bounds once it has read up to each end.
//! * A process has one poll at a time. A client that cannot tell `revoked` from `lost` writes `lost`.
//! * A topic that is deleted and made anew is another topic: give its second life another name.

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

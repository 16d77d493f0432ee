//! The verifier's rules and the order in which they run.
//!
//! Most rules check one partition's log at a time, which bounds their memory. The others check the
//! whole history of each consumer, group or resource.

mod aborted;
mod admin;
mod commits;
mod copies;
mod epochs;
mod final_read;
mod keys;
mod lag;
mod log_end;
mod lost;
mod offsets;
mod owners;
mod polls;
mod send_order;
mod shares;
mod transactions;

use crate::{finding::Findings, history::History, log::Log};

/// A rule that checks one partition's reconstructed log.
type LogRule = fn(&Log<'_>, &mut Findings);
/// A rule that checks the whole history.
type HistoryRule = fn(&History, &ObservedOffsets, &mut Findings);

const LOG_RULES: &[LogRule] = &[
    offsets::check, // `inconsistent-offset`, `duplicate-record`, `acked-at-other-offset`
    lost::check,    // `lost-write`
    final_read::check, // `missing-from-final-read`, `offset-gap` at the ends of a final read
    aborted::check, // `aborted-or-phantom-read`
    send_order::check, // `reordered-within-send`, `reordered-sends`
    epochs::check,  // `leader-epochs-out-of-order`
    keys::check,    // `latest-value-lost`, `deleted-key-came-back`
];

const HISTORY_RULES: &[HistoryRule] = &[
    polls::check, // `skip-within-poll`, `rewind-within-poll`, `skip-between-polls`, `rewind-between-polls`, `offset-gap`
    log_end::check, // `log-end-went-back`
    commits::check, // `committed-offset-went-back`
    owners::check, // `two-owners`
    admin::check, // `admin-not-linearizable`
    lag::check,   // `lag-remains`
    transactions::check, // `read-own-write`, `interleaved-transaction`, `write-cycle`, `read-cycle`, `read-before-commit`, `torn-transaction`
    copies::check,       // `not-exactly-once`
    shares::check,       // `two-locks`, `finished-record-redelivered`, `record-never-finished`
];

/// The sorted observed offsets of every partition. For a compacted partition, only those that
/// compaction cannot have removed.
pub(crate) struct ObservedOffsets {
    offsets: Vec<Vec<u64>>,
}

impl ObservedOffsets {
    fn contains(&self, partition: u32, offset: u64) -> bool {
        self.offsets[partition as usize]
            .binary_search(&offset)
            .is_ok()
    }

    /// Counts a partition's observed offsets strictly between `after` and `before`.
    fn between(&self, partition: u32, after: u64, before: u64) -> u64 {
        count_between(&self.offsets[partition as usize], after, before)
    }
}

/// Counts the sorted `offsets` that lie strictly between `after` and `before`.
fn count_between(offsets: &[u64], after: u64, before: u64) -> u64 {
    let first = offsets.partition_point(|offset| *offset <= after);
    let last = offsets.partition_point(|offset| *offset < before);
    last.saturating_sub(first) as u64
}

/// Applies every verifier rule to the history.
pub(crate) fn check(history: &History, findings: &mut Findings) {
    let mut known = ObservedOffsets {
        offsets: Vec::new(),
    };
    for partition in 0..history.topics.partitions() {
        let log = Log::new(history, partition);
        for rule in LOG_RULES {
            rule(&log, findings);
        }
        known
            .offsets
            .push(if history.topics.settings(partition).compacted {
                keys::retained_offsets(&log)
            } else {
                log.offsets
            });
    }
    for rule in HISTORY_RULES {
        rule(history, &known, findings);
    }
}

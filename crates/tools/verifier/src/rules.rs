//! The verifier's rules and the order in which they run.
//!
//! Most rules check one partition's log at a time, which bounds their memory. The others check the
//! whole history of each consumer, group or resource. The header of each module names the rules
//! that it checks.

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
    offsets::check,
    lost::check,
    final_read::check,
    aborted::check,
    send_order::check,
    epochs::check,
    keys::check,
];

const HISTORY_RULES: &[HistoryRule] = &[
    polls::check,
    log_end::check,
    commits::check,
    owners::check,
    admin::check,
    lag::check,
    transactions::check,
    copies::check,
    shares::check,
];

/// The sorted offsets that clients observed in each partition. For a compacted partition, only the
/// offsets that compaction cannot have removed.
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
                keys::surviving_offsets(&log)
            } else {
                log.offsets
            });
    }
    for rule in HISTORY_RULES {
        rule(history, &known, findings);
    }
}

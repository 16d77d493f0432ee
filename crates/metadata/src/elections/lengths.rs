//! Whose log reaches how far, as replicas said it when nobody led.

use std::cmp::Reverse;

use ottla_types::{BrokerId, Offset};

use crate::PartitionRecord;

/// Those whose log may be the best there is, the longest first. Who has not said how long its own is
/// may have something: it comes before those that are known to be empty.
pub(super) fn longest_first(record: &PartitionRecord) -> Vec<BrokerId> {
    let mut candidates = record.candidates().to_vec();
    candidates.sort_by_key(|broker| {
        let mut reports = record.reported_logs.iter();
        let log = reports.find(|log| log.broker_id == *broker);
        Reverse(log.map_or((None, Offset::saturating(i64::MAX)), |log| {
            // One record written by a stale leader must not outrank all those that it lacked.
            let epoch = log.last_epoch.filter(|_| !record.leader_was_stale);
            (epoch, log.log_end_offset)
        }))
    });
    candidates
}

/// Whose logs are the longest (last epoch, then end), once every last known member has said how
/// long its own is; none while anybody in ISR or ELR may still come back whole.
pub(super) fn longest_logs(record: &PartitionRecord) -> Vec<BrokerId> {
    if !record.isr.is_empty() || !record.elr.is_empty() {
        return Vec::new();
    }
    let length = |broker: &BrokerId| {
        let mut reports = record.reported_logs.iter();
        let log = reports.find(|log| log.broker_id == *broker)?;
        Some((log.last_epoch, log.log_end_offset))
    };
    let lengths: Option<Vec<_>> = record.last_known_elr.iter().map(length).collect();
    let longest = lengths.and_then(|lengths| lengths.into_iter().max());
    let last_known = record.last_known_elr.iter().copied();
    last_known
        .filter(|broker| longest.is_some() && length(broker) == longest)
        .collect()
}

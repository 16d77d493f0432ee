//! How long records have waited in a partition for which a group has committed no offset.
//!
//! The first record's age would be wrong for a consumer that starts at `latest`: librdkafka never
//! commits a partition from which it has read nothing. So records count only on evidence that the
//! group has not skipped them.

use super::{evidence::Evidence, history::Unconsumed, measured::Partition};

/// Returns what is known of each partition with records and no committed offset, from its history
/// and its consumers' fetches. The result is empty for a group without any committed offset, which
/// may keep its offsets elsewhere.
pub(crate) fn unconsumed<'a>(evidence: &Evidence<'a>) -> Vec<(&'a Partition, Unconsumed)> {
    let mut all = evidence.partitions.iter();
    if all.all(|partition| partition.committed.is_none()) {
        return Vec::new();
    }
    let waiting = evidence.waiting();
    let uncommitted = waiting.filter(|(partition, _)| partition.committed.is_none());
    let judged = uncommitted.filter_map(|(partition, track)| {
        let backlog = partition.backlog?;
        let readers = evidence.readers(partition);
        let readings = || readers.iter().map(|reader| reader.reading);
        // Another application can have the same client identity, so all readers must agree.
        let began_at_start = readings().any(|reading| reading.served_at.is_some())
            && readings().all(|reading| reading.first_offset <= backlog.log_start_offset);
        let has_skipped_all = readings().any(|reading| {
            reading.served_at.is_none() && reading.offset >= backlog.last_stable_offset
        });
        let unconsumed = match track.unconsumed {
            Unconsumed::All => Unconsumed::All,
            _ if has_skipped_all => Unconsumed::NoneKnown,
            _ if began_at_start && !evidence.is_share_group() => Unconsumed::All,
            watched => watched,
        };
        Some((partition, unconsumed))
    });
    judged.collect()
}

//! Tells the user about records that a command cannot read: those that were deleted first, and
//! those behind an open transaction.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use ottla_client::{Consumer, ConsumerError, OffsetSpec, TopicPartition};

use crate::text::counted;

/// The most partitions that one message names.
const PARTITIONS_NAMED: usize = 5;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Moves a consumer without a reset policy past `error`, and says what that skips. `start` applies
/// to a partition without a committed offset. Returns any other error.
pub(super) async fn resume(
    consumer: &mut Consumer,
    error: ConsumerError,
    start: OffsetSpec,
) -> Result<(), ConsumerError> {
    let sought = match &error {
        ConsumerError::NoOffset(partition) => consumer.seek_to(partition, start),
        ConsumerError::OutOfRange { partition, offset } => {
            let wanted = BTreeMap::from([(partition.clone(), OffsetSpec::Earliest)]);
            let found = consumer.list_offsets(wanted, LOOKUP_TIMEOUT).await?;
            let Some(first) = found.get(partition).and_then(|listed| listed.offset) else {
                return Err(error);
            };
            if *offset < first {
                report_deleted(partition, &(*offset..first));
            } else {
                eprintln!(
                    "ottla: {partition}: offset {offset} is beyond the end of the log, which was \
                     truncated or replaced; going on at its start, offset {first}"
                );
            }
            consumer.seek(partition, first)
        }
        ConsumerError::Truncated {
            partition,
            end_offset,
            ..
        } => {
            eprintln!("ottla: {error}; going on from there");
            consumer.seek(partition, *end_offset)
        }
        _ => return Err(error),
    };
    // A seek fails only if the partition has been revoked meanwhile, and then its next owner reports.
    drop(sought);
    Ok(())
}

pub(crate) fn report_deleted(partition: &TopicPartition, offsets: &Range<i64>) {
    eprintln!(
        "ottla: {partition}: missed {} ({} to {}), deleted before this command read them",
        counted(offsets.end.abs_diff(offsets.start), "offset"),
        offsets.start,
        offsets.end - 1
    );
}

/// Says which offsets were not read, because they are at or after an open transaction.
pub(crate) fn report_unstable(unstable: &BTreeMap<TopicPartition, Range<i64>>, advice: &str) {
    if unstable.is_empty() {
        return;
    }
    let named = unstable.iter().take(PARTITIONS_NAMED);
    let mut places = Vec::from_iter(
        named.map(|(partition, range)| format!("{partition} at offset {}", range.start)),
    );
    if unstable.len() > PARTITIONS_NAMED {
        places.push(format!("{} more", unstable.len() - PARTITIONS_NAMED));
    }
    let ranges = unstable.values();
    let hidden = ranges
        .map(|range| range.end.abs_diff(range.start))
        .sum::<u64>();
    eprintln!(
        "ottla: an open transaction ends the output early, and hides {}: {}\n  \
         `ottla transaction list` shows it; {advice}",
        counted(hidden, "offset"),
        places.join(", ")
    );
}

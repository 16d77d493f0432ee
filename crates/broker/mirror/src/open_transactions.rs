//! Notices that a gap in the source may hide the marker of a transaction that is open in the copy
//! (guarantee `consistent-mirror`).
//!
//! If the copy missed a marker, the producer's next marker would commit records that may have been
//! aborted. In version 1 of the transaction protocol, no batch reveals a missed marker. But the
//! source removes a marker only `delete.retention.ms` after the last record of its transaction. The
//! source's configs at that time are not known for certain, so the age of a transaction only
//! decides whether copying stops, or continues with a gap that an operator must accept.

use std::{collections::BTreeSet, fmt::Display, time::Duration};

use tracing::warn;

use ottla_client::{ConfigResource, TopicPartition};
use ottla_metadata::{Gap, MirrorChange};
use ottla_records::{BatchHeader, batches};
use ottla_types::{LeaderEpoch, Offset, PartitionId, TopicId};

use crate::{
    context::Context,
    protocol::Fault,
    settings::describe,
    source::{OffsetKind, Source, is_data},
};

/// The time limit for looking up recent transactions on the source, during which the other
/// partitions of the fetch wait. The markers of transactions that were not checked count as
/// possibly missing.
const RECENT_CHECKS_TIME: Duration = Duration::from_secs(2);

/// Looks for the first gap in the `fetched` batches from offset `from` on: skipped offsets, or a
/// marker that compaction has emptied. Returns the producers that have a marker before that gap, or
/// `None` if there is no gap.
pub(crate) fn ended_before_gap(mut from: Offset, fetched: &[u8]) -> Option<BTreeSet<i64>> {
    let mut ended = BTreeSet::new();
    for (header, _) in batches(fetched).map_while(Result::ok) {
        let is_marker = header.attributes.is_control();
        if from < header.first_offset() || (is_marker && header.record_count == 0) {
            return Some(ended);
        }
        ended.extend(is_marker.then_some(header.producer_id));
        from = header.next_offset();
    }
    None
}

/// Checks that the source still has the marker of each transaction that is open in the copy, except
/// for the producers in `ended`. Otherwise fails, or records a gap for the operator. Call this
/// after a fetch that returned a gap, before its batches are appended.
pub(crate) async fn check_markers(
    cx: &Context,
    source: &Source,
    id: PartitionId,
    epoch: LeaderEpoch,
    partition: &TopicPartition,
    ended: &BTreeSet<i64>,
) -> Result<(), Fault> {
    let mut open = cx.broker.describe_producers(id).await.map_err(failing)?;
    open.retain(|producer| {
        producer.transaction_start_offset.is_some() && !ended.contains(&producer.producer_id.get())
    });
    if open.is_empty() {
        return Ok(());
    }
    let kept_ms = markers_kept_ms(cx, source, id, &partition.topic).await?;
    let horizon = cx
        .broker
        .time()
        .timestamp
        .0
        .saturating_sub_unsigned(kept_ms);
    let log_starts = source
        .offsets(&[((), partition.clone())].into(), OffsetKind::Start)
        .await;
    let log_start = log_starts.map_err(failing)?[&()];
    let topic = source.topic(&partition.topic).await.map_err(failing)?;
    let deadline = cx.now() + RECENT_CHECKS_TIME;
    open.sort_by_key(|producer| producer.last_timestamp);
    for producer in open {
        let is_recent = producer.last_timestamp >= horizon;
        // Skip recent transactions in a coordinator topic: only the last record of each key matters
        // there, and the log comparison checks those records.
        if is_recent && !is_data(&partition.topic) {
            break;
        }
        if is_recent && cx.now() > deadline {
            return record_gap(cx, id.topic_id).await;
        }
        let start = log_start.max(producer.transaction_start_offset.unwrap_or(log_start));
        let theirs = source
            .read(&topic, partition, start, 1)
            .await
            .map_err(failing)?;
        // A log cleaner keeps a producer's last batch even when all its records are removed. Such
        // an empty batch does not keep the cleaner from removing the marker.
        let own = cx.broker.read_batches(id, epoch, start..Offset::MAX).await;
        let was_empty =
            BatchHeader::parse(&own.map_err(failing)?).is_ok_and(|own| own.record_count == 0);
        let is_kept = BatchHeader::parse(&theirs.batches).is_ok_and(|header| {
            // The batch need not be transactional: Ottla's cleaner rewrites committed batches as
            // non-transactional, but keeps their marker as long as they have records.
            header.first_offset() <= start
                && header.producer_id == producer.producer_id.get()
                && (header.record_count > 0 || (was_empty && header.attributes.is_transactional()))
        });
        match (is_kept, is_recent) {
            (true, _) => {}
            (false, true) => return record_gap(cx, id.topic_id).await,
            (false, false) => {
                return Err(Fault::Broken(format!(
                    "the source may have removed the end of the transaction at offset {start}"
                )));
            }
        }
    }
    Ok(())
}

async fn record_gap(cx: &Context, topic_id: TopicId) -> Result<(), Fault> {
    let image = cx.broker.image();
    let changed = || failing("the mirror has changed");
    let topic = image.mirrored.get(&topic_id).ok_or_else(changed)?;
    let name = &topic.mirror;
    warn!(
        mirror = name,
        topic = topic.source_name,
        "a gap in the source may hide the end of a transaction"
    );
    let mirror = image.mirrors.get(name).ok_or_else(changed)?;
    let change = MirrorChange::AddGap(topic_id, Gap::PossibleMarker);
    cx.change(name, mirror, change)
        .await
        .map(drop)
        .map_err(failing)
}

/// Returns the lower `delete.retention.ms` of the source and the copy. The source's may have been
/// raised since it was copied.
async fn markers_kept_ms(
    cx: &Context,
    source: &Source,
    id: PartitionId,
    source_name: &str,
) -> Result<u64, Fault> {
    let resource = ConfigResource::Topic(source_name.to_owned());
    let described = describe(source, &[resource]).await.map_err(failing)?;
    let theirs = described.iter().filter_map(|(_, configs)| {
        configs
            .get("delete.retention.ms")?
            .value
            .as_ref()?
            .parse()
            .ok()
    });
    let image = cx.broker.image();
    let topic = image.topic_name(id.topic_id).unwrap_or_default();
    let own = cx
        .broker
        .topic_settings(&image, topic)
        .config
        .delete_retention_ms;
    Ok(theirs.fold(own, u64::min))
}

fn failing(error: impl Display) -> Fault {
    Fault::Failing(format!("cannot check an open transaction: {error}"))
}

//! Notices that a gap in the source may hide the marker of a transaction that is open in the copy
//! (guarantee `consistent-mirror`).
//!
//! The producer's next marker would then commit records that may have been aborted. In version 1 of the
//! transaction protocol no batch shows that. But the source removes a marker only `delete.retention.ms`
//! after the last record of its transaction. Its configs at that time are not known for certain, so they
//! only decide whether the copy stops, or goes on with a gap that an operator has to judge.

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
    source::{Mark, Source, is_data},
};

/// For how long the other partitions of a fetch wait while recent transactions are looked up. The rest
/// count as missing.
const RECENT_CHECKS_TIME: Duration = Duration::from_secs(2);

/// Returns `None` if every offset from `from` on is in a batch, other than a marker's empty one. Otherwise
/// returns the producers that have a marker before the first such gap.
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

/// Fails, or records a gap, unless the source still has the marker of each open transaction that has not
/// `ended`. Call it after a fetch that returned a gap, and before its batches are appended.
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
        .offsets(&[((), partition.clone())].into(), Mark::Start)
        .await;
    let log_start = log_starts.map_err(failing)?[&()];
    let topic = source.topic(&partition.topic).await.map_err(failing)?;
    let deadline = cx.now() + RECENT_CHECKS_TIME;
    open.sort_by_key(|producer| producer.last_timestamp);
    for producer in open {
        let is_recent = producer.last_timestamp >= horizon;
        // Of the source's own state only the last record of each key counts, and that is compared.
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
        // A cleaner keeps a producer's last batch without its records, which holds no marker back.
        let own = cx.broker.read_batches(id, epoch, start..Offset::MAX).await;
        let was_empty =
            BatchHeader::parse(&own.map_err(failing)?).is_ok_and(|own| own.record_count == 0);
        let is_kept = BatchHeader::parse(&theirs.batches).is_ok_and(|header| {
            // Ottla's cleaner turns committed records into plain ones, which still hold their marker back.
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

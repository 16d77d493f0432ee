//! Notices that a gap in the source may hide the marker of a transaction that is open in the copy (P-65).
//!
//! The producer's next marker would then commit records that may have been aborted. In version 1 of the
//! transaction protocol no batch shows that. But the source removes a marker only `delete.retention.ms`
//! after the last record of its transaction.

use std::fmt::Display;

use ottla_client::{ConfigResource, TopicPartition};
use ottla_records::BatchHeader;
use ottla_types::{LeaderEpoch, Offset, PartitionId};

use crate::{
    context::Context,
    protocol::Fault,
    settings::describe,
    source::{Mark, Source},
};

/// Fails unless the source still has the marker of each open transaction. Call it after a fetch that
/// returned a gap, and before its batches are appended.
pub(crate) async fn check_markers(
    cx: &Context,
    source: &Source,
    id: PartitionId,
    epoch: LeaderEpoch,
    partition: &TopicPartition,
) -> Result<(), Fault> {
    let mut open = cx.broker.describe_producers(id).await.map_err(failing)?;
    open.retain(|producer| producer.transaction_start_offset.is_some());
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
    for producer in open {
        let start = producer.transaction_start_offset;
        let Some(start) = start.filter(|_| producer.last_timestamp < horizon) else {
            continue;
        };
        let log_starts = source
            .offsets(&[((), partition.clone())].into(), Mark::Start)
            .await;
        let start = start.max(log_starts.map_err(failing)?[&()]);
        let topic = source.topic(&partition.topic).await.map_err(failing)?;
        let theirs = source
            .read(&topic, partition, start, 1)
            .await
            .map_err(failing)?;
        // A cleaner keeps a producer's last batch without its records, which holds no marker back.
        let own = cx.broker.read_batches(id, epoch, start..Offset::MAX).await;
        let was_empty =
            BatchHeader::parse(&own.map_err(failing)?).is_ok_and(|own| own.record_count == 0);
        let is_kept = BatchHeader::parse(&theirs.batches).is_ok_and(|header| {
            header.first_offset() <= start
                && header.producer_id == producer.producer_id.get()
                && header.attributes.is_transactional()
                && (header.record_count > 0 || was_empty)
        });
        if !is_kept {
            return Err(Fault::Broken(format!(
                "the source may have removed the end of the transaction at offset {start}"
            )));
        }
    }
    Ok(())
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

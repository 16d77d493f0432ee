//! The steps of a promotion that concern the source and the last consistent cut.

use futures::{StreamExt as _, TryStreamExt as _, stream};

use ottla_client::{Topic, TopicPartition};
use ottla_metadata::{Bounds, Image, Mirror, MirrorChange, PromotionMode};
use ottla_records::{BatchHeader, batches};
use ottla_types::PartitionId;
use tracing::info;

use crate::{
    context::{Context, MirrorError},
    cut::changed_bounds,
    groups::Groups,
    member,
    protocol::Progress,
    pull::is_same_batch,
    source::{Source, partitions},
    topics::SourceView,
};

const COMPARISONS_AT_A_TIME: usize = 16;

/// Compares the last batch of each partition with the source's. Earlier batches were checked when
/// they were appended: by their CRC, and by the leader epoch of the batch before them.
pub(crate) async fn verify(
    cx: &Context,
    image: &Image,
    view: SourceView<'_>,
) -> Result<(), MirrorError> {
    let comparisons = view.partitions.iter().filter_map(|(id, partition)| {
        let bounds = image
            .mirror_bounds(*id)
            .filter(|bounds| bounds.start < bounds.end)?;
        let topic = view.listing.topics.get(&*partition.topic)?;
        Some(compare(cx, view.source, topic, *id, partition, bounds))
    });
    stream::iter(Vec::from_iter(comparisons))
        .buffer_unordered(COMPARISONS_AT_A_TIME)
        .try_collect()
        .await
}

async fn compare(
    cx: &Context,
    source: &Source,
    topic: &Topic,
    id: PartitionId,
    partition: &TopicPartition,
    bounds: Bounds,
) -> Result<(), MirrorError> {
    let last = bounds.end.plus(-1);
    let mut own = None;
    let keep = |header: &BatchHeader, _: &[u8]| {
        own = Some(*header);
        Ok(())
    };
    member::scan(cx, id, last..bounds.end, keep).await?;
    let theirs = source.read(topic, partition, last, 1).await?;
    let theirs = batches(&theirs.batches)
        .map_while(Result::ok)
        .next()
        .map(|(header, _)| header);
    if own
        .zip(theirs)
        .is_some_and(|(own, theirs)| is_same_batch(&own, &theirs))
    {
        Ok(())
    } else {
        Err(MirrorError::Refused(format!(
            "the batch at offset {last} of {partition} differs from the source's: delete the topic here to copy it again"
        )))
    }
}

/// Imports the source's groups and transactional ids as of the last consistent cut, and makes the
/// topics writable.
pub(crate) async fn promote(
    cx: &Context,
    name: &str,
    mirror: &Mirror,
    mode: PromotionMode,
    groups: &mut Groups,
) -> Result<(), MirrorError> {
    if mode == PromotionMode::Incomplete {
        cut_at_ends(cx, name, mirror).await?;
    } else if cx.broker.image().mirror_cut(name).time.is_none() {
        return Err(MirrorError::Refused(
            "the mirror has no consistent cut".to_owned(),
        ));
    }
    let image = cx.broker.image();
    check_copy_has_cut(cx, name, &image).await?;
    let is_final = mode == PromotionMode::Planned;
    let (committed, producer_id) = groups.finish(cx, name, &image, is_final).await?;
    let state = mirror.state;
    let version = image.mirror_cut(name).version;
    cx.change(
        name,
        mirror,
        MirrorChange::Promote {
            state,
            version,
            committed,
            producer_id,
        },
    )
    .await?;
    info!(mirror = name, ?mode, "promoted a mirror");
    Ok(())
}

/// Fails if a partition has lost records below the consistent cut, for example in an unclean
/// election.
async fn check_copy_has_cut(cx: &Context, name: &str, image: &Image) -> Result<(), MirrorError> {
    let progress = member::progress(cx, name).await;
    let is_short = |own: &&Progress| {
        image
            .mirror_bounds(own.id)
            .is_some_and(|bounds| own.log_end_offset.max(bounds.start) < bounds.end)
    };
    let Some(own) = progress.values().find(is_short) else {
        return Ok(());
    };
    Err(MirrorError::Refused(format!(
        "{}-{} has lost records of the cut: resume the mirror, or accept an incomplete copy",
        image.topic_name(own.id.topic_id).unwrap_or_default(),
        own.id.partition
    )))
}

/// Sets each partition's end to its high watermark, for a promotion that accepts an incomplete
/// copy.
async fn cut_at_ends(cx: &Context, name: &str, mirror: &Mirror) -> Result<(), MirrorError> {
    let image = cx.broker.image();
    let progress = member::progress(cx, name).await;
    if partitions(&image, name, |_| true)
        .keys()
        .any(|id| !progress.contains_key(id))
    {
        return Err(MirrorError::Interrupted(
            "a partition has no leader".to_owned(),
        ));
    }
    let bounds = changed_bounds(&image, name, |id, old| {
        let end = progress.get(&id).map_or(old.end, |own| own.high_watermark);
        Bounds {
            end: end.max(old.start),
            ..old
        }
    });
    let replaces = image.mirror_cut(name).version;
    let time = None;
    cx.change(
        name,
        mirror,
        MirrorChange::Cut {
            replaces,
            time,
            bounds,
        },
    )
    .await
    .map(drop)
}

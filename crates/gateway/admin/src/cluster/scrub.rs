//! StartScrub and DescribeScrub: start and report this broker's scrub, which verifies the checksums
//! of all its stored batches.

use ottla_gateway::{RequestContext, translate::Rejection};
use ottla_wire::messages::{
    DescribeScrubRequest, DescribeScrubResponse, StartScrubRequest, StartScrubResponse,
    describe_scrub_response::DamagedReplica,
};

use crate::audit::audit;

pub(crate) async fn start(
    cx: &RequestContext,
    _: StartScrubRequest,
) -> Result<StartScrubResponse, Rejection> {
    audit(cx, "start a scrub".to_owned()).finish(None);
    cx.broker().scrub();
    Ok(StartScrubResponse::default())
}

pub(crate) async fn describe(
    cx: &RequestContext,
    _: DescribeScrubRequest,
) -> Result<DescribeScrubResponse, Rejection> {
    let status = cx.broker().scrub_status();
    let row = |replica: ottla_broker::DamagedReplica| {
        DamagedReplica::default()
            .with_topic(replica.topic.into())
            .with_partition(replica.partition.get())
            .with_offset(replica.offset.get())
            .with_lost(replica.is_lost)
    };
    Ok(DescribeScrubResponse::default()
        .with_requested(status.requested)
        .with_total_bytes(status.total_bytes.cast_signed())
        .with_read_bytes(status.read_bytes.cast_signed())
        .with_passes(status.passes.cast_signed())
        .with_last_end_ms(status.last_end.map_or(-1, |end| end.0))
        .with_unread_logs(status.unread_logs.cast_signed())
        .with_found(status.found.into_iter().map(row).collect())
        .with_damaged(status.damaged.into_iter().map(row).collect()))
}

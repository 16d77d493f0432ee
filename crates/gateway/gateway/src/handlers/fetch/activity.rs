//! Records a fetch for the diagnosis of the consumer's group.

use tokio::time::Instant;
use uuid::Uuid;

use ottla_broker::{FetchError, FetchPartition, FetchResult};
use ottla_monitor::Fetched;
use ottla_wire::{ErrorCode, ErrorSite, FetchResponse, TopicKey};

use crate::{
    context::{RECORDED_ERRORS_MAX, RequestContext},
    outbox::File,
};

/// A client that lets its fetches wait for longer than this could be taken to have stopped.
const LONG_WAIT_MS: i32 = 10_000;

pub(super) fn record_wait(cx: &RequestContext, max_wait_ms: i32, deadline: Instant) {
    if max_wait_ms > LONG_WAIT_MS
        && let Some(activity) = cx.activity()
    {
        activity.on_long_poll(deadline);
    }
}

/// Records each partition's offset and result. `asked` and `outcomes` are in the same order.
pub(super) fn record_partitions<'a>(
    cx: &RequestContext,
    asked: impl Iterator<Item = &'a FetchPartition>,
    outcomes: &[FetchResult],
    is_read_committed: bool,
) {
    let Some(activity) = cx.activity() else {
        return;
    };
    let partitions = asked.zip(outcomes).map(|(asked, outcome)| {
        let mut fetched = Fetched {
            offset: Some(asked.offset),
            is_read_committed,
            ..Fetched::without_offset(asked.id)
        };
        match &outcome.result {
            Ok(result) => {
                fetched.has_records = !result.records.is_empty();
                fetched.is_at_end = asked.offset >= result.last_stable_offset;
                fetched.has_aborted = !result.aborted.is_empty();
            }
            Err(error) => {
                fetched.is_out_of_range = matches!(error, FetchError::OffsetOutOfRange { .. });
            }
        }
        fetched
    });
    activity.on_fetch(cx.arrived, partitions);
}

#[cold]
pub(super) fn record_errors(cx: &RequestContext, response: &FetchResponse<File>) {
    let rows = response.topics.iter().flat_map(|topic| {
        let failed = topic
            .partitions
            .iter()
            .filter(|row| row.error_code != ErrorCode::None);
        failed.map(|row| (&topic.topic, row))
    });
    for (key, row) in rows.take(RECORDED_ERRORS_MAX) {
        let (topic, topic_id) = match key {
            TopicKey::Name(name) => (name.as_str(), Uuid::nil()),
            TopicKey::Id(id) => ("", *id),
        };
        cx.record_error(&ErrorSite {
            code: &mut row.error_code.code(),
            message: &format!("partition {}", row.partition_index),
            topic,
            topic_id,
        });
    }
}

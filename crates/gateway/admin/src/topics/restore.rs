//! RestoreTopic: creates a topic from a restore point (docs/internals/copies.md#restore-points).

use ottla_events::Subject;
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, error_code, reject, topic_names},
};
use ottla_metadata::{CommandError, Image};
use ottla_remote::RestoredTopic;
use ottla_types::WallClockMs;
use ottla_wire::{
    ErrorCode,
    messages::{RestoreTopicRequest, RestoreTopicResponse, restore_topic_response::RestoredOffset},
};

use crate::{Admin, audit::audit, controller_call::item_result};

pub(crate) async fn restore(
    cx: &RequestContext,
    request: RestoreTopicRequest,
) -> Result<RestoreTopicResponse, Rejection> {
    let source = request.source.to_string();
    let target = request.target.to_string();
    for name in [&source, &target] {
        if let Err(reason) = ottla_types::validate_topic_name(name) {
            return reject(error_code::topic_name(reason), reason);
        }
    }
    let time = (request.time_ms >= 0).then_some(WallClockMs(request.time_ms));
    let limit = time.map_or_else(String::new, |time| format!(" as of {}", time.0));
    let change = format!("restore topic {target} from the backup, source {source}{limit}");
    let entry = audit(cx, change).about(Subject::Topic(target.clone()));
    let result = begin(cx, source, target.clone(), time).await;
    entry.finish(result.as_ref().err().map(|rejection| rejection.code));
    let RestoredTopic { point, groups } = result?;
    let has_topic = |image: &Image| image.topic(&target).is_some();
    let deadline = cx.default_deadline();
    cx.broker().image_until(has_topic, deadline).await;
    let groups_error = groups.as_ref().err().map(|error| error.to_string().into());
    let groups = groups.into_iter().flatten().map(|position| {
        RestoredOffset::default()
            .with_group(position.group_id.into())
            .with_is_share_group(position.is_share_group)
            .with_partition(position.partition.get())
            .with_offset(position.offset)
            .with_metadata(position.metadata.into())
    });
    Ok(RestoreTopicResponse::default()
        .with_groups(groups.collect())
        .with_groups_error(groups_error)
        .with_point_time_ms(point.time.0))
}

async fn begin(
    cx: &RequestContext,
    source: String,
    target: String,
    time: Option<WallClockMs>,
) -> Result<RestoredTopic, Rejection> {
    let Some(remote) = Admin::of(cx).remote.clone() else {
        let reason = "the broker has no bucket: set ottla.remote.storage.url";
        return reject(ErrorCode::InvalidRequest, reason);
    };
    let image = cx.image();
    if image.topic(&target).is_some() {
        return item_result(Err(CommandError::TopicAlreadyExists(target)));
    }
    if target == topic_names::METADATA_TOPIC || image.internal_topics.contains_key(&target) {
        return reject(ErrorCode::InvalidRequest, "the topic name is reserved");
    }
    // Restore on another runtime: decoding a restore point takes too long for a network thread.
    let restoring = async move { remote.restore_topic(&source, &target, time).await };
    let Ok(result) = ottla_bucket::runtime().spawn(restoring).await else {
        return reject(ErrorCode::UnknownServerError, "the restore was interrupted");
    };
    result.map_err(|error| Rejection::new(error_code::remote(&error), error))
}

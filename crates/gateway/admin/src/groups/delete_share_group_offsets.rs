//! DeleteShareGroupOffsets: deletes the state of topics in a share group without members (KIP-932).

use ottla_coordinator_runtime::groups::DeleteShareOffsets;
use ottla_events::Subject;
use ottla_gateway::{RequestContext, translate::error_code};
use ottla_wire::{
    ErrorCode,
    messages::{
        DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
        delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as Topic,
    },
};

use crate::audit::audit;

pub(crate) async fn handle(
    cx: &RequestContext,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let image = cx.image();
    let group_id = request.group_id.to_string();
    let found: Vec<_> = request
        .topics
        .iter()
        .map(|topic| cx.topic_by_name(&image, &topic.topic_name))
        .collect();
    let names: Vec<_> = found.iter().flatten().map(|topic| &topic.name).collect();
    let audit = audit(
        cx,
        format!("delete offsets of share group {group_id}: {names:?}"),
    )
    .about(Subject::Group(group_id.clone()));
    let topics = found.iter().flatten().map(|topic| topic.topic_id).collect();
    let denied = Some(ErrorCode::TopicAuthorizationFailed);
    let result = if !found.is_empty() && found.iter().all(|lookup| lookup.err() == denied) {
        Ok(Default::default())
    } else {
        cx.groups()
            .call(DeleteShareOffsets { group_id, topics })
            .await
    };
    audit.finish(result.as_ref().err().map(error_code::group));
    let response = DeleteShareGroupOffsetsResponse::default();
    let deleted = match result {
        Ok(deleted) => deleted,
        Err(error) => {
            return response
                .with_error_code(error_code::group(&error).code())
                .with_error_message(Some(error.to_string().into()));
        }
    };
    let rows = request
        .topics
        .into_iter()
        .zip(found)
        .map(|(requested, topic)| {
            let row = Topic::default().with_topic_name(requested.topic_name);
            match topic {
                Ok(topic) if deleted.contains(&topic.topic_id) => {
                    row.with_topic_id(topic.topic_id.uuid())
                }
                Ok(_) => row
                    .with_error_code(ErrorCode::UnknownTopicOrPartition.code())
                    .with_error_message(Some("the group has no offsets for the topic".into())),
                Err(code) => row.with_error_code(code.code()),
            }
        });
    response.with_responses(rows.collect())
}

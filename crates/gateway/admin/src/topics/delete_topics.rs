//! DeleteTopics: deletes topics by name or by id.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use ottla_access::{Operation, Resource};
use ottla_broker::ClusterConfigs;
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, denial, find_duplicates, first_by, reject},
};
use ottla_metadata::{Command, DeleteDelay, DeleteTopic, Image, Outcome, TopicImage, TopicRef};
use ottla_types::TopicId;
use ottla_wire::{
    ErrorCode,
    messages::{
        DeleteTopicsRequest, DeleteTopicsResponse, TopicName,
        delete_topics_request::DeleteTopicState, delete_topics_response::DeletableTopicResult,
    },
};

use super::mutation_quota;
use crate::controller_call::{Call, execute, merge_results};

pub(crate) async fn handle(
    cx: &RequestContext,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let mut requested: Vec<DeleteTopicState> = if cx.version() >= 6 {
        request.topics
    } else {
        let names = request.topic_names.into_iter();
        names
            .map(|name| DeleteTopicState::default().with_name(Some(name)))
            .collect()
    };
    let duplicates = duplicate_ids(cx, &requested);
    let key = |topic: &DeleteTopicState| (topic.name.clone(), topic.topic_id);
    let repeated = find_duplicates(requested.iter().map(key));
    let mut is_first = first_by(key);
    requested.retain(|topic| is_first(topic) || key(topic) == (None, Default::default()));
    let mut checked: Vec<Result<TopicRef, Rejection>> = requested
        .iter()
        .map(|topic| {
            if repeated.contains(&key(topic)) {
                reject(ErrorCode::InvalidRequest, "duplicate topic in request")
            } else {
                check(cx, topic, &duplicates)
            }
        })
        .collect();
    let charges = mutation_quota::charge(cx, &mut checked, |topic| {
        find(&cx.image(), topic).map_or(0, |topic| topic.partitions.len())
    });
    let submitted: Vec<DeleteTopic> = checked
        .iter()
        .flatten()
        .map(|topic| DeleteTopic {
            topic: topic.clone(),
            delay: delay(cx, topic),
        })
        .collect();
    let call = Call {
        items: submitted.len(),
        deadline: cx.controller_deadline(request.timeout_ms),
        validate_only: false,
        command: Command::DeleteTopics { topics: submitted },
    };
    let deleted = execute(cx, call, |outcome| match outcome {
        Outcome::DeletedTopics(results) => Ok(results),
        other => Err(other),
    })
    .await;
    mutation_quota::refund(cx, &charges, &deleted);
    let rows = requested
        .into_iter()
        .zip(merge_results(checked, deleted))
        .map(|(topic, result)| row(cx.version(), topic, result.map(|(_, deleted)| deleted)));
    DeleteTopicsResponse::default().with_responses(rows.collect())
}

/// Returns how long a deleted topic stays soft-deleted, so that it can be undeleted (guarantee
/// `complete-undelete`). A topic that is not yet in this broker's metadata gets the default.
fn delay(cx: &RequestContext, topic: &TopicRef) -> Option<DeleteDelay> {
    let image = cx.image();
    delete_delay(cx, find(&image, topic).map_or("", |topic| &topic.name))
}

pub(crate) fn delete_delay(cx: &RequestContext, topic: &str) -> Option<DeleteDelay> {
    let config = &cx.broker().topic_settings(&cx.image(), topic).config;
    let time = cx.broker().time();
    let delay_ms = config.undelete_window_ms();
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    (delay_ms > 0).then_some(DeleteDelay {
        requester: hasher.hash_one(cx.peer.principal.as_str()),
        deleted_at: time.timestamp,
        is_confirmed: time.bounds.earliest.0 > 0,
        delay_ms,
    })
}

/// Returns the topics that the request lists more than once, whether by name or by id.
fn duplicate_ids(cx: &RequestContext, requested: &[DeleteTopicState]) -> BTreeSet<TopicId> {
    let image = cx.image();
    let ids = requested.iter().filter_map(|topic| match &topic.name {
        Some(name) => image.topic(name).map(|topic| topic.topic_id),
        None => TopicId::new(topic.topic_id),
    });
    find_duplicates(ids)
}

fn check(
    cx: &RequestContext,
    topic: &DeleteTopicState,
    duplicates: &BTreeSet<TopicId>,
) -> Result<TopicRef, Rejection> {
    if !ClusterConfigs::new(&cx.image(), &cx.config().server).allows_topic_deletion() {
        return reject(
            ErrorCode::TopicDeletionDisabled,
            "delete.topic.enable is false",
        );
    }
    let image = cx.image();
    let (topic_ref, id) = match (&topic.name, TopicId::new(topic.topic_id)) {
        (Some(_), Some(_)) => {
            return reject(ErrorCode::InvalidRequest, "both a name and an id are given");
        }
        (Some(name), None) => {
            let id = image.topic(name).map(|topic| topic.topic_id);
            (TopicRef::Name(name.to_string()), id)
        }
        (None, Some(id)) => (TopicRef::Id(id), Some(id)),
        (None, None) => return reject(ErrorCode::InvalidRequest, "neither name nor id is given"),
    };
    authorize(cx, &image, &topic_ref)?;
    // Deleting a mirrored topic needs more rights. The mirror copies the topic again, and meanwhile
    // none of its topics has a consistent cut for a forced promotion.
    if id.is_some_and(|id| image.mirrored.contains_key(&id)) {
        cx.authorize_delegation().map_err(denial)?;
    }
    if id.is_some_and(|id| duplicates.contains(&id)) {
        return reject(ErrorCode::InvalidRequest, "duplicate topic in request");
    }
    Ok(topic_ref)
}

fn find<'a>(image: &'a Image, topic: &TopicRef) -> Option<&'a TopicImage> {
    let found = match topic {
        TopicRef::Name(name) => image.topic(name),
        TopicRef::Id(id) => image.topics.get(id),
    };
    found.map(AsRef::as_ref)
}

/// Requires DELETE on the cluster or the topic. DESCRIBE suffices to learn that a name is unknown.
fn authorize(cx: &RequestContext, image: &Image, topic: &TopicRef) -> Result<(), Rejection> {
    if cx.allows_item(Resource::CLUSTER) {
        return Ok(());
    }
    let name = match (topic, find(image, topic)) {
        (TopicRef::Id(_), None) => return reject(ErrorCode::UnknownTopicId, "unknown topic id"),
        (TopicRef::Id(_), Some(found)) => &found.name,
        (TopicRef::Name(name), found) => {
            cx.authorize(Operation::Describe, Resource::topic(name))
                .map_err(denial)?;
            if found.is_none() && !cx.allows_item(Resource::topic(name)) {
                return reject(ErrorCode::UnknownTopicOrPartition, "unknown topic");
            }
            name
        }
    };
    cx.authorize_item(Resource::topic(name)).map_err(denial)
}

fn row(
    version: i16,
    requested: DeleteTopicState,
    result: Result<(String, TopicId), Rejection>,
) -> DeletableTopicResult {
    match result {
        Ok((name, id)) => {
            let row = DeletableTopicResult::default().with_name(Some(TopicName(name.into())));
            if version >= 6 {
                row.with_topic_id(id.uuid())
            } else {
                row
            }
        }
        Err(Rejection { code, message }) => {
            let row = DeletableTopicResult::default()
                .with_name(requested.name)
                .with_error_code(code.code());
            let row = if version >= 6 {
                row.with_topic_id(requested.topic_id)
            } else {
                row
            };
            if version >= 5 {
                row.with_error_message(Some(message.into()))
            } else {
                row
            }
        }
    }
}

//! Automatic topic creation on Metadata requests (`auto.create.topics.enable`).
//!
//! The topic is created in the background. The client gets UNKNOWN_TOPIC_OR_PARTITION and finds the
//! topic on a later request.

use std::collections::BTreeMap;

use futures::future::BoxFuture;

use ottla_access::QuotaKind;
use ottla_events::Subject;
use ottla_gateway::{
    RequestContext,
    translate::config_layers::default_topic_size,
    translate::{lookup::fresh_topic_id, topic_names},
};
use ottla_metadata::{Command, CreateTopic};
use ottla_wire::ErrorCode;

use crate::{audit::audit, state::Admin};

/// Returns a future that creates a topic. Returns `None` if the creation is already in progress or
/// the client has exhausted its mutation quota. The client then retries its Metadata request.
pub(crate) fn start(cx: &RequestContext, name: &str) -> Option<BoxFuture<'static, ()>> {
    let kind = QuotaKind::ControllerMutation;
    if cx
        .throttle
        .as_ref()
        .is_some_and(|throttle| !throttle.record(kind, 0.0).is_zero())
    {
        return None;
    }
    if !Admin::of(cx).auto_creating.lock().insert(name.to_owned()) {
        return None;
    }
    if let Some(throttle) = &cx.throttle {
        throttle.record(kind, default_size(cx, name).0.into());
    }
    let audit = audit(cx, format!("create topic {name} automatically"))
        .about(Subject::Topic(name.to_owned()));
    let cx = cx.clone();
    let name = name.to_owned();
    Some(Box::pin(async move {
        create(&cx, &name).await;
        let exists = cx.image().topic(&name).is_some();
        audit.finish((!exists).then_some(ErrorCode::UnknownTopicOrPartition));
        Admin::of(&cx).auto_creating.lock().remove(&name);
    }))
}

async fn create(cx: &RequestContext, name: &str) {
    let deadline = cx.default_deadline();
    if name == topic_names::OFFSETS_TOPIC {
        // The group coordinator creates `__consumer_offsets` itself, with the required configs.
        let found = cx.groups().find_coordinator(name, deadline).await;
        tracing::debug!(
            ?found,
            "metadata request triggered creation of the offsets topic"
        );
        return;
    }
    if name == topic_names::TRANSACTIONS_TOPIC {
        let found = cx
            .transactions()
            .coordinator()
            .find_coordinator(name, deadline)
            .await;
        tracing::debug!(
            ?found,
            "metadata request triggered creation of the transaction topic"
        );
        return;
    }
    let (partitions, replication_factor) = default_size(cx, name);
    let command = Command::CreateTopics {
        topics: vec![CreateTopic {
            name: name.to_owned(),
            topic_id: fresh_topic_id(),
            partitions: Some(partitions),
            replication_factor,
            assignments: BTreeMap::new(),
            configs: BTreeMap::new(),
            seed: rand::random(),
            owner: topic_owner(cx, name),
        }],
        validate_only: false,
    };
    match cx.execute(command, deadline).await {
        Ok((index, outcome)) => {
            tracing::info!(topic = name, ?outcome, "topic created automatically");
            cx.broker().wait_for_image(index, deadline).await;
        }
        Err(error) => tracing::warn!(topic = name, %error, "create topic automatically"),
    }
}

/// Returns a new topic's default partition count and replication factor. A factor of `None`, as for
/// every internal topic, leaves the choice to the controller.
pub(crate) fn default_size(cx: &RequestContext, name: &str) -> (i32, Option<i16>) {
    let server = &cx.config().server;
    match (name, cx.image().internal_topics.contains_key(name)) {
        (topic_names::OFFSETS_TOPIC, _) => (server.groups.offsets_topic_num_partitions, None),
        (topic_names::TRANSACTIONS_TOPIC, _) => {
            (server.transactions.state_log_num_partitions, None)
        }
        (_, true) => (1, None),
        (_, false) => default_topic_size(&cx.image(), server),
    }
}

/// Returns the tenant that is charged for a new topic, or an empty string for an internal topic.
pub(super) fn topic_owner(cx: &RequestContext, name: &str) -> String {
    if cx.image().internal_topics.contains_key(name) {
        String::new()
    } else {
        cx.peer.tenant.to_string()
    }
}

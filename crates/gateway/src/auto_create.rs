//! Automatic topic creation on Metadata requests (`auto.create.topics.enable`).
//!
//! The topic is created in the background. The client gets UNKNOWN_TOPIC_OR_PARTITION and finds the
//! topic on a later request.

use std::{collections::BTreeMap, sync::Arc};

use tokio::time::Instant;
use uuid::Uuid;

use ottla_access::QuotaKind;
use ottla_budget::Tenant;
use ottla_metadata::{Command, CreateTopic};
use ottla_types::TopicId;
use ottla_wire::ErrorCode;

use crate::{
    context::{RequestContext, Shared},
    topic_names,
};

/// Starts creating a topic in the background, unless its creation is already in progress or the
/// client has exhausted its mutation quota or its share of `auto_creations`. It will ask again.
pub(crate) fn start(cx: &RequestContext, name: &str) {
    let (shared, deadline) = (&cx.shared, cx.default_deadline());
    let kind = QuotaKind::ControllerMutation;
    if cx
        .throttle
        .as_ref()
        .is_some_and(|throttle| !throttle.record(kind, 0.0).is_zero())
    {
        return;
    }
    let Ok(slot) = (shared.budgets.auto_creations).try_acquire(&cx.peer.tenant, 1) else {
        return;
    };
    if !shared.auto_creating.lock().insert(name.to_owned()) {
        return;
    }
    if let Some(throttle) = &cx.throttle {
        throttle.record(kind, shared.config.server.topics.num_partitions.into());
    }
    let audit = cx.audit(format!("create topic {name} automatically"));
    let (shared, owner, name) = (Arc::clone(shared), cx.topic_owner(name), name.to_owned());
    let tasks = shared.tasks.clone();
    tasks.spawn(async move {
        create(&shared, slot.tenant(), &name, owner, deadline).await;
        let exists = shared.broker.image().topic(&name).is_some();
        audit.finish((!exists).then_some(ErrorCode::UnknownTopicOrPartition));
        shared.auto_creating.lock().remove(&name);
    });
}

async fn create(shared: &Shared, tenant: &Tenant, name: &str, owner: String, deadline: Instant) {
    if name == topic_names::OFFSETS_TOPIC {
        // The group coordinator creates `__consumer_offsets` itself, with the required configs.
        let found = shared.groups.find_coordinator(name, deadline).await;
        tracing::debug!(
            ?found,
            "metadata request triggered creation of the offsets topic"
        );
        return;
    }
    if name == topic_names::TRANSACTIONS_TOPIC {
        let found = shared
            .transactions
            .coordinator()
            .find_coordinator(name, deadline)
            .await;
        tracing::debug!(
            ?found,
            "metadata request triggered creation of the transaction topic"
        );
        return;
    }
    let (partitions, replication_factor) = default_size(shared, name);
    let command = Command::CreateTopics {
        topics: vec![CreateTopic {
            name: name.to_owned(),
            topic_id: fresh_topic_id(),
            partitions: Some(partitions),
            replication_factor,
            assignments: BTreeMap::new(),
            configs: BTreeMap::new(),
            seed: rand::random(),
            owner,
        }],
        validate_only: false,
    };
    let call = shared.broker.execute(command, deadline);
    match shared.budgets.call_controller(tenant, deadline, call).await {
        Ok((index, outcome)) => {
            tracing::info!(topic = name, ?outcome, "topic created automatically");
            shared.broker.wait_for_image(index, deadline).await;
        }
        Err(error) => tracing::warn!(topic = name, %error, "create topic automatically"),
    }
}

/// Returns a new topic's default partition count and replication factor. The controller chooses the
/// factor if it is `None`, as it is for an internal topic.
pub(crate) fn default_size(shared: &Shared, name: &str) -> (i32, Option<i16>) {
    let server = &shared.config.server;
    match (
        name,
        shared.broker.image().internal_topics.contains_key(name),
    ) {
        (topic_names::OFFSETS_TOPIC, _) => (server.groups.offsets_topic_num_partitions, None),
        (topic_names::TRANSACTIONS_TOPIC, _) => {
            (server.transactions.state_log_num_partitions, None)
        }
        (_, true) => (1, None),
        (_, false) => (
            server.topics.num_partitions,
            server.topics.default_replication_factor,
        ),
    }
}

/// Returns a random topic id that is neither zero nor Kafka's reserved metadata topic id.
pub(crate) fn fresh_topic_id() -> TopicId {
    loop {
        let uuid = Uuid::new_v4();
        // Skip ids whose base64 form starts with a dash, which Kafka's tools parse as an option.
        if uuid.as_u128() >> 122 != 62
            && let Some(id) = TopicId::new(uuid)
        {
            return id;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fresh_ids_do_not_look_like_options() {
        for _ in 0..1000 {
            assert!(!fresh_topic_id().to_string().starts_with('-'));
        }
    }
}

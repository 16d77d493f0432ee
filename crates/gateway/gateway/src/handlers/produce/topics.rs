//! Authorizes and resolves the topics of a Produce request against a single metadata image.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use ottla_access::Resource;
use ottla_broker::BatchTarget;
use ottla_metadata::{Image, TopicImage};
use ottla_records::BatchHeader;
use ottla_types::{PartitionId, PartitionIndex, TopicId};
use ottla_wire::{ErrorCode, ProduceRequest, ProduceTopic, TopicKey};

use super::{
    Produce,
    entry::{Entry, State},
};
use crate::{
    context::RequestContext,
    translate::{lookup, topic_names},
};

/// The only client id that may produce to internal topics, as in Kafka.
const ADMIN_CLIENT: &str = "__admin_client";
/// Maximum time that a Produce request waits for this broker's metadata to catch up with the
/// client's.
const METADATA_WAIT: Duration = Duration::from_millis(500);

impl Produce {
    /// Looks up the partitions and creates the entries. Returns `false`, and creates no entries, if
    /// the request should first wait for newer metadata.
    pub(super) fn try_resolve(&mut self, cx: &RequestContext) -> bool {
        let topics = Topics::resolve(cx, &self.request);
        let is_ready = topics.is_ready(cx, &self.request);
        if is_ready {
            self.create_entries(cx, topics);
        }
        is_ready
    }

    pub(super) async fn resolve_after_wait(&mut self, cx: &RequestContext) {
        let topics = wait_for_metadata(cx, &self.request).await;
        self.create_entries(cx, topics);
    }

    fn create_entries(&mut self, cx: &RequestContext, Topics { image, found }: Topics) {
        let requested = std::mem::take(&mut self.request.topics);
        self.topics = Vec::with_capacity(requested.len());
        self.entries =
            Vec::with_capacity(requested.iter().map(|topic| topic.partitions.len()).sum());
        for (topic, found) in requested.into_iter().zip(&found) {
            let found = found.as_ref().map_err(|code| *code);
            let found = found
                .and_then(|found| check_topic(cx, found))
                .map(|found| (found, cx.broker().topic_settings(&image, &found.name)));
            for partition in topic.partitions {
                let index = partition.index;
                let records = partition.records.unwrap_or_default();
                let found = found
                    .as_ref()
                    .map_err(|code| *code)
                    .and_then(|(found, settings)| {
                        Ok((lookup::partition(found, index)?, Arc::clone(settings)))
                    });
                let state = match found {
                    _ if self.acks().is_none() => {
                        State::Rejected(ErrorCode::InvalidRequiredAcks.into(), None)
                    }
                    Ok((id, settings)) => State::Resolved(id, settings, records),
                    Err(code) => {
                        if !is_denial(code) {
                            record_unknown(cx, &topic.topic, index, &records);
                        }
                        State::Rejected(code.into(), None)
                    }
                };
                let topic = self.topics.len();
                self.entries.push(Entry {
                    topic,
                    index,
                    state,
                });
            }
            self.topics.push(topic.topic);
        }
    }
}

/// Reports a batch for an unknown topic or partition to the broker. The partition may appear before
/// the producer's next batch arrives, and that batch must not overtake this one (guarantee
/// `idempotent-writes`).
fn record_unknown(cx: &RequestContext, topic: &TopicKey, index: i32, records: &[u8]) {
    let (Ok(header), Some(partition)) = (BatchHeader::parse(records), PartitionIndex::new(index))
    else {
        return;
    };
    let target = match topic {
        TopicKey::Name(name) => ottla_types::validate_topic_name(name)
            .is_ok()
            .then(|| BatchTarget::Name(name.as_str().into(), partition)),
        TopicKey::Id(id) => TopicId::new(*id).map(|topic_id| {
            BatchTarget::Id(PartitionId {
                topic_id,
                partition,
            })
        }),
    };
    if let Some(target) = target {
        cx.broker().record_rejected(&target, &header);
    }
}

fn check_topic<'a>(
    cx: &RequestContext,
    topic: &'a Arc<TopicImage>,
) -> Result<&'a Arc<TopicImage>, ErrorCode> {
    if topic_names::is_internal(&topic.name) && cx.client_id() != ADMIN_CLIENT {
        return Err(ErrorCode::InvalidTopicException);
    }
    Ok(topic)
}

/// The lookup result for each topic of a Produce request, and the image used for the lookup.
struct Topics {
    image: Arc<Image>,
    found: Vec<Result<Arc<TopicImage>, ErrorCode>>,
}

impl Topics {
    fn resolve(cx: &RequestContext, request: &ProduceRequest) -> Topics {
        let image = cx.image();
        let topics = request.topics.iter();
        let transaction = request
            .transactional_id
            .as_deref()
            .map(Resource::transactional_id);
        let access = transaction.map_or(Ok(()), |resource| cx.authorize_item(resource));
        let found =
            topics.map(|topic| access.and_then(|()| cx.topic(&image, &topic.topic).cloned()));
        Topics {
            found: found.collect(),
            image,
        }
    }

    /// Returns whether the request can be handled without waiting for newer metadata.
    ///
    /// An unknown topic may have just been created; rejecting its first batch and accepting a later
    /// one would reorder records (guarantee `idempotent-writes`). With acks=0 the client never
    /// retries, so this broker must also lead every partition.
    fn is_ready(&self, cx: &RequestContext, request: &ProduceRequest) -> bool {
        if request.acks != 0 {
            return self
                .found
                .iter()
                .all(|found| found.is_ok() || is_denied(found));
        }
        all_partitions(&self.image, self.authorized(request), |id| {
            cx.broker().leads(id)
        })
    }

    /// Iterates over the topics to wait for. Waiting for a denied topic would reveal its existence.
    fn authorized<'a>(
        &self,
        request: &'a ProduceRequest,
    ) -> impl Iterator<Item = &'a ProduceTopic> {
        let topics = request.topics.iter().zip(&self.found);
        topics
            .filter(|(_, found)| !is_denied(found))
            .map(|(topic, _)| topic)
    }
}

fn is_denied<T>(found: &Result<T, ErrorCode>) -> bool {
    matches!(found, Err(code) if is_denial(*code))
}

fn is_denial(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::TopicAuthorizationFailed | ErrorCode::TransactionalIdAuthorizationFailed
    )
}

/// Waits briefly for this broker to learn about the request's new topics or leaderships.
async fn wait_for_metadata(cx: &RequestContext, request: &ProduceRequest) -> Topics {
    let topics = Topics::resolve(cx, request);
    let Ok(_permit) = cx
        .shared
        .budgets
        .metadata_waits
        .try_acquire(&cx.peer.tenant, 1)
    else {
        return topics;
    };
    let local = Some(cx.broker().broker_id());
    // Shards receive an image before its waiters wake, so leadership in the image is sufficient.
    let is_ready = |image: &Image| {
        if request.acks == 0 {
            let leads = |id| image.partition(id).and_then(|state| state.leader()) == local;
            return all_partitions(image, topics.authorized(request), leads);
        }
        let mut topics = topics.authorized(request);
        topics.all(|topic| lookup::topic(image, &topic.topic).is_ok())
    };
    let deadline = Instant::now() + METADATA_WAIT;
    cx.broker().image_until(is_ready, deadline).await;
    Topics::resolve(cx, request)
}

/// Returns whether every partition in a Produce request exists and satisfies `predicate`.
fn all_partitions<'a>(
    image: &Image,
    mut topics: impl Iterator<Item = &'a ProduceTopic>,
    predicate: impl Fn(PartitionId) -> bool,
) -> bool {
    topics.all(|topic| {
        lookup::topic(image, &topic.topic).is_ok_and(|found| {
            let mut partitions = topic.partitions.iter();
            partitions.all(|entry| lookup::partition(found, entry.index).is_ok_and(&predicate))
        })
    })
}

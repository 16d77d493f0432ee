//! Authorizes and resolves the topics of a Produce request against a single metadata image.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use ottla_access::Resource;
use ottla_metadata::{Image, TopicImage};
use ottla_translate::lookup;
use ottla_types::PartitionId;
use ottla_wire::{ErrorCode, ProduceRequest, ProduceTopic};

use crate::context::RequestContext;

/// Maximum time that a Produce request waits for this broker's metadata to catch up with the
/// client's.
const METADATA_WAIT: Duration = Duration::from_millis(500);

/// The lookup result for each topic of a Produce request, and the image used for the lookup.
pub(super) struct Topics {
    pub(super) image: Arc<Image>,
    pub(super) found: Vec<Result<Arc<TopicImage>, ErrorCode>>,
}

impl Topics {
    pub(super) fn resolve(cx: &RequestContext, request: &ProduceRequest) -> Topics {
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
    /// one would reorder records (P-9). With acks=0 the client never retries, so this broker must
    /// also lead every partition.
    pub(super) fn is_ready(&self, cx: &RequestContext, request: &ProduceRequest) -> bool {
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

pub(super) fn is_denial(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::TopicAuthorizationFailed | ErrorCode::TransactionalIdAuthorizationFailed
    )
}

/// Waits briefly for this broker to learn about the request's new topics or leaderships.
pub(super) async fn wait_for_metadata(
    cx: &RequestContext,
    request: &ProduceRequest,
    topics: Topics,
) -> Topics {
    let Ok(_permit) = (cx.shared.budgets.metadata_waits).try_acquire(&cx.peer.tenant, 1) else {
        return topics;
    };
    let local = Some(cx.broker().broker_id());
    // Shards receive an image before its waiters wake, so leadership in the image is sufficient.
    let is_ready = |image: &Image| {
        if request.acks == 0 {
            let leads = |id| image.partition(id).and_then(|state| state.leader) == local;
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

//! Resolves the topics of a Produce request against a single metadata image.

use std::{sync::Arc, time::Duration};

use ottla_metadata::{Image, TopicImage};
use ottla_types::{PartitionId, PartitionIndex, TopicId};
use ottla_wire::{ErrorCode, ProduceRequest, TopicKey};

use crate::context::RequestContext;

/// Maximum time that a Produce request waits for this broker's metadata to catch up with the
/// client's.
const LEADERSHIP_WAIT: Duration = Duration::from_millis(500);
/// Maximum number of Produce requests waiting for metadata, so that requests for nonexistent topics
/// cannot exhaust the memory budget.
pub(crate) const METADATA_WAITS_MAX: usize = 64;
/// Interval between leadership checks while a Produce request waits for metadata.
const LEADERSHIP_POLL: Duration = Duration::from_millis(5);

/// The lookup result for each topic of a Produce request, and the image used for the lookup.
pub(super) struct Topics {
    pub(super) image: Arc<Image>,
    pub(super) found: Vec<Result<Arc<TopicImage>, ErrorCode>>,
}

impl Topics {
    pub(super) fn of(cx: &RequestContext, request: &ProduceRequest) -> Topics {
        let image = cx.image();
        let topics = request.topics.iter();
        let found = topics.map(|topic| find_topic(&image, &topic.topic).cloned());
        Topics {
            found: found.collect(),
            image,
        }
    }

    /// Returns whether the request can be handled without waiting for newer metadata.
    ///
    /// An unknown topic may have just been created; rejecting its first batch and accepting a later
    /// one would reorder records (P-8). With acks=0 the client never retries, so this broker must
    /// also lead every partition.
    pub(super) fn may_be_admitted(&self, cx: &RequestContext, request: &ProduceRequest) -> bool {
        if request.acks != 0 {
            return self.found.iter().all(Result::is_ok);
        }
        let mut topics = self.found.iter().zip(&request.topics);
        topics.all(|(found, topic)| {
            let Ok(found) = found else { return false };
            topic.partitions.iter().all(|partition| {
                PartitionIndex::new(partition.index).is_some_and(|partition| {
                    cx.broker().leads(PartitionId {
                        topic_id: found.topic_id,
                        partition,
                    })
                })
            })
        })
    }
}

/// Waits briefly for this broker to learn about the request's new topics or leaderships.
pub(super) async fn wait_for_metadata(
    cx: &RequestContext,
    request: &ProduceRequest,
    mut topics: Topics,
) -> Topics {
    let Ok(_place) = cx.shared.metadata_waits.try_acquire() else {
        return topics;
    };
    let led = async {
        let mut pause = tokio::time::interval(LEADERSHIP_POLL);
        while !topics.may_be_admitted(cx, request) {
            pause.tick().await;
            topics = Topics::of(cx, request);
        }
    };
    let _ = tokio::time::timeout(LEADERSHIP_WAIT, led).await;
    topics
}

fn find_topic<'a>(image: &'a Image, key: &TopicKey) -> Result<&'a Arc<TopicImage>, ErrorCode> {
    match key {
        TopicKey::Name(name) => image.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition),
        TopicKey::Id(id) => TopicId::new(*id)
            .and_then(|id| image.topics.get(&id))
            .ok_or(ErrorCode::UnknownTopicId),
    }
}

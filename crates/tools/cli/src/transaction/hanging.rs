//! Finds the open transactions of partitions, and determines which of them are hanging (KIP-664).
//!
//! A transaction hangs if it is open in a partition but no coordinator will write its marker. The
//! partitions are queried before and after the coordinators, so a transaction that starts or ends
//! during the search is not reported as hanging.

use std::collections::BTreeMap;

use ottla_client::{ProducerState, TopicPartition};

use crate::{
    failure::{Failure, Outcome},
    session::Session,
};

const STATE_TOPIC: &str = "__transaction_state";

pub(super) struct OpenTransaction {
    pub(super) partition: TopicPartition,
    pub(super) start_offset: i64,
    pub(super) producer: ProducerState,
    /// The transactional id that currently owns the producer id, if any.
    pub(super) transactional_id: Option<String>,
    pub(super) is_hanging: bool,
}

/// Returns the transactions that stay open in `partitions` throughout the search.
pub(super) async fn find_open(
    session: &Session,
    partitions: &[TopicPartition],
) -> Outcome<Vec<OpenTransaction>> {
    let before = open_producers(session, partitions).await?;
    if before.is_empty() {
        return Ok(Vec::new());
    }
    let epochs = coordinator_epochs(session).await?;
    let mut owners = BTreeMap::new();
    for (id, listing) in session.admin.list_transactions().await? {
        if before
            .values()
            .any(|producer| producer.producer_id == listing.producer_id)
        {
            let tracked = session.admin.describe_transaction(&id).await?.partitions;
            owners.insert(listing.producer_id, (id, tracked));
        }
    }
    // The listing omits the ids of a coordinator partition that is offline or moving.
    if epochs.contains(&None) || epochs != coordinator_epochs(session).await? {
        return Err(
            Failure::failed("a transaction coordinator is offline or has just moved").hint(
                format!("check `ottla topic describe {STATE_TOPIC}`, then retry"),
            ),
        );
    }
    let mut after = open_producers(session, partitions).await?;
    after.retain(|key, _| before.contains_key(key));
    let open = after
        .into_iter()
        .map(|((partition, start_offset), producer)| {
            let owner = owners.get(&producer.producer_id);
            OpenTransaction {
                transactional_id: owner.map(|(id, _)| id.clone()),
                is_hanging: !owner.is_some_and(|(_, tracked)| tracked.contains(&partition)),
                partition,
                start_offset,
                producer,
            }
        });
    Ok(open.collect())
}

/// Returns the producers with an open transaction, by partition and transaction start offset.
pub(super) async fn open_producers(
    session: &Session,
    partitions: &[TopicPartition],
) -> Outcome<BTreeMap<(TopicPartition, i64), ProducerState>> {
    let mut open = BTreeMap::new();
    for (partition, producers) in session.admin.describe_producers(partitions).await {
        for producer in producers.map_err(|error| Failure::from(error).context(&partition))? {
            if let Some(start_offset) = producer.transaction_start_offset {
                open.insert((partition.clone(), start_offset), producer);
            }
        }
    }
    Ok(open)
}

/// Returns the leader epoch of each coordinator partition, or `None` if it has no leader.
async fn coordinator_epochs(session: &Session) -> Outcome<Vec<Option<i32>>> {
    let metadata = session.admin.describe_topics(Some(&[STATE_TOPIC])).await?;
    let topic = metadata.topics.get(STATE_TOPIC).into_iter();
    let partitions = topic.flat_map(|topic| topic.partitions.values());
    Ok(partitions
        .map(|partition| partition.leader.and(partition.leader_epoch))
        .collect())
}

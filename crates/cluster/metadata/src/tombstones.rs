//! The ids of deleted topics: a broker's evidence that it may delete their logs (guarantee
//! `no-unrequested-deletion`).

use std::{collections::VecDeque, sync::Arc};

use serde::{Deserialize, Serialize};

use ottla_types::TopicId;

/// The maximum number of remembered topic deletions, at 18 encoded bytes each. A broker that missed
/// more keeps the logs of the oldest ones as strays.
const TOMBSTONES_MAX: usize = 100_000;

/// The maximum number of ids in a [`Chunk`]. Recording a deletion copies at most two chunks.
const CHUNK_IDS_MAX: u16 = 1_024;

/// The most recently deleted topics. Cheap to clone; encoded as a list, oldest first.
#[derive(Clone, Debug, Default, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<TopicId>", into = "Vec<TopicId>")]
pub struct Tombstones {
    /// The tombstones in chunks, oldest chunk first.
    chunks: Arc<VecDeque<Arc<Chunk>>>,
}

/// Consecutive deletions, sorted by id.
type Chunk = Vec<Tombstone>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Tombstone {
    topic_id: TopicId,
    /// The order of deletion within the chunk.
    position: u16,
}

impl Tombstones {
    /// Returns whether this topic is known to have been deleted.
    pub fn contains(&self, topic_id: &TopicId) -> bool {
        self.chunks.iter().any(|chunk| {
            chunk
                .binary_search_by_key(topic_id, |tombstone| tombstone.topic_id)
                .is_ok()
        })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = TopicId> {
        self.chunks.iter().flat_map(|chunk| {
            let mut in_order = chunk.to_vec();
            in_order.sort_unstable_by_key(|tombstone| tombstone.position);
            in_order.into_iter().map(|tombstone| tombstone.topic_id)
        })
    }

    pub(crate) fn insert(&mut self, topic_id: TopicId) {
        if !self.contains(&topic_id) {
            self.push(topic_id);
        }
        if self.chunks.iter().map(|chunk| chunk.len()).sum::<usize>() > TOMBSTONES_MAX {
            let chunks = Arc::make_mut(&mut self.chunks);
            let oldest = chunks[0].iter().map(|tombstone| tombstone.position).min();
            Arc::make_mut(&mut chunks[0]).retain(|tombstone| Some(tombstone.position) != oldest);
            chunks.retain(|chunk| !chunk.is_empty());
        }
    }

    fn push(&mut self, topic_id: TopicId) {
        let chunks = Arc::make_mut(&mut self.chunks);
        if let Some(last) = chunks.back_mut()
            && let Ok(position @ ..CHUNK_IDS_MAX) = u16::try_from(last.len())
        {
            let last = Arc::make_mut(last);
            let at = last.partition_point(|tombstone| tombstone.topic_id < topic_id);
            last.reserve_exact(usize::from(CHUNK_IDS_MAX - position));
            last.insert(at, Tombstone { topic_id, position });
        } else {
            chunks.push_back(Arc::new(vec![Tombstone {
                topic_id,
                position: 0,
            }]));
        }
    }
}

impl PartialEq for Tombstones {
    /// Compares the ids and not the chunks, because decoding splits the same ids into other chunks
    /// than evictions leave.
    fn eq(&self, other: &Tombstones) -> bool {
        self.chunks == other.chunks || self.iter().eq(other.iter())
    }
}

impl From<Vec<TopicId>> for Tombstones {
    fn from(ids: Vec<TopicId>) -> Tombstones {
        let mut all = Tombstones::default();
        ids.into_iter().for_each(|topic_id| all.push(topic_id));
        all
    }
}

impl From<Tombstones> for Vec<TopicId> {
    fn from(tombstones: Tombstones) -> Vec<TopicId> {
        tombstones.iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{decode, encode};

    fn id(number: usize) -> TopicId {
        TopicId::new(uuid::Uuid::from_u128(number as u128 + 10)).unwrap()
    }

    #[test]
    fn only_the_oldest_tombstone_is_evicted() {
        let mut all = Tombstones::from((0..TOMBSTONES_MAX).map(id).collect::<Vec<_>>());
        all.insert(id(TOMBSTONES_MAX));
        assert!(!all.contains(&id(0)));
        assert!(all.contains(&id(1)) && all.contains(&id(TOMBSTONES_MAX)));
        assert!(all.iter().eq((1..=TOMBSTONES_MAX).map(id)));
        assert!(all == decode(&encode(&all)).unwrap());
    }

    #[test]
    fn tombstones_are_encoded_as_a_plain_list_of_topic_ids() {
        let bytes = encode(&VecDeque::from([id(2), id(1)]));
        let read: Tombstones = decode(&bytes).unwrap();
        assert!(read.contains(&id(1)));
        assert_eq!(encode(&read), bytes);
    }
}

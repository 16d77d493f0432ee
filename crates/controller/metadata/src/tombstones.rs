//! The ids of deleted topics: a broker's evidence that it may delete their logs (S-20).

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use ottla_types::TopicId;

/// The maximum number of remembered topic deletions, at 18 encoded bytes each. A broker that missed
/// more keeps the logs of the oldest ones as strays.
const TOMBSTONES_MAX: usize = 100_000;

/// The most recently deleted topics. Cheap to clone; encoded as a list, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<TopicId>", into = "Vec<TopicId>")]
pub struct Tombstones {
    order: Arc<VecDeque<TopicId>>,
    ids: Arc<BTreeSet<TopicId>>,
}

impl Tombstones {
    /// Returns whether this topic is known to have been deleted.
    pub fn contains(&self, topic_id: &TopicId) -> bool {
        self.ids.contains(topic_id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = TopicId> {
        self.order.iter().copied()
    }

    pub(crate) fn insert(&mut self, topic_id: TopicId) {
        let (order, ids) = (Arc::make_mut(&mut self.order), Arc::make_mut(&mut self.ids));
        if ids.insert(topic_id) {
            order.push_back(topic_id);
        }
        if order.len() > TOMBSTONES_MAX
            && let Some(oldest) = order.pop_front()
        {
            ids.remove(&oldest);
        }
    }
}

impl From<Vec<TopicId>> for Tombstones {
    fn from(ids: Vec<TopicId>) -> Tombstones {
        Tombstones {
            ids: Arc::new(ids.iter().copied().collect()),
            order: Arc::new(ids.into()),
        }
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
    }

    #[test]
    fn the_encoding_is_a_plain_list() {
        let bytes = encode(&VecDeque::from([id(2), id(1)]));
        let read: Tombstones = decode(&bytes).unwrap();
        assert!(read.contains(&id(1)));
        assert_eq!(encode(&read), bytes);
    }
}

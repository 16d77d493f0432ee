//! Reserves each partition directory name for one topic id at a time.
//!
//! A recreated topic reuses its directory names, and its partitions may run on other threads.
//! Without a reservation, the new partition could create its directory while the old one is still
//! being created or renamed.
//!
//! # Invariants
//! * A name is reserved from the first access to the directory until the directory is gone
//!   (guarantee `epoch-fencing`).

use std::collections::BTreeMap;

use ottla_types::TopicId;
use parking_lot::Mutex;

use super::Key;

#[derive(Debug, Default)]
pub(super) struct NameReservations(Mutex<BTreeMap<Key, TopicId>>);

impl NameReservations {
    /// Reserves the directory name for `topic_id`. If another topic holds it, returns that topic's
    /// id as the error.
    pub(super) fn take(&self, key: &Key, topic_id: TopicId) -> Result<Reservation, TopicId> {
        let mut reservations = self.0.lock();
        match reservations.get(key) {
            Some(holder) if *holder == topic_id => Ok(Reservation::AlreadyHeld),
            Some(holder) => Err(*holder),
            None => {
                reservations.insert(key.clone(), topic_id);
                Ok(Reservation::Acquired)
            }
        }
    }

    /// Releases a name whose directory was removed or never created.
    pub(super) fn free(&self, key: &Key) {
        self.0.lock().remove(key);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reservation {
    AlreadyHeld,
    /// This call reserved the name.
    Acquired,
}

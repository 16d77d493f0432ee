//! The broker's current metadata image, and the one way to wait for it to change.

use std::{collections::BTreeMap, sync::Arc};

use arc_swap::{ArcSwap, Guard};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use ottla_metadata::Image;
use ottla_types::BrokerId;

/// A shared handle on the current metadata image. Loading the image takes no lock.
#[derive(Clone, Default)]
pub struct MetadataCache {
    image: Arc<ArcSwap<Image>>,
    index: watch::Sender<u64>,
    fenced_at: Arc<Mutex<BTreeMap<BrokerId, Instant>>>,
}

impl MetadataCache {
    /// Borrows the current image for a short time.
    #[inline]
    #[must_use]
    pub fn load(&self) -> Guard<Arc<Image>> {
        self.image.load()
    }

    #[inline]
    pub fn load_full(&self) -> Arc<Image> {
        self.image.load_full()
    }

    /// Returns a receiver of the image's index that is notified of every update.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.index.subscribe()
    }

    /// Waits until the image satisfies `predicate`. Returns false if the deadline passes first.
    pub async fn image_until(
        &self,
        predicate: impl FnMut(&Image) -> bool,
        deadline: Instant,
    ) -> bool {
        timeout_at(deadline, self.until(predicate)).await.is_ok()
    }

    /// Waits without a deadline until the image satisfies `predicate`.
    pub async fn until(&self, mut predicate: impl FnMut(&Image) -> bool) {
        let mut changes = self.changes();
        while !predicate(&self.delivered()) {
            // The channel cannot close, because `self` holds a sender.
            let _ = changes.changed().await;
        }
    }

    pub fn new(image: Image) -> MetadataCache {
        MetadataCache {
            index: watch::Sender::new(image.index),
            image: Arc::new(ArcSwap::from_pointee(image)),
            fenced_at: Arc::default(),
        }
    }

    /// Stores `image`, if given, passes the current image to `deliver`, and then wakes all waiters.
    ///
    /// Calls are serialized, and no waiter sees an image before `deliver` has returned. A request
    /// that waited for an image therefore reaches its partition after that image.
    pub fn publish(&self, image: Option<Image>, deliver: impl FnOnce(Arc<Image>)) {
        self.index.send_modify(|index| {
            if let Some(image) = image {
                *index = image.index;
                self.note_fencings(&image);
                self.image.store(Arc::new(image));
            }
            deliver(self.load_full());
        });
    }

    /// Returns when this node last saw the broker go from live to fenced.
    pub fn fenced_at(&self, broker_id: BrokerId) -> Option<Instant> {
        self.fenced_at.lock().get(&broker_id).copied()
    }

    fn note_fencings(&self, next: &Image) {
        for broker in self.load().live_brokers() {
            if next.broker(broker.broker_id).is_some_and(|new| new.fenced) {
                self.fenced_at
                    .lock()
                    .insert(broker.broker_id, Instant::now());
            }
        }
    }

    /// Returns the current image, after any `publish` call in progress has delivered it.
    pub(crate) fn delivered(&self) -> Arc<Image> {
        let _read_lock = self.index.borrow();
        self.load_full()
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, time::Duration};

    use super::*;

    #[tokio::test]
    async fn a_wait_ends_with_a_matching_image_or_at_the_deadline() {
        let cache = MetadataCache::default();
        let deadline = Instant::now() + Duration::from_secs(60);
        let mut wait = pin!(cache.image_until(|image| image.index == 2, deadline));
        for index in 1..=2 {
            assert!(futures::poll!(wait.as_mut()).is_pending());
            cache.publish(
                Some(Image {
                    index,
                    ..Image::default()
                }),
                drop,
            );
        }
        assert!(wait.await);
        assert!(cache.image_until(|_| true, Instant::now()).await);
        assert!(!cache.image_until(|_| false, Instant::now()).await);
    }
}

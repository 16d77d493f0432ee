//! Tracks the partition leaders that were fenced because their heartbeats timed out.
//!
//! Such a broker is frozen or behind a network partition. It has closed no connection, so its
//! clients still wait for it, unlike the clients of a broker that was killed or stopped.

use std::{collections::BTreeSet, sync::Arc};

use tokio::sync::watch;

use ottla_metadata::{Image, Record, TopicImage};
use ottla_rpc::controller::FenceCause;
use ottla_types::{BrokerId, TopicId};

use super::ControllerClient;

/// A broker that led partitions when it was fenced because its heartbeats timed out.
#[derive(Clone, Debug)]
pub struct SilentLeader {
    pub broker_id: BrokerId,
    /// The topics in which the broker led a partition.
    pub topics: BTreeSet<TopicId>,
    /// The index of the last image in which the broker was not fenced.
    pub live_until: u64,
}

impl SilentLeader {
    pub fn is_fenced(&self, image: &Image) -> bool {
        image
            .broker(self.broker_id)
            .is_some_and(|broker| broker.fenced)
    }
}

impl ControllerClient {
    /// Returns a receiver that changes once for each newly fenced silent leader. It changes just
    /// before the image does, so that produce responses that the fencing unblocks can already see
    /// it. Earlier entries of the list may have been unfenced since.
    pub fn silent_leaders(&self) -> watch::Receiver<Arc<Vec<SilentLeader>>> {
        self.inner.silent_leaders.subscribe()
    }

    /// Publishes the silent leaders that `records` fence. `before` is the image without those
    /// records.
    pub(super) fn note_silent_leaders(
        &self,
        before: &Image,
        records: &[Record],
        causes: &[FenceCause],
    ) {
        for cause in causes.iter().filter(|cause| cause.is_silent) {
            let broker_id = BrokerId(cause.broker_id);
            let was_live = before.broker(broker_id).is_some_and(|old| !old.fenced);
            let is_fenced_now = records.iter().any(|record| {
                matches!(record, Record::Broker(new) if new.broker_id == broker_id && new.fenced)
            });
            if !was_live || !is_fenced_now {
                continue;
            }
            let led = |topic: &&Arc<TopicImage>| {
                topic
                    .partitions
                    .values()
                    .any(|state| state.leader() == Some(broker_id))
            };
            let topics = before.topics.values().filter(led);
            let new = SilentLeader {
                broker_id,
                topics: topics.map(|topic| topic.topic_id).collect(),
                live_until: before.index,
            };
            if !new.topics.is_empty() {
                self.inner.silent_leaders.send_modify(|leaders| {
                    let leaders = Arc::make_mut(leaders);
                    leaders.retain(|old| old.is_fenced(before) || old.live_until == before.index);
                    leaders.push(new);
                });
            }
        }
    }
}

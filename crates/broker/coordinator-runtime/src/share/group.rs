//! One share group on one broker: its state machine, and the loop that syncs it with the
//! coordinator.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use ottla_broker::Isolation;
use ottla_coordinator::share::{ShareError, ShareLeader, SyncShareState, SyncTicket};
use ottla_ledger::Tenant;
use ottla_metadata::Image;
use ottla_types::PartitionId;

use super::host::{Env, PeerReply, PeerRequest, ShareConfig};

/// The interval at which locks expire and dead letters are collected.
pub(super) const TICK: Duration = Duration::from_millis(200);
/// Delay before a failed sync is repeated, unless the metadata changes earlier.
const SYNC_BACKOFF: Duration = Duration::from_millis(50);
/// Maximum number of share partitions in one sync call to the coordinator. A partition's state is
/// at most 60 kB, so the call fits in one message between brokers.
const SYNC_ITEMS_MAX: usize = 200;

pub(super) struct Group {
    pub(super) id: String,
    /// The tenant whose request has opened the group on this broker. It is charged for the group's
    /// dead letters.
    pub(super) tenant: Tenant,
    pub(super) env: Arc<Env>,
    pub(super) leader: Mutex<ShareLeader>,
    /// The partitions that a fetch is reading. Other fetches skip them, because a second read would
    /// find the same records.
    pub(super) reading: Mutex<BTreeSet<PartitionId>>,
    /// Wakes waiting fetches, because records may have become available.
    pub(super) available: Notify,
    /// The group's settings, and the index of the metadata image that they were read from.
    config: Mutex<Option<(u64, Arc<ShareConfig>)>>,
    sync_wanted: Notify,
    synced: Notify,
}

impl Group {
    pub(super) fn new(env: Arc<Env>, id: &str, tenant: Tenant) -> Group {
        Group {
            id: id.to_owned(),
            tenant,
            env,
            leader: Mutex::default(),
            reading: Mutex::default(),
            available: Notify::new(),
            config: Mutex::default(),
            sync_wanted: Notify::new(),
            synced: Notify::new(),
        }
    }

    /// Returns the group's current settings. If the metadata has changed, reads the settings again
    /// and applies them to the open share partitions.
    pub(super) fn config(&self) -> Arc<ShareConfig> {
        let mut cached = self.config.lock();
        let image = self.env.broker.image();
        cached.take_if(|(index, _)| *index != image.index);
        let (_, config) = cached.get_or_insert_with(|| {
            let config = (self.env.config_of)(&image, &self.id);
            self.leader.lock().set_rules(config.rules);
            (image.index, Arc::new(config))
        });
        Arc::clone(config)
    }

    /// Applies a change that may make records available, such as a release of locks, and starts to
    /// store the new state in the group coordinator.
    pub(super) fn change(&self, change: impl FnOnce(&mut ShareLeader)) {
        change(&mut self.leader.lock());
        if self.start_sync() {
            self.available.notify_waiters();
        }
    }

    /// Wakes the sync loop if there is state to load from or store in the group coordinator.
    /// Returns whether there is.
    pub(super) fn start_sync(&self) -> bool {
        let is_needed = self.leader.lock().needs_sync();
        if is_needed {
            self.sync_wanted.notify_one();
        }
        is_needed
    }

    pub(super) async fn wait(
        &self,
        ticket: SyncTicket,
        deadline: Instant,
    ) -> Result<(), ShareError> {
        self.start_sync();
        loop {
            let synced = self.synced.notified();
            if let Some(result) = self.leader.lock().poll(ticket) {
                return result;
            }
            let clock = self.env.broker.clock();
            clock
                .timeout_at(deadline, synced)
                .await
                .map_err(|_| ShareError::TimedOut)?;
        }
    }

    pub(super) fn on_time(&self) {
        let broker = &self.env.broker;
        let led_epoch = |id| {
            Some(
                broker
                    .leader_log(id, Isolation::ReadUncommitted)
                    .ok()?
                    .leader_epoch,
            )
        };
        self.config();
        self.change(|leader| leader.on_time(broker.clock().now(), led_epoch));
        // Wake the requests that wait for a sync, which fails if their partition was just dropped.
        self.synced.notify_waiters();
    }

    /// Loads and stores share partition state through the group coordinator whenever needed. Never
    /// returns.
    pub(super) async fn sync(&self) {
        let broker = &self.env.broker;
        let clock = broker.clock();
        let coordinator = |image: &Image| self.env.offsets_topic.coordinator_for(image, &self.id);
        loop {
            self.sync_wanted.notified().await;
            let items = self.leader.lock().start_sync();
            for items in items.chunks(SYNC_ITEMS_MAX) {
                let index = broker.image().index;
                let call = SyncShareState {
                    group_id: self.id.clone(),
                    items: items.to_vec(),
                };
                let mut results = match self.env.call(coordinator, PeerRequest::Sync(call)).await {
                    Some(PeerReply::Synced(results)) => results.into_iter(),
                    _ => {
                        broker
                            .wait_for_image(index + 1, clock.instant() + SYNC_BACKOFF)
                            .await;
                        Vec::new().into_iter()
                    }
                };
                let mut leader = self.leader.lock();
                for (id, _) in items {
                    leader.finish_sync(clock.now(), *id, results.next());
                }
                self.synced.notify_waiters();
            }
            self.start_sync();
        }
    }
}

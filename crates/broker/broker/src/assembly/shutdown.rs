//! The steps of a graceful shutdown: hand over leaderships while still serving, close the
//! logs, stop the background work, and write the clean-shutdown marker.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::join_all;
use tokio::sync::oneshot;
use tracing::{info, warn};

use ottla_metadata::{Command, Image};
use ottla_storage::LogDirError;
use ottla_types::BrokerId;

use super::Parts;
use crate::{
    api::BrokerState,
    disk::Disk,
    mailbox::{ClosedOffsets, Input, Member, ShardGroup},
};

const HAND_OVER_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a controlled shutdown waits for an active controller, for example during a failover.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a broker that has handed over all leaderships waits for the other brokers to receive
/// the new metadata.
const PROPAGATION_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a stopping broker waits to be fenced.
const FENCE_TIMEOUT: Duration = Duration::from_millis(1_500);

impl Parts {
    pub(crate) fn has_successor(&self) -> bool {
        let controller_client = &self.shared.controller_client;
        let image = controller_client.metadata().load();
        controller_client.session().borrow().unfenced
            && can_hand_over(&image, self.shared.config.broker_id)
    }

    /// Requests a controlled shutdown and waits until the controller has moved the leaderships.
    pub(crate) async fn hand_over(&self) {
        self.advance_state(BrokerState::PendingControlledShutdown);
        let config = &self.shared.config;
        let clock = &self.shared.clock;
        let controller_client = &self.shared.controller_client;
        let broker_id = config.broker_id;
        let mut session = controller_client.session();
        if !self.has_successor() {
            info!("skipping controlled shutdown: no other broker can take over");
            return;
        }
        controller_client.want_shutdown();
        let started = clock.instant();
        let mut has_moved_all = false;
        loop {
            let wait = if has_moved_all {
                PROPAGATION_TIMEOUT
            } else {
                HAND_OVER_POLL_INTERVAL
            };
            let approved = async { session.wait_for(|state| state.may_shut_down).await.is_ok() };
            let _ = clock.timeout_at(clock.instant() + wait, approved).await;
            let state = *session.borrow();
            let elapsed = clock.instant() - started;
            if state.may_shut_down || has_moved_all {
                return info!(ms = elapsed.as_millis(), "handed over leaderships");
            }
            if !state.connected && elapsed > CONTROLLER_TIMEOUT {
                return warn!("controlled shutdown failed: no active controller");
            }
            if elapsed >= Duration::from_millis(config.server.cluster.shutdown_timeout_ms) {
                return warn!("controlled shutdown timed out");
            }
            let image = controller_client.metadata().load_full();
            has_moved_all = !can_hand_over(&image, broker_id)
                && image.partitions_led_by(broker_id).next().is_none();
        }
    }

    /// Asks the controller to fence this broker, and waits until the other brokers no longer list
    /// it. Otherwise clients would be sent to a closed port until the controller notices the
    /// shutdown.
    pub(crate) async fn leave(&self) {
        let controller_client = &self.shared.controller_client;
        let broker_id = self.shared.config.broker_id;
        let session = *controller_client.session().borrow();
        let is_alone = controller_client
            .metadata()
            .load()
            .live_brokers()
            .all(|broker| broker.broker_id == broker_id);
        let Some(broker_epoch) = controller_client
            .broker_epoch()
            .filter(|_| session.connected && !is_alone)
        else {
            return;
        };
        // Announce the shutdown in the heartbeats first, or the next heartbeat would unfence the
        // broker again.
        controller_client.want_shutdown();
        let fence = Command::FenceBroker {
            broker_id,
            broker_epoch,
        };
        let deadline = self.shared.clock.instant() + FENCE_TIMEOUT;
        if let Err(error) = controller_client.execute(fence, deadline).await {
            info!(%error, "stopping without being fenced");
        }
    }

    /// Makes every shard fail its pending requests, then flush and close its logs. The returned
    /// future yields the final offsets of the logs that closed cleanly.
    pub(crate) fn close_shards(&self) -> impl Future<Output = Vec<ClosedOffsets>> + use<> {
        self.advance_state(BrokerState::ShuttingDown);
        let close = |group: &Arc<ShardGroup>| {
            // The home shard goes first, so that it hands no partition to a shard that has closed.
            let (done, home) = oneshot::channel();
            group.mailbox(Member::Home).post(Input::Close { done });
            let group = Arc::clone(group);
            async move {
                let mut offsets = home.await.unwrap_or_default();
                let mut others = Vec::new();
                group.post_all(&mut || {
                    let (done, closed) = oneshot::channel();
                    others.push(closed);
                    Input::Close { done }
                });
                for closed in others {
                    offsets.extend(closed.await.unwrap_or_default());
                }
                offsets
            }
        };
        let closed = join_all(self.shared.router.groups().iter().map(close));
        async { closed.await.into_iter().flatten().collect() }
    }

    /// Writes the final checkpoints and, if the broker is registered and its disk is healthy, the
    /// clean-shutdown marker (guarantee `crash-recovery`). All other disk work must have stopped.
    pub(crate) fn close_log_dirs(&self, offsets: &[ClosedOffsets]) -> Result<(), LogDirError> {
        let closed = self
            .disks
            .iter()
            .filter(|disk| !disk.is_dropped.load(Ordering::SeqCst))
            .map(|disk| self.close_log_dir(disk, offsets));
        // One directory's error must not keep the others from closing.
        Vec::from_iter(closed).into_iter().collect()
    }

    fn close_log_dir(&self, disk: &Disk, offsets: &[ClosedOffsets]) -> Result<(), LogDirError> {
        let log_dir = &disk.log_dir;
        let own = offsets.iter().filter(|(number, _)| *number == disk.number);
        log_dir.write_checkpoints(&Vec::from_iter(own.map(|(_, offsets)| offsets.clone())))?;
        match self.shared.controller_client.broker_epoch() {
            Some(epoch) if !log_dir.failed() => log_dir.mark_clean_shutdown(Some(epoch)),
            Some(_) | None => Ok(()),
        }
    }
}

/// Returns whether the broker is in the ISR of a partition that has another electable live replica.
fn can_hand_over(image: &Image, broker_id: BrokerId) -> bool {
    let is_live_peer =
        |id: &BrokerId| *id != broker_id && image.broker(*id).is_some_and(|broker| !broker.fenced);
    image.partitions().any(|(_, record)| {
        record.isr().contains(&broker_id)
            && record
                .isr()
                .iter()
                .chain(record.elr().iter())
                .any(is_live_peer)
    })
}

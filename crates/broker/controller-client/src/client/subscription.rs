//! Follows the metadata log: receives a snapshot if needed, then applies records in order
//! (guarantee `durable-metadata`).

use std::{sync::atomic::Ordering, time::Duration};

use tonic::Code;
use tracing::{debug, info, warn};

use ottla_events::Update;
use ottla_metadata::{CommandError, Image, Record, codec::CodecError};
use ottla_rpc::{
    controller::{MetadataUpdate, SubscribeRequest},
    convert,
};
use ottla_types::BrokerId;

use super::ControllerClient;
use crate::controllers::{CallError, reconnect_forever};

/// The minimum timeout for a controller's first response.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a metadata update was not applied.
#[derive(Debug, thiserror::Error)]
enum UpdateError {
    #[error("records: {0}")]
    Records(CodecError),
    #[error("image: {0}")]
    Image(CodecError),
    #[error("the quorum belongs to cluster {theirs:?}, this broker to {ours:?}")]
    OtherCluster { theirs: String, ours: String },
    #[error("{}", CommandError::OtherRecovery)]
    OtherRecovery,
    #[error("the image at index {index} is older than the current one")]
    OlderImage { index: u64 },
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

pub(super) async fn run(client: &ControllerClient) {
    reconnect_forever(async || {
        let updated = subscribe(client).await;
        client.inner.is_subscribed.store(false, Ordering::Relaxed);
        client.inner.stats.lock().metadata_errors += 1;
        updated
    })
    .await;
}

/// Runs one metadata stream until it ends. Returns whether it delivered any update.
async fn subscribe(client: &ControllerClient) -> bool {
    let controllers = &client.inner.controllers;
    let Some((id, address)) = controllers.target() else {
        return false;
    };
    let image = client.metadata().load_full();
    let formation = client.inner.registration.formation(&image);
    let from_index = image.index;
    let position = image.history.position(image.index);
    drop(image);
    let request = SubscribeRequest {
        cluster_id: controllers.cluster_id(),
        broker_id: client.inner.config.broker_id.get(),
        from_index,
        formation_id: formation.map(convert::uuid_bytes).unwrap_or_default(),
        activation: position
            .map(|at| convert::uuid_bytes(at.activation))
            .unwrap_or_default(),
        changed_index: position.map_or(0, |at| at.changed_index),
    };
    let opening = controllers.open(&address, OPEN_TIMEOUT, |mut client| async move {
        client.subscribe(request).await
    });
    let mut updates = match opening.await {
        Ok(updates) => updates,
        Err(CallError::Status(status)) => {
            if status.code() == Code::DataLoss {
                let reason = status.message().to_owned();
                client.inner.rejection.send_replace(Some(reason));
            }
            return false;
        }
        Err(CallError::Superseded(_)) => return false,
        Err(CallError::Connect(_) | CallError::TimedOut(_)) => {
            controllers.disconnect(&address);
            return false;
        }
    };
    let mut active = controllers.active();
    let mut updated = false;
    loop {
        let update = tokio::select! {
            update = updates.message() => update,
            Ok(()) = active.changed() => {
                if active.borrow_and_update().as_ref().is_some_and(|(_, new)| *new != address) {
                    return updated;
                }
                continue;
            }
        };
        let Ok(Some(update)) = update else {
            debug!(%address, error = ?update.err(), "metadata stream ended");
            controllers.rotate(&address);
            return updated;
        };
        if let Err(reason) = apply_without_blocking(client, update).await {
            warn!(%address, %reason, "metadata update rejected");
            return updated;
        }
        controllers.set_active(id, &address);
        client.inner.is_subscribed.store(true, Ordering::Relaxed);
        updated = true;
    }
}

/// Applies an update on a blocking thread, so that it cannot delay the heartbeats. Even a small
/// update takes time in proportion to the image, and a tenant can cause many in a row (guarantee
/// `majority-stays-writable`).
async fn apply_without_blocking(
    client: &ControllerClient,
    update: MetadataUpdate,
) -> Result<(), UpdateError> {
    let client = client.clone();
    let applying = tokio::task::spawn_blocking(move || apply(&client, &update));
    applying.await?
}

/// Decodes and checks one metadata update, and applies it to the image.
fn apply(client: &ControllerClient, update: &MetadataUpdate) -> Result<(), UpdateError> {
    let records: Vec<Record> = match &update.records[..] {
        [] => Vec::new(),
        bytes => Record::decode_all(bytes).map_err(UpdateError::Records)?,
    };
    for record in &records {
        if let Record::Cluster { cluster_id, .. } = record {
            check_cluster_id(client, cluster_id)?;
        }
    }
    if let Some(bytes) = &update.image {
        let image = Image::decode_from_controller(bytes).map_err(UpdateError::Image)?;
        if let Some(cluster_id) = &image.cluster_id {
            check_cluster_id(client, cluster_id)?;
        }
        let seen = &client.metadata().load().quorum.recoveries;
        if !image.quorum.recoveries.starts_with(seen) {
            return Err(UpdateError::OtherRecovery);
        }
        let index = image.index;
        let topics = image.topics.len();
        if !client.replace_image(image) {
            return Err(UpdateError::OlderImage { index });
        }
        info!(index, topics, "metadata image");
    }
    let before = client.metadata().load_full();
    if update.index > before.index {
        client.note_silent_leaders(&before, &records, &update.fence_causes);
    }
    client.apply_records(update.index, &records);
    if update.index > before.index && !records.is_empty() {
        client.inner.config.events.record_update(&Update {
            before: &before,
            index: update.index,
            records: &records,
            controller: BrokerId(update.active_controller_id),
            fence_cause: &|id| {
                let mut causes = update.fence_causes.iter();
                Some(
                    causes
                        .find(|cause| cause.broker_id == id.get())?
                        .cause
                        .clone(),
                )
            },
        });
    }
    client
        .inner
        .applied_index
        .store(update.applied_index, Ordering::Relaxed);
    Ok(())
}

fn check_cluster_id(client: &ControllerClient, theirs: &str) -> Result<(), UpdateError> {
    match &client.inner.config.cluster_id {
        Some(ours) if ours != theirs => {
            let error = UpdateError::OtherCluster {
                theirs: theirs.to_owned(),
                ours: ours.clone(),
            };
            client.inner.rejection.send_replace(Some(error.to_string()));
            Err(error)
        }
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::future::BoxFuture;
    use parking_lot::Mutex;

    use ottla_metadata::Changed;
    use ottla_replication::{IsrProposal, IsrResponse};
    use ottla_types::{BrokerEpoch, PartitionId};

    use super::*;
    use crate::{ControllerClientConfig, Host, registration::tests::registration};

    /// The index and `changed.all` flag of every image that the controller client delivered.
    type Delivered = Arc<Mutex<Vec<(u64, bool)>>>;

    impl Host for Delivered {
        fn on_image(&self, image: Arc<Image>, changed: Changed) {
            self.lock().push((image.index, changed.all));
        }

        fn on_isr_result(&self, _: PartitionId, _: IsrProposal, _: IsrResponse) {}

        fn clocks(&self) -> (ottla_types::MonotonicMs, ottla_types::WallClockMs) {
            Default::default()
        }

        fn probes(&self) -> ottla_metadata::detector::Probes {
            Default::default()
        }

        fn persist_epoch(
            &self,
            _: BrokerEpoch,
        ) -> BoxFuture<'_, Option<Result<(), crate::api::EpochNotRecorded>>> {
            Box::pin(async { None })
        }
    }

    /// Returns a controller client that is registered with broker epoch 5.
    fn client(cluster_id: Option<&str>) -> (ControllerClient, Delivered) {
        let config = ControllerClientConfig {
            broker_id: BrokerId(1),
            cluster_id: cluster_id.map(str::to_owned),
            controllers: Vec::new(),
            heartbeat_interval_ms: 500,
            session_timeout_ms: 2_000,
            connectors: Default::default(),
            events: Default::default(),
        };
        let delivered = Delivered::default();
        let client = ControllerClient::new(config, delivered.clone());
        client.register(registration(1, false));
        client.on_registered(uuid::Uuid::from_u128(1), BrokerEpoch::saturating(5), Ok(()));
        (client, delivered)
    }

    fn image(index: u64, cluster: &str) -> Image {
        Image {
            index,
            cluster_id: Some(cluster.to_owned()),
            ..Image::default()
        }
    }

    fn snapshot(index: u64) -> MetadataUpdate {
        MetadataUpdate {
            index,
            image: Some(image(index, "sent").encode().into()),
            ..MetadataUpdate::default()
        }
    }

    fn records(index: u64) -> MetadataUpdate {
        let record = Record::Cluster {
            cluster_id: "renamed".to_owned(),
            formation_id: uuid::Uuid::nil(),
        };
        MetadataUpdate {
            index,
            records: Record::encode_all(&[record]).into(),
            ..MetadataUpdate::default()
        }
    }

    #[test]
    fn metadata_never_goes_back_whichever_controller_it_comes_from() {
        let (client, delivered) = client(None);
        client.open_feed();
        apply(&client, &snapshot(7)).unwrap();
        assert!(apply(&client, &snapshot(6)).is_err());
        apply(&client, &snapshot(8)).unwrap();
        apply(&client, &records(6)).unwrap();
        assert_eq!(**client.metadata().load(), image(8, "sent"));
        apply(&client, &records(9)).unwrap();
        assert_eq!(**client.metadata().load(), image(9, "renamed"));
        assert_eq!(*delivered.lock(), [(7, true), (8, true), (9, false)]);
    }

    #[test]
    fn images_are_withheld_until_recovery_and_registration() {
        for recovered_at in [4, 6] {
            let (client, delivered) = client(None);
            client.apply_records(recovered_at, &[]);
            assert!(delivered.lock().is_empty() && !client.is_fed());
            client.open_feed();
            client.apply_records(6, &[]);
            assert_eq!(*delivered.lock(), [(6, true)]);
            assert!(client.is_fed());
        }
    }

    #[test]
    fn metadata_from_a_different_quorum_recovery_is_rejected() {
        let recovered = |index| {
            let mut image = image(index, "sent");
            let id = uuid::Uuid::from_u128(index.into());
            let recovery = ottla_metadata::Recovery { id, index };
            image.quorum.recoveries.push(recovery);
            MetadataUpdate {
                image: Some(image.encode().into()),
                ..snapshot(index)
            }
        };
        let (client, _) = client(None);
        apply(&client, &recovered(7)).unwrap();
        assert!(apply(&client, &recovered(8)).is_err() && apply(&client, &snapshot(9)).is_err());
    }

    #[test]
    fn metadata_of_another_cluster_is_rejected() {
        for update in [snapshot(7), records(7)] {
            let (client, _) = client(Some("ours"));
            assert!(apply(&client, &update).is_err());
            assert_eq!(client.metadata().load().index, 0);
            assert!(client.rejection().borrow().is_some());
        }
    }
}

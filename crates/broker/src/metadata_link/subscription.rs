//! The stream of metadata: an image first if need be, then records, folded as they come (C-1).

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tracing::{debug, info, warn};

use ottla_metadata::{Image, Record, decode};
use ottla_rpc::{
    controller::{MetadataUpdate, SubscribeRequest},
    convert,
};

use crate::mailbox::Changed;

use super::Inner;

const BACK_OFF_MIN: Duration = Duration::from_millis(10);
const BACK_OFF_MAX: Duration = Duration::from_millis(50);
const OPEN_TIMEOUT: Duration = Duration::from_millis(2_000);

/// The task's life.
pub(super) async fn run(inner: &Arc<Inner>) {
    let mut back_off = BACK_OFF_MIN;
    loop {
        let updated = subscribe(inner).await;
        inner.metrics.metadata_errors.one();
        back_off = if updated {
            BACK_OFF_MIN
        } else {
            (back_off * 2).min(BACK_OFF_MAX)
        };
        tokio::time::sleep(back_off).await;
    }
}

/// True if the stream brought anything.
async fn subscribe(inner: &Arc<Inner>) -> bool {
    let Some((id, address)) = inner.controller() else {
        return false;
    };
    let formation = inner.registration.formation(&inner.image.load());
    let request = SubscribeRequest {
        cluster_id: inner.cluster_id(),
        broker_id: inner.config.broker_id.get(),
        from_index: inner.image.load().index,
        formation_id: formation.map(convert::uuid_bytes).unwrap_or_default(),
    };
    let opening = async {
        let mut client = inner
            .client(&address)
            .await
            .map_err(|error| error.to_string())?;
        let updates = client.subscribe(request).await;
        // Only a starting broker gives up: one outdated controller must not stop running ones.
        if matches!(&updates, Err(status) if status.code() == tonic::Code::Unimplemented)
            && inner.image.load().index == 0
        {
            let reason = ottla_rpc::version_mismatch(&format!("the controller at {address}"));
            inner.refused.send_replace(Some(reason));
        }
        updates
            .map(tonic::Response::into_inner)
            .map_err(|status| status.to_string())
    };
    let mut updates = match tokio::time::timeout(OPEN_TIMEOUT, opening).await {
        Ok(Ok(updates)) => updates,
        Ok(Err(reason)) => {
            debug!(%address, %reason, "metadata stream not opened");
            inner.rotate(&address);
            return false;
        }
        Err(_) => {
            inner.forget(&address);
            inner.rotate(&address);
            return false;
        }
    };
    let mut active = inner.active.subscribe();
    let mut updated = false;
    loop {
        let update = tokio::select! {
            update = updates.message() => update,
            Ok(()) = active.changed() => {
                let elsewhere = active.borrow_and_update().as_ref().is_some_and(|(_, now)| *now != address);
                if elsewhere {
                    return updated;
                }
                continue;
            }
        };
        match update {
            Ok(Some(update)) => {
                if let Err(reason) = fold(inner, &update) {
                    warn!(%address, %reason, "metadata update refused");
                    return updated;
                }
                inner.found_active(id, &address);
                updated = true;
            }
            Ok(None) => {
                inner.rotate(&address);
                return updated;
            }
            Err(error) => {
                debug!(%address, %error, "metadata stream broke");
                inner.rotate(&address);
                return updated;
            }
        }
    }
}

/// Folds one update into the image and tells the shards what it touched.
fn fold(inner: &Inner, update: &MetadataUpdate) -> Result<(), String> {
    let Some((image, changed)) = folded(&inner.image.load_full(), update)? else {
        return Ok(());
    };
    let ours = inner.config.cluster_id.as_ref();
    if let (Some(ours), Some(theirs)) = (ours, &image.cluster_id)
        && ours != theirs
    {
        let reason = format!("the quorum is of cluster {theirs:?}, this broker of {ours:?}");
        inner.refused.send_replace(Some(reason.clone()));
        return Err(reason);
    }
    inner.metrics.metadata_updates.one();
    inner
        .applied_index
        .store(update.applied_index.max(image.index), Ordering::Relaxed);
    let image = Arc::new(image);
    inner.image.store(Arc::clone(&image));
    (inner.feed)(Arc::clone(&image), changed);
    inner.image_index.send_replace(image.index);
    Ok(())
}

/// The image after an update, and what that touched; `None` for one that says nothing new.
///
/// An image never goes back, whichever controller it came from: what a client was told on a
/// connection stays true on it (P-45).
fn folded(current: &Image, update: &MetadataUpdate) -> Result<Option<(Image, Changed)>, String> {
    let mut changed = Changed::default();
    let mut image = match &update.image {
        Some(bytes) => {
            let image: Image = decode(bytes).map_err(|error| format!("image: {error}"))?;
            if image.index < current.index {
                return Err(format!(
                    "image at {} is behind {}",
                    image.index, current.index
                ));
            }
            info!(
                index = image.index,
                topics = image.topics.len(),
                "metadata image"
            );
            changed.all = true;
            image
        }
        None if update.index < current.index => return Ok(None),
        None => Image::clone(current),
    };
    let records: Vec<Record> = if update.records.is_empty() {
        Vec::new()
    } else {
        decode(&update.records).map_err(|error| format!("records: {error}"))?
    };
    for record in &records {
        changed.note(record);
    }
    image.fold(update.index.max(image.index), &records);
    Ok(Some((image, changed)))
}

#[cfg(test)]
mod tests {
    use ottla_metadata::encode;

    use super::*;

    fn image(index: u64, cluster: &str) -> Image {
        Image {
            index,
            cluster_id: Some(cluster.to_owned()),
            ..Image::default()
        }
    }

    #[test]
    fn p45_metadata_never_goes_back_whichever_controller_it_comes_from() {
        let current = image(7, "now");
        let whole = |index| MetadataUpdate {
            index,
            image: Some(encode(&image(index, "sent")).into()),
            ..MetadataUpdate::default()
        };
        assert!(folded(&current, &whole(6)).is_err());
        let (later, changed) = folded(&current, &whole(8)).unwrap().unwrap();
        assert_eq!((later.index, changed.all), (8, true));

        let cluster_id = "renamed".to_owned();
        let records = |index| MetadataUpdate {
            index,
            records: encode(&vec![Record::Cluster {
                cluster_id: cluster_id.clone(),
                formation_id: uuid::Uuid::nil(),
            }])
            .into(),
            ..MetadataUpdate::default()
        };
        assert!(folded(&current, &records(6)).unwrap().is_none());
        let (later, _) = folded(&current, &records(8)).unwrap().unwrap();
        assert_eq!(later, image(8, "renamed"));
    }
}

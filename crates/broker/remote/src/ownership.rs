//! Makes this cluster the owner of the bucket, and notices when another cluster has taken it over.

mod heartbeats;

use std::time::Duration;

use tracing::{info, warn};

use ottla_bucket::{Owner, names};
use ottla_metadata::{Image, ObjectId, Position, RemoteCommand};
use ottla_types::Backoff;

use crate::context::{Context, RemoteError};
use heartbeats::{Heartbeats, Verdict};

const INTERVAL_MS: u64 = 10_000;
/// The delays between ownership checks until the first check succeeds.
const START_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(20), Duration::from_millis(1_280));
const TIMEOUT: Duration = Duration::from_secs(30);
const IS_COPY: &str = "another running cluster has the same ownership record for the bucket. If this one runs on \
    copies of its disks, make it a clone with `ottla clone`; otherwise stop the other, and restart this broker";

pub(crate) async fn run(cx: &Context) {
    cx.broker.wait_live().await;
    let mut is_probed = false;
    let mut backoff = START_BACKOFF;
    let mut heartbeats = Heartbeats::default();
    let mut is_starting = true;
    if cx.broker.image().only_reads_bucket() {
        warn!(
            "this cluster is a read-only restore or a clone, and makes no backup: to replace the original, restore on empty disks with ottla.restore.mode=takeover"
        );
    }
    while cx.config.is_writable && !cx.broker.image().only_reads_bucket() {
        let attempt = async {
            let probe = if is_probed {
                Ok(true)
            } else {
                cx.bucket.honors_conditions().await
            };
            is_probed = probe == Ok(true);
            if probe == Ok(false) {
                return Err(RemoteError::Refused(
                    "the store ignores conditional writes".to_owned(),
                ));
            }
            // Ignore a failed probe once the cluster owns the bucket: a full bucket fails the
            // probe, and its owner must still delete objects.
            if cx.broker.image().bucket.is_none() {
                probe?;
            }
            exchange_heartbeats(cx, check(cx).await?, &mut heartbeats).await
        };
        let result = cx
            .broker
            .clock()
            .timeout_at(cx.after(TIMEOUT), attempt)
            .await;
        let result = result.unwrap_or_else(|_| {
            Err(RemoteError::Refused(
                "the store does not respond".to_owned(),
            ))
        });
        cx.record_result("versions", cx.versions_retention_ms().map(drop));
        is_starting &= result.is_err();
        if result.is_ok() {
            backoff.reset();
        } else {
            backoff.grow();
        }
        // Do not report the first few failures at startup: another broker usually writes the
        // ownership record of a new bucket within a moment.
        if !is_starting || backoff.failures() > 5 {
            cx.record_result("ownership", result);
        }
        let interval_ms = cx
            .config
            .backup_interval_ms
            .unwrap_or(INTERVAL_MS)
            .clamp(1_000, INTERVAL_MS);
        let interval = Duration::from_millis(interval_ms);
        let pause = if is_starting {
            backoff.delay().min(interval)
        } else {
            interval
        };
        cx.broker.clock().sleep(pause).await;
    }
}

async fn exchange_heartbeats(
    cx: &Context,
    owner_epoch: u64,
    heartbeats: &mut Heartbeats,
) -> Result<(), RemoteError> {
    let listed = cx.bucket.heartbeats().await?;
    if cx.broker.staleness().is_some() {
        return Ok(());
    }
    let image = cx.broker.image();
    let newest = listed.last().map(|&(id, _)| id);
    let newest =
        newest.filter(|heartbeat| heartbeat.version > names::owner_epoch_start(owner_epoch));
    let is_own = |heartbeat: ObjectId| {
        image
            .live_brokers()
            .any(|broker| broker.incarnation == heartbeat.unique)
    };
    let verdict = heartbeats.observe(newest, newest.is_some_and(is_own));
    {
        let mut state = cx.state.lock();
        state.is_alone = verdict == Verdict::Alone;
        state.is_copy |= verdict == Verdict::IsCopy;
        if state.is_copy {
            return Err(RemoteError::Refused(IS_COPY.to_owned()));
        }
    }
    let own = image.broker(cx.broker.broker_id());
    let own = own.zip(image.history.position(image.index));
    let Some((own, position)) = own.filter(|_| cx.is_in_charge(&image)) else {
        return Ok(());
    };
    let last = newest.map_or(0, |heartbeat| heartbeat.version);
    let id = ObjectId {
        version: names::next_number(last, owner_epoch, cx.broker.time().timestamp),
        unique: own.incarnation,
    };
    let (foreign, old): (Vec<_>, Vec<_>) = listed
        .into_iter()
        .partition(|heartbeat| is_foreign(&image, owner_epoch, heartbeat));
    cx.bucket.replace_heartbeats(&old, id, position).await?;
    check_history(cx, owner_epoch, &foreign).await
}

/// Returns whether a heartbeat comes from metadata that `image` does not descend from.
fn is_foreign(image: &Image, owner_epoch: u64, (id, position): &(ObjectId, Position)) -> bool {
    id.version > names::owner_epoch_start(owner_epoch)
        && !image.history.contains(*position, image.index)
}

/// Fails if the bucket has a heartbeat from a diverged history of the metadata, because the
/// controllers were switched to or from an older copy of their disks (guarantee
/// `consistent-restore`). The other history may need objects that this history does not know, so
/// its heartbeat stays until an operator removes it.
pub(crate) async fn check_history(
    cx: &Context,
    owner_epoch: u64,
    heartbeats: &[(ObjectId, Position)],
) -> Result<(), RemoteError> {
    let find = || {
        heartbeats
            .iter()
            .find(|heartbeat| is_foreign(&cx.broker.image(), owner_epoch, heartbeat))
    };
    if find().is_some() {
        // Catch up with the controller before failing: the heartbeat may only come from a broker
        // with newer metadata.
        cx.broker.barrier(cx.after(TIMEOUT / 3)).await?;
    }
    find().map_or(Ok(()), |&(id, position)| {
        Err(RemoteError::Refused(format!(
            "the bucket was also used with another copy of the controllers' disks, so nothing in it is \
             deleted. If the present disks are the right ones, delete the object {}",
            names::heartbeat(id, position)
        )))
    })
}

/// Reads the bucket's ownership record, and returns the owner epoch in which this cluster owns the
/// bucket. Writes the record first if this cluster may become the owner.
///
/// # Errors
/// Fails if the bucket belongs to another cluster. Also fails if the bucket does not respond, which
/// leaves the known ownership unchanged.
pub(crate) async fn check(cx: &Context) -> Result<u64, RemoteError> {
    if cx.state.lock().is_copy {
        return Err(RemoteError::Refused(IS_COPY.to_owned()));
    }
    let image = cx.broker.image();
    if image.cluster_id.is_none() {
        let reason = "the broker has no metadata yet";
        return Err(RemoteError::Refused(reason.to_owned()));
    }
    let mut owner = cx.bucket.owner().await?;
    let is_first = cx.broker.runs_cluster_jobs(&image);
    if is_first && let Some(owner_epoch) = available_owner_epoch(cx, &image, owner.as_ref()) {
        info!(owner_epoch, "taking ownership of the bucket");
        let claim = Owner {
            owner_epoch,
            cluster_id: image.cluster_id.clone().unwrap_or_default(),
            formation_id: image.formation_id,
            claim_id: cx.bucket.new_object(0).unique,
        };
        owner = cx.bucket.claim(&claim).await?;
    }
    // A clone has its original's formation id, and a takeover its original's cluster id.
    let is_own = |owner: &&Owner| {
        owner.formation_id == image.formation_id
            && Some(&owner.cluster_id) == image.cluster_id.as_ref()
    };
    let own = owner.as_ref().filter(is_own);
    {
        let mut state = cx.state.lock();
        state.owner = own.cloned();
        state.has_owned |= own.is_some();
    }
    if let Some(own) = own.filter(|own| is_first && image.bucket != Some(own.claim_id)) {
        cx.change(RemoteCommand::UseBucket(own.claim_id)).await?;
    }
    if own.is_some() && cx.broker.image().bucket.is_none() {
        return Err(RemoteError::Interrupted(
            "the ownership of the bucket is not in the metadata yet".to_owned(),
        ));
    }
    cx.owner_epoch().ok_or_else(|| {
        RemoteError::Refused(match owner.filter(|owner| !is_own(&owner)) {
            Some(owner) if Some(&owner.cluster_id) == image.cluster_id.as_ref() => {
                "the bucket belongs to another cluster with this id, after a takeover".to_owned()
            }
            Some(owner) => format!(
                "the bucket belongs to another cluster, {}",
                owner.cluster_id
            ),
            None => {
                "the bucket lacks this cluster's objects: do all nodes see the same one?".to_owned()
            }
        })
    })
}

/// Returns the owner epoch for which this cluster may write an ownership record, if any.
fn available_owner_epoch(cx: &Context, image: &Image, owner: Option<&Owner>) -> Option<u64> {
    match owner {
        // Take a bucket without an owner only if this cluster has never used a bucket. Otherwise
        // the URL is probably wrong, or the directory is not mounted.
        None => (!image.has_uploads() && !cx.state.lock().has_owned).then_some(0),
        Some(owner) => {
            let is_original = Some(&owner.cluster_id) == image.cluster_id.as_ref();
            image
                .restored?
                .owner_epoch
                .filter(|owner_epoch| is_original && *owner_epoch == owner.owner_epoch + 1)
        }
    }
}

//! Claims the bucket, and notices when another cluster has taken it over.

use tracing::info;

use ottla_bucket::Owner;
use ottla_metadata::{Image, RemoteCommand};
use ottla_types::Level;

use crate::context::{Context, RemoteError, is_drill};

const INTERVAL_MS: u64 = 10_000;

pub(crate) async fn run(cx: &Context) {
    cx.broker.wait_live().await;
    let (mut is_probed, mut failures) = (false, 0_u32);
    while cx.config.is_writable && !is_drill(&cx.broker.image()) {
        let attempt = async {
            is_probed = is_probed || cx.bucket.honors_conditions().await?;
            if !is_probed {
                return Err(RemoteError::Refused(
                    "the store ignores conditional writes".to_owned(),
                ));
            }
            check(cx).await.map(drop)
        };
        let result = attempt.await;
        failures = if result.is_ok() { 0 } else { failures + 1 };
        // The first broker usually claims a new bucket within a moment.
        if failures == 0 || failures > 5 {
            cx.conclude("ownership", result);
        }
        let interval_ms = cx
            .config
            .backup_interval_ms
            .unwrap_or(INTERVAL_MS)
            .clamp(1_000, INTERVAL_MS);
        cx.sleep_ms(match failures {
            0 => interval_ms,
            _ => (20 << failures.min(6)).min(interval_ms),
        })
        .await;
    }
}

/// Returns the era in which this cluster owns the bucket now.
///
/// # Errors
/// The bucket does not respond, which changes nothing, or it is not this cluster's.
pub(crate) async fn check(cx: &Context) -> Result<u64, RemoteError> {
    let image = cx.broker.image();
    image
        .require_level(Level::V2)
        .map_err(|error| RemoteError::Refused(error.to_string()))?;
    let (mut owner, is_first) = (cx.bucket.owner().await?, cx.is_first_broker(&image));
    if is_first && let Some(era) = claimable(cx, &image, owner.as_ref()) {
        info!(era, "claiming the bucket");
        let claim = Owner {
            era,
            cluster_id: image.cluster_id.clone().unwrap_or_default(),
            formation_id: image.formation_id,
            claim_id: cx.bucket.new_object(0).unique,
        };
        owner = cx.bucket.claim(&claim).await?;
    }
    let is_own = |it: &&Owner| it.formation_id == image.formation_id;
    let own = owner.as_ref().filter(is_own);
    {
        let mut state = cx.state.lock();
        state.owner = own.cloned();
        state.has_owned |= own.is_some();
    }
    if let Some(own) = own.filter(|it| is_first && image.bucket != Some(it.claim_id)) {
        cx.change(RemoteCommand::UseBucket(own.claim_id)).await?;
    }
    cx.era().ok_or_else(|| {
        RemoteError::Refused(match owner.filter(|it| !is_own(&it)) {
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

fn claimable(cx: &Context, image: &Image, owner: Option<&Owner>) -> Option<u64> {
    match owner {
        // Otherwise the URL is wrong, or the directory is not mounted.
        None => (!image.has_uploads() && !cx.state.lock().has_owned).then_some(0),
        Some(owner) => {
            let is_original = Some(&owner.cluster_id) == image.cluster_id.as_ref();
            image
                .restored?
                .era
                .filter(|era| is_original && *era == owner.era + 1)
        }
    }
}

//! AlterMirror and DescribeMirrors (docs/internals/copies.md#mirrors).

use uuid::Uuid;

use ottla_access::Resource;
use ottla_config::RequestedUse;
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, reject},
};
use ottla_metadata::{Command, Mirror, MirrorChange, MirrorCommand, MirrorOptions, MirrorState};
use ottla_mirror::{MirrorStatus, Mirrors, gap_problems};
use ottla_types::{Level, MirrorAction, SecretBytes, WallClockMs};
use ottla_wire::{
    ErrorCode, StrBytes,
    messages::{
        AlterMirrorRequest, AlterMirrorResponse, DescribeMirrorsRequest, DescribeMirrorsResponse,
        describe_mirrors_response::{DescribedMirror, MirroredTopic},
    },
};

use crate::{
    Admin,
    controller_call::{done, execute_one},
    outbound,
    topics::delete_topics::delete_delay,
};

const OPTIONS_BYTES_MAX: usize = 256 << 10;
/// The problem that is reported for a mirror without a status yet. That is the case after its state
/// has changed or another broker has taken it over, until its next round of checks.
const NOT_CHECKED: &str = "not checked yet";
const UNCHECKED_GAPS_MAX: usize = 100;

pub(crate) async fn alter(
    cx: &RequestContext,
    request: AlterMirrorRequest,
) -> Result<AlterMirrorResponse, Rejection> {
    let properties = request.properties.iter().flatten();
    let settings =
        properties.map(|property| (property.name.to_string(), property.value.to_string()));
    outbound::authorize(cx, &settings.collect(), RequestedUse::Client)?;
    let image = cx.image();
    let name = request.name.to_string();
    let known = image.mirrors.get(&name).map(AsRef::as_ref);
    let Ok(action) = request.action.parse() else {
        return reject(ErrorCode::InvalidRequest, "unknown action");
    };
    let change = match (action, known) {
        (MirrorAction::Create, None) => {
            let options = MirrorOptions {
                skips_access: request.skip_access,
                limits_access: !request.skip_access && !request.all_access,
                ..MirrorOptions::default()
            };
            MirrorChange::Create(changed_options(cx, &request, options).await?)
        }
        (MirrorAction::Create, Some(_)) => {
            return reject(ErrorCode::InvalidRequest, format!("mirror {name} exists"));
        }
        (_, None) => return reject(ErrorCode::ResourceNotFound, "there is no such mirror"),
        (MirrorAction::Alter, Some(mirror)) => {
            MirrorChange::SetOptions(changed_options(cx, &request, mirror.options.clone()).await?)
        }
        (MirrorAction::Pause, _) => MirrorChange::SetState(MirrorState::Paused),
        (MirrorAction::Resume, _) => MirrorChange::SetState(MirrorState::Copying),
        (MirrorAction::AcceptGaps, _) => MirrorChange::AcceptGaps,
        (MirrorAction::Promote, _) => match request.mode.parse() {
            Ok(mode) => MirrorChange::SetState(MirrorState::Promoting(mode)),
            Err(_) => return reject(ErrorCode::InvalidRequest, "unknown mode"),
        },
        (MirrorAction::Delete, _) => MirrorChange::Delete(delete_delay(cx, "")),
    };
    let id = known.map_or_else(Uuid::new_v4, |mirror| mirror.id);
    let command = Command::Mirror(MirrorCommand { name, id, change });
    execute_one(
        cx,
        command,
        cx.controller_deadline(request.timeout_ms),
        done,
    )
    .await?;
    Ok(AlterMirrorResponse::default())
}

/// Returns a mirror's options with the request's changes applied. Unless only the throttle has
/// changed, it first connects to the source cluster to check them.
async fn changed_options(
    cx: &RequestContext,
    request: &AlterMirrorRequest,
    before: MirrorOptions,
) -> Result<MirrorOptions, Rejection> {
    let mut options = before.clone();
    options.topics = request
        .topics
        .as_ref()
        .map(ToString::to_string)
        .or(options.topics);
    for (own, given) in [
        (&mut options.bootstrap, &request.source),
        (&mut options.controllers, &request.controllers),
    ] {
        if !given.is_empty() {
            *own = given.iter().map(ToString::to_string).collect();
        }
    }
    if request.all_access {
        options.skips_access = false;
        options.limits_access = false;
    }
    if request.skip_access && !request.all_access && !options.skips_access {
        // An older broker would remove the ACLs, quotas and users that the mirror has copied.
        if cx.image().level() < Level::V5 {
            let reason = "below level 5 of ottla.version, only a new mirror takes --skip-access";
            return reject(ErrorCode::InvalidRequest, reason);
        }
        options.skips_access = true;
        options.limits_access = false;
    }
    if options.limits_access && !options.controllers.is_empty() {
        let reason = "users can log in to the whole cluster: to copy them, add --all-access";
        return reject(ErrorCode::InvalidRequest, reason);
    }
    if let Some(properties) = &request.properties {
        let secret = |text: &StrBytes| SecretBytes(text.as_bytes().to_vec());
        options.properties = properties
            .iter()
            .map(|property| (property.name.to_string(), secret(&property.value)))
            .collect();
    } else if !options.properties.is_empty()
        && (&options.bootstrap, &options.controllers) != (&before.bootstrap, &before.controllers)
    {
        // Require the credentials again. Otherwise a caller could have the stored password sent to
        // an address of the caller's choice.
        return reject(
            ErrorCode::InvalidRequest,
            "another address needs the source config again",
        );
    }
    if ottla_metadata::codec::encode(&options).len() > OPTIONS_BYTES_MAX {
        return reject(ErrorCode::InvalidRequest, "the source config is too large");
    }
    if options != before || options.bootstrap.is_empty() {
        let mirrors = mirrors(cx)?;
        let name = request.name.to_string();
        let tried = options.clone();
        // Check on another runtime: reading key stores and the source's metadata takes too long for
        // a network thread.
        let checking =
            ottla_bucket::runtime().spawn(async move { mirrors.check(&name, &tried).await });
        match checking.await {
            Ok(Ok(cluster_id)) => options.cluster_id = cluster_id,
            Ok(Err(error)) => return reject(ErrorCode::InvalidRequest, error.to_string()),
            Err(_) => return reject(ErrorCode::UnknownServerError, "the check was interrupted"),
        }
    }
    if let Ok(bytes) = u64::try_from(request.throttle_bytes) {
        options.throttle = (bytes > 0).then_some(bytes);
    }
    Ok(options)
}

fn mirrors(cx: &RequestContext) -> Result<Mirrors, Rejection> {
    let mirrors = Admin::of(cx).mirrors.clone();
    mirrors.map_or_else(
        || reject(ErrorCode::InvalidRequest, "this broker runs no mirrors"),
        Ok,
    )
}

pub(crate) async fn describe(
    cx: &RequestContext,
    _: DescribeMirrorsRequest,
) -> Result<DescribeMirrorsResponse, Rejection> {
    let mut statuses = mirrors(cx)?.statuses().await;
    let image = cx.image();
    let now = cx.broker().time().timestamp;
    let rows = image.mirrors.iter().map(|(name, mirror)| {
        let unknown = || MirrorStatus {
            problems: vec![NOT_CHECKED.to_owned()],
            cut_time: image.mirror_cut(name).time,
            ..MirrorStatus::default()
        };
        let status = statuses.remove(name);
        let is_unchecked = status.is_none();
        let mut status = status.unwrap_or_else(unknown);
        // Also list the gaps found since the mirror's last check, because `accept-gaps` accepts
        // those gaps too.
        let mut gaps = gap_problems(&image, name);
        gaps.retain(|gap| !status.problems.contains(gap));
        status
            .problems
            .extend(gaps.into_iter().take(UNCHECKED_GAPS_MAX));
        let mut row = row(name, mirror, status, now).with_unchecked(is_unchecked);
        row.topics
            .retain(|topic| cx.allows_item(Resource::topic(&topic.name)));
        row
    });
    Ok(DescribeMirrorsResponse::default().with_mirrors(rows.collect()))
}

fn row(name: &str, mirror: &Mirror, status: MirrorStatus, now: WallClockMs) -> DescribedMirror {
    let texts = |all: Vec<String>| Vec::from_iter(all.into_iter().map(Into::into));
    let number =
        |count: Option<u64>| count.map_or(-1, |count| count.try_into().unwrap_or(i64::MAX));
    let is_open = mirror.state != MirrorState::Promoted;
    let topics = status.topics.iter().map(|topic| {
        MirroredTopic::default()
            .with_name(topic.name.clone().into())
            .with_partitions(topic.partitions.try_into().unwrap_or(i32::MAX))
            .with_lag_records(number(topic.records))
    });
    DescribedMirror::default()
        .with_name(name.to_owned().into())
        .with_source(texts(mirror.options.bootstrap.clone()))
        .with_pattern(mirror.options.topics.clone().map(Into::into))
        .with_state(mirror.state.stage().name().into())
        .with_throttle_bytes(number(mirror.options.throttle).max(0))
        .with_lag_records(number(status.lag_records().filter(|_| is_open)))
        .with_lag_ms(number(status.lag_ms(now).filter(|_| is_open)))
        .with_topics(topics.collect())
        .with_waiting_for(status.waiting_for.map(Into::into))
        .with_problems(texts(status.problems))
        .with_notices(texts(status.notices))
}

/// Returns the first problem of each mirror. The list is empty unless this broker runs the mirrors.
pub(super) fn problems(cx: &RequestContext) -> Vec<StrBytes> {
    let mirrors = Admin::of(cx).mirrors.as_ref();
    let Some(statuses) = mirrors
        .filter(|mirrors| mirrors.runs_rounds())
        .map(Mirrors::own_statuses)
    else {
        return Vec::new();
    };
    let image = cx.image();
    let problems = image.mirrors.keys().filter_map(|name| {
        let first = statuses.get(name).map_or(Some(NOT_CHECKED), |status| {
            status.problems.first().map(String::as_str)
        });
        Some(format!("mirror {name}: {}", first?).into())
    });
    problems.collect()
}

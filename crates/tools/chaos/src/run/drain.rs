//! Waits until the application has recovered: its clients work, and its groups have caught up.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    fs,
    time::Duration,
};

use ottla_client::{Admin, Cause, GroupStatus, IsolationLevel, TopicPartition};
use ottla_records::batches;
use tokio::time::{Instant, sleep, timeout};

use super::{countdown::Countdown, engine::Engine};
use crate::{
    application::is_alive,
    audit::{self, Offsets},
    clock::RunMs,
    diagnosis::progress::{self, Groups, Lifetime},
    error::{Context, Result},
    fault::Round,
    finding::FindingKind,
    history::History,
    recording::{Backlog, IncidentKind, Injected, describe_backlogs},
};

const POLL: Duration = Duration::from_millis(250);
const SILENCE_LINE_INTERVAL: Duration = Duration::from_secs(10);
const LAG_INTERVAL: Duration = Duration::from_secs(1);
/// The groups must make no progress for at least this long before the run stops injecting faults.
const STANDSTILL_MIN: Duration = Duration::from_secs(15);
const FETCH_BYTES: i32 = 1 << 20;
/// The most groups whose lag the report shows, and the most clients that one finding names.
const SHOWN_MAX: usize = 6;

/// Waits until every client has worked since the last of `faults`, or has finished. If a client
/// does neither in time, records a `stuck` finding, and returns `false` unless the user allows that
/// finding.
pub(super) async fn wait_for_clients(engine: &Engine<'_>, faults: &[Injected]) -> bool {
    let Some(first) = faults.first() else {
        return true;
    };
    let during = first.start_ms..faults.iter().map(|fault| fault.end_ms).max().unwrap_or(0);
    let patience = engine.plan.checks.patience;
    let lifetime = if engine.plan.is_service() {
        Lifetime::UntilStopped
    } else {
        Lifetime::UntilDone
    };
    let process = |pid| engine.instances.process(pid);
    let began = Instant::now();
    let mut shown_at = began;
    while !engine.has_seen(IncidentKind::Silence) {
        // If the history is incomplete, a client that looks silent may in fact be working.
        let silent = engine.proxy.inspect(|history| {
            history
                .gaps
                .is_empty()
                .then(|| progress::silent_clients(history, &during, lifetime, &process))
        });
        let mut silent = silent.unwrap_or_default();
        if silent.is_empty() || !engine.sleep(POLL).await {
            return true;
        }
        if shown_at.elapsed() >= SILENCE_LINE_INTERVAL {
            shown_at = Instant::now();
            let left = patience.saturating_sub(began.elapsed()).as_secs();
            engine.progress(&format!("{}; waiting up to {left} s more", silent[0]));
        }
        if began.elapsed() >= patience {
            silent.truncate(SHOWN_MAX);
            engine.record(
                IncidentKind::Silence,
                format!(
                    "{} s after the cluster had recovered, {}.",
                    patience.as_secs(),
                    silent.join(", and ")
                ),
            );
        }
    }
    engine.plan.allows(FindingKind::Stuck)
}

/// Waits until the application exits by itself. Records a `stuck` finding if it stops writing and
/// reading records without exiting.
pub(super) async fn wait_for_exit(engine: &Engine<'_>) {
    let patience = engine.plan.checks.patience;
    let began_ms = engine.clock.now();
    while engine.sleep(POLL).await {
        let last_ms = engine
            .proxy
            .inspect(History::last_record_ms)
            .unwrap_or(0)
            .max(began_ms);
        if Duration::from_millis(engine.clock.now() - last_ms) >= patience {
            let description = format!(
                "The application neither exited nor wrote or read a record for {} s.",
                patience.as_secs()
            );
            return engine.record(IncidentKind::Silence, description);
        }
    }
}

pub(super) fn groups(engine: &Engine<'_>) -> Groups {
    engine
        .proxy
        .inspect(|history| progress::groups(history, &is_alive))
}

/// Returns the cluster's diagnosis of each of the application's groups that is stuck. If the run has
/// restarted the application itself, the causes that restarts produce are left out.
pub(super) async fn stuck_groups(engine: &Engine<'_>, rounds: &[Round]) -> Vec<String> {
    let mut ids = engine.proxy.inspect(share_groups);
    ids.extend(groups(engine).into_keys());
    let ids = Vec::from_iter(ids.iter().take(SHOWN_MAX).map(String::as_str));
    if ids.is_empty() {
        return Vec::new();
    }
    let has_restarts = rounds
        .iter()
        .any(|round| round.application_fault().is_some());
    let restart_causes = [Cause::CrashLoop, Cause::EndlessRebalances].map(Cause::name);
    let response = engine.admin.diagnose_groups(Some(&ids)).await;
    let diagnosed = response.map(|response| response.groups).unwrap_or_default();
    let stuck = diagnosed.into_iter().filter(|group| {
        let cause = group.cause.as_deref().unwrap_or_default();
        *group.status == *GroupStatus::Stuck.name()
            && !(has_restarts && restart_causes.contains(&cause))
    });
    let sentences = stuck.map(|group| {
        format!(
            "The group {} is stuck. {} {}",
            group.group_id, group.summary, group.advice
        )
    });
    sentences.collect()
}

fn share_groups(history: &History) -> BTreeSet<String> {
    let peers = history.clients.iter();
    peers.flat_map(|peer| peer.share_groups.clone()).collect()
}

/// Returns the groups that have never committed. Their progress is measured by the records that
/// were delivered to them.
pub(super) fn uncommitted_groups(engine: &Engine<'_>) -> Vec<String> {
    let mut groups = groups(engine);
    groups.retain(|_, partitions| {
        partitions
            .values()
            .all(|reading| reading.committed.is_none())
    });
    groups.into_keys().collect()
}

/// Returns whether some group has committed offsets or acknowledged records.
pub(super) fn has_commits(engine: &Engine<'_>) -> bool {
    groups(engine).len() > uncommitted_groups(engine).len()
        || engine.proxy.inspect(History::has_acknowledgements)
}

/// Returns the end offsets of the topics that the groups consume or that are an input of the run.
pub(super) async fn input_ends(engine: &Engine<'_>) -> Result<Offsets> {
    let groups = groups(engine);
    let shares = share_offsets(engine).await?;
    let consumed = groups
        .values()
        .flat_map(BTreeMap::keys)
        .chain(shares.iter().map(|share| &share.partition))
        .map(|partition| &*partition.topic);
    let topics = BTreeSet::from_iter(
        consumed
            .chain(engine.plan.feeds.iter().map(|feed| &*feed.topic))
            .chain(
                engine
                    .plan
                    .checks
                    .expectations
                    .iter()
                    .map(|rule| &*rule.input),
            ),
    );
    audit::ends(engine.admin, &Vec::from_iter(topics)).await
}

/// Call this after a fault of the application has waited in vain, for the time `waited`, for a
/// request to hit. If groups that used to commit often make no progress although they have input,
/// records a `stuck` finding and returns `true`.
pub(super) async fn has_stopped_committing(engine: &Engine<'_>, waited: Duration) -> Result<bool> {
    let plan = engine.plan;
    // Only endless input counts: with finite input, a group that commits every N records can
    // legitimately stop committing.
    let has_input = plan.feeds.iter().any(|feed| feed.lines.is_none()) && !plan.checks.has_baseline;
    let interval_ms = engine.proxy.inspect(progress::commit_interval_ms);
    let commits_often =
        interval_ms.is_some_and(|ms| Duration::from_millis(ms) * 2 < STANDSTILL_MIN);
    if !(plan.is_service() && has_input && commits_often) || plan.allows(FindingKind::Stuck) {
        return Ok(false);
    }
    let ends = input_ends(engine).await?;
    let patience = plan
        .checks
        .patience
        .saturating_sub(waited)
        .max(STANDSTILL_MIN);
    if wait_for_groups(engine, &ends, patience).await? || engine.stop.is_cancelled() {
        return Ok(false);
    }
    engine.record(
        IncidentKind::Silence,
        format!(
            "The committed offsets have stopped advancing on a healthy cluster: {}.",
            describe_backlogs(&backlogs(engine, &ends).await?)
        ),
    );
    Ok(true)
}

/// Waits until the groups have reached `ends`, or have made no progress for `patience`. Returns
/// whether they have reached `ends`.
pub(super) async fn wait_for_groups(
    engine: &Engine<'_>,
    ends: &Offsets,
    patience: Duration,
) -> Result<bool> {
    let mut countdown = Countdown::new(
        "lag in records",
        backlog(engine, ends).await?,
        patience,
        Instant::now(),
    );
    while countdown.is_running(Instant::now()) && engine.sleep(POLL).await {
        if let Some(line) = countdown.update(backlog(engine, ends).await?, Instant::now()) {
            engine.progress(&line);
        }
    }
    Ok(countdown.is_done())
}

/// Returns the number of offsets between the groups' positions and `ends`, without the groups that
/// a test has closed.
pub(super) async fn backlog(engine: &Engine<'_>, ends: &Offsets) -> Result<u64> {
    let backlogs = backlogs(engine, ends).await?;
    Ok(backlogs
        .iter()
        .filter(|backlog| !backlog.is_closed_by_test)
        .map(|backlog| backlog.end.abs_diff(backlog.position))
        .sum())
}

fn is_closed_by_test(engine: &Engine<'_>, group: &str) -> bool {
    let has_closed = |history: &History| progress::has_closed(history, group, &is_alive);
    engine.plan.lets_groups_close_early() && engine.proxy.inspect(has_closed)
}

/// Returns what the groups have left to consume below `ends`.
pub(super) async fn backlogs(engine: &Engine<'_>, ends: &Offsets) -> Result<Vec<Backlog>> {
    let mut all = Vec::new();
    let uncommitted = uncommitted_groups(engine);
    let backlog = |group: &str, partition, position| Backlog {
        group: group.to_owned(),
        position,
        end: ends.get(&partition).copied().unwrap_or(0),
        partition,
        is_closed_by_test: is_closed_by_test(engine, group),
    };
    for (group, partitions) in groups(engine) {
        let stored = stored_offsets(engine, &group).await?;
        for (partition, reading) in partitions {
            let delivered = reading.delivered.filter(|_| uncommitted.contains(&group));
            let position = delivered
                .or(stored.get(&partition).copied())
                .or(reading.start);
            all.push(backlog(&group, partition, position.unwrap_or(0)));
        }
    }
    for share in share_offsets(engine).await? {
        all.push(backlog(&share.group, share.partition, share.position));
    }
    // Every partition of a `--feed` topic must be read. If no group consumes it, measure its
    // backlog by the deliveries to any client.
    for partition in ends.keys() {
        if engine
            .plan
            .feeds
            .iter()
            .any(|feed| *partition.topic == feed.topic)
            && all.iter().all(|known| known.partition != *partition)
        {
            let delivered = engine.proxy.inspect(|history| {
                history
                    .partitions
                    .get(partition)?
                    .deliveries
                    .iter()
                    .map(|delivery| delivery.offsets.end)
                    .max()
            });
            all.push(backlog(
                "the application",
                partition.clone(),
                delivered.unwrap_or(0),
            ));
        }
    }
    let mut backlogs = Vec::new();
    for backlog in all {
        if has_records(engine.admin, &backlog).await? {
            backlogs.push(backlog);
        }
    }
    Ok(backlogs)
}

/// Returns, for each consumed partition, the offset that all of its groups have committed.
pub(super) async fn committed_by_all(engine: &Engine<'_>) -> Result<Offsets> {
    let mut lowest = Offsets::new();
    let mut lower = |partition, offset: i64| {
        let known = lowest.entry(partition).or_insert(offset);
        *known = offset.min(*known);
    };
    for (group, partitions) in groups(engine) {
        let stored = stored_offsets(engine, &group).await?;
        for partition in partitions.into_keys() {
            let offset = stored.get(&partition).copied().unwrap_or(0);
            lower(partition, offset);
        }
    }
    for share in share_offsets(engine).await? {
        lower(share.partition, share.position);
    }
    Ok(lowest)
}

async fn stored_offsets(engine: &Engine<'_>, group: &str) -> Result<Offsets> {
    let stored = engine
        .admin
        .group_offsets(group, None)
        .await
        .context(format_args!("read the offsets of {group}"))?;
    Ok(stored
        .into_iter()
        .map(|(partition, stored)| (partition, stored.offset))
        .collect())
}

/// Returns whether the application may keep records for later: in a state file, or in a topic
/// that it writes and that is not among `known_topics`.
pub(super) fn may_queue_records(engine: &Engine<'_>, known_topics: &[String]) -> bool {
    let files = fs::read_dir(engine.instances.state).map_or(0, Iterator::count);
    let written = engine.proxy.inspect(History::written_topics);
    files > engine.plan.feeds.len() || written.iter().any(|topic| !known_topics.contains(topic))
}

/// Returns the start offsets of the share groups, as empty backlogs.
async fn share_offsets(engine: &Engine<'_>) -> Result<Vec<Backlog>> {
    let mut found = Vec::new();
    for group in engine.proxy.inspect(share_groups) {
        for offset in engine
            .admin
            .share_group_offsets(&group)
            .await
            .context(format_args!("read the offsets of {group}"))?
        {
            let position = offset.start_offset.max(0);
            found.push(Backlog {
                group: group.clone(),
                partition: TopicPartition::new(offset.topic, offset.partition),
                position,
                end: position,
                is_closed_by_test: false,
            });
        }
    }
    Ok(found)
}

/// Returns whether the backlog has a committed data record. A group need not commit past
/// transaction markers and aborted records.
async fn has_records(admin: &Admin, backlog: &Backlog) -> Result<bool> {
    let mut next = backlog.position;
    while next < backlog.end {
        let fetched = admin
            .fetch_batches(
                &backlog.partition,
                next,
                FETCH_BYTES,
                IsolationLevel::ReadCommitted,
            )
            .await;
        let mut fetched = fetched.context(format_args!("read {}", backlog.partition))?;
        let from = next;
        for (header, _) in batches(&fetched.bytes).map_while(|batch| batch.ok()) {
            let covers = |(producer_id, first): &(i64, i64)| {
                *producer_id == header.producer_id && *first <= header.base_offset
            };
            if header.attributes.is_control() {
                fetched.aborted.retain(|transaction| !covers(transaction));
            } else if header.record_count > 0 && !fetched.aborted.iter().any(covers) {
                return Ok(header.base_offset < backlog.end);
            }
            next = header.next_offset().get();
        }
        if next <= from {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Adds each group's lag to `samples` about once a second. Skips a sample if the leaders do not
/// respond in time.
pub(super) async fn track_lag(
    engine: &Engine<'_>,
    samples: &mut BTreeMap<String, Vec<(RunMs, u64)>>,
) -> Infallible {
    loop {
        sleep(LAG_INTERVAL).await;
        let Ok(Ok(ends)) = timeout(LAG_INTERVAL, input_ends(engine)).await else {
            continue;
        };
        for (group, partitions) in groups(engine).into_iter().take(SHOWN_MAX) {
            let lags = partitions.iter().filter_map(|(partition, reading)| {
                u64::try_from(
                    ends.get(partition)?
                        .saturating_sub(reading.committed.or(reading.start)?),
                )
                .ok()
            });
            samples
                .entry(group)
                .or_default()
                .push((engine.clock.now(), lags.fold(0, u64::saturating_add)));
        }
    }
}

//! The control loop of one mirror, which a single broker runs. Each round follows the source's
//! topics and settings, advances the consistent cut, imports group offsets, and promotes the mirror
//! if that was requested.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;
use tracing::{info, warn};

use ottla_metadata::{Image, Mirror, MirrorState, PromotionMode};
use ottla_types::{Offset, PartitionId, WallClockMs};

use crate::{
    comparison::Comparisons,
    context::{Context, MirrorError, PROBLEM_DELAY},
    cut::{Limit, Readings, Round},
    gaps::gap_problems,
    groups::Groups,
    member,
    partial_cut::PartialCuts,
    promotion,
    protocol::{MirrorStatus, Snapshot, TopicLag},
    reading::Reading,
    source::{Listing, OffsetKind, Offsets, Partitions, Source, is_data, partitions},
    source_activity::SourceActivity,
    sync::Synced,
    topics,
};

const INTERVAL: Duration = Duration::from_secs(1);
const PROMOTING_INTERVAL: Duration = Duration::from_millis(400);
/// How long nothing must have changed on the source before a planned promotion.
const IDLE_TIME: Duration = Duration::from_secs(5);
/// A consistent cut older than this is reported as a problem.
const STALE_MS: i64 = 60_000;
/// The maximum number of problems, and of notices, in a mirror's status.
const LINES_MAX: usize = 100;
/// Status lines are truncated to this many characters, because they may quote long names from the
/// source.
const LINE_CHARS_MAX: usize = 1 << 10;

/// The state of a mirror's control loop that survives a change of the mirror's state or options.
#[derive(Default)]
pub(crate) struct LoopState {
    groups: Groups,
    comparisons: Arc<Comparisons>,
    /// The version of the last consistent cut, and the latest time at which the source's offsets
    /// still matched that cut.
    confirmed: Option<(u64, WallClockMs)>,
}

struct Runner<'a> {
    cx: &'a Context,
    name: &'a str,
    mirror: &'a Mirror,
    loop_state: &'a mut LoopState,
    readings: Readings,
    partial: Option<PartialCuts>,
    /// Since when each partition has lacked a leader, here or on the source.
    leaderless: BTreeMap<PartitionId, Instant>,
    /// When the source's offsets were read for the last consistent cut of the whole mirror.
    cut_at: Option<Instant>,
    /// The last time at which the source was seen to be in use, or the copy to be incomplete.
    moved_at: Instant,
    /// The last group that was seen to commit offsets on the source.
    last_group: Option<String>,
    failing_since: Option<Instant>,
    settings: Synced,
    source_activity: SourceActivity,
}

/// Runs the mirror's control loop until the future is dropped. The caller must drop it when
/// `mirror` changes its state or options.
pub(crate) async fn run(cx: &Context, name: &str, mirror: &Mirror, loop_state: &mut LoopState) {
    let comparisons = Arc::clone(&loop_state.comparisons);
    let runner = Runner {
        cx,
        name,
        mirror,
        loop_state,
        readings: Readings::default(),
        partial: None,
        leaderless: BTreeMap::new(),
        cut_at: None,
        moved_at: cx.now(),
        last_group: None,
        failing_since: None,
        settings: Synced::default(),
        source_activity: SourceActivity::default(),
    };
    let compare = async {
        if mirror.state.is_pulling() {
            comparisons.run(cx, &mirror.options).await;
        }
    };
    futures::join!(runner.run(), compare);
}

impl Runner<'_> {
    async fn run(mut self) {
        let cx = self.cx;
        let options = &self.mirror.options;
        let interval = match self.mirror.state {
            MirrorState::Promoting(_) => PROMOTING_INTERVAL,
            _ => INTERVAL,
        };
        let mut source = Source::open(cx, options);
        loop {
            let began = cx.now();
            let mut status = MirrorStatus::default();
            let result = self.round(source.as_ref(), &mut status).await;
            self.publish(status, result);
            source = source.or_else(|_| Source::open(cx, options));
            cx.sleep(interval.saturating_sub(cx.now() - began)).await;
        }
    }

    async fn round(
        &mut self,
        source: Result<&Source, &MirrorError>,
        status: &mut MirrorStatus,
    ) -> Result<(), MirrorError> {
        status
            .problems
            .extend(gap_problems(&self.cx.broker.image(), self.name));
        match (self.mirror.state, source) {
            (
                MirrorState::Promoting(mode @ (PromotionMode::Forced | PromotionMode::Incomplete)),
                _,
            ) => self.promote(mode).await,
            // After the promotion the source may have been shut down, so failing to connect is not
            // an error.
            (MirrorState::Promoted, Err(_)) => Ok(()),
            (MirrorState::Promoted, Ok(source)) => {
                let image = self.cx.broker.image();
                let problems = &mut status.problems;
                let reported = self
                    .source_activity
                    .report(source, &image, self.mirror, problems)
                    .await;
                if let Err(error) = reported {
                    status
                        .notices
                        .push(format!("stray writes are not detected: {error}"));
                }
                Ok(())
            }
            (_, source) => self.follow(source.map_err(Clone::clone)?, status).await,
        }
    }

    /// Measures the copy's lag and, unless the mirror is paused, follows the source's changes.
    /// Completes a planned promotion once nothing holds it up.
    async fn follow(
        &mut self,
        source: &Source,
        status: &mut MirrorStatus,
    ) -> Result<(), MirrorError> {
        let cx = self.cx;
        let name = self.name;
        let mirror = self.mirror;
        let before = cx.broker.image();
        let expected = before
            .topics_of_mirror(name)
            .map(|(_, topic)| topic.source_name.as_str());
        let listing = source.list(&Vec::from_iter(expected)).await?;
        let mut uncopied = topics::Uncopied::new();
        if mirror.state.is_pulling() {
            uncopied = topics::follow(cx, name, mirror, source, &listing, status).await?;
        }
        let image = cx.broker.image();
        self.check_unchanged(&before, &image)?;
        let all = present(&image, name, &listing);
        let ends = source.offsets(&listing.led(&all), OffsetKind::End).await?;
        let copy = Snapshot {
            asked_at: cx.now(),
            partitions: member::progress(cx, name).await,
        };
        status.topics = lags(&image, name, |id| {
            // A topic that the source has deleted has no end offset there, and counts as having no
            // lag.
            let end = ends
                .get(&id)
                .copied()
                .or((!all.contains_key(&id)).then_some(Offset::ZERO));
            Some(end?.since(copy.partitions.get(&id)?.high_watermark))
        });
        if !mirror.state.is_pulling() {
            return Ok(());
        }

        let view = topics::SourceView {
            source,
            listing: &listing,
            partitions: &all,
        };
        topics::advance(cx, name, mirror, view, &copy.partitions, status).await?;
        self.settings.sync(cx, name, mirror, source, &listing).await;
        let mut round = Round {
            cx,
            name,
            mirror,
            image: &image,
            view,
            uncopied,
            copy: &copy,
            limits: BTreeMap::new(),
        };
        self.find_leaderless(&mut round, &ends, status);
        self.loop_state.comparisons.apply(&mut round, status);
        self.advance_cut(&round).await?;

        let image = cx.broker.image();
        let unfinished = self.sync_groups(&round, &image, &ends).await?;
        let stored = self.loop_state.groups.require_all();
        if mirror.state == MirrorState::Copying {
            if let Err(error) = stored {
                status
                    .waiting_for
                    .get_or_insert_with(|| format!("another attempt: {error}"));
            }
            return Ok(());
        }
        stored?;
        if status.waiting_for.is_none() {
            status.waiting_for = unfinished.or_else(|| self.promotion_obstacle(status));
        }
        if status.waiting_for.is_some() {
            return Ok(());
        }
        self.promote_as_planned(&image, view).await
    }

    /// Fails if the mirror's options changed, or one of its topics was deleted here, since the
    /// metadata `before`. The listing of the source is then outdated, and a consistent cut based on
    /// it would claim topics that the copy lacks.
    fn check_unchanged(&self, before: &Image, now: &Image) -> Result<(), MirrorError> {
        let current = now.mirrors.get(self.name);
        let has_same_options = current.is_some_and(|mirror| mirror.options == self.mirror.options);
        let has_all_topics = before
            .topics_of_mirror(self.name)
            .all(|(id, _)| now.mirrored.contains_key(&id));
        if has_same_options && has_all_topics {
            Ok(())
        } else {
            Err(MirrorError::Interrupted(
                "the mirror has changed".to_owned(),
            ))
        }
    }

    /// Imports the group offsets up to the consistent cut in `image`, and notes whether the source
    /// is still in use. Returns the writes or open transaction that a planned promotion must wait
    /// for.
    async fn sync_groups(
        &mut self,
        round: &Round<'_>,
        image: &Image,
        ends: &Offsets,
    ) -> Result<Option<String>, MirrorError> {
        let all = round.view.partitions;
        let changed_group = self
            .loop_state
            .groups
            .sync(self.cx, self.name, image, all)
            .await;
        let unfinished = unfinished_writes(image, all, ends);
        if changed_group != Ok(None) || unfinished.is_some() || !round.uncopied.is_empty() {
            self.moved_at = self.cx.now();
        }
        if let Some(group) = changed_group? {
            self.last_group = Some(group);
        }
        Ok(unfinished)
    }

    /// Returns what a planned promotion still waits for after the copy has caught up: problems to
    /// be solved, or the source to stay idle for [`IDLE_TIME`].
    fn promotion_obstacle(&self, status: &MirrorStatus) -> Option<String> {
        if !status.problems.is_empty() || self.settings.problem.is_some() {
            return Some("the problems to be solved".to_owned());
        }
        self.missing_idle_time()
    }

    /// Copies the source's settings one last time, verifies the copy and promotes it.
    async fn promote_as_planned(
        &mut self,
        image: &Image,
        view: topics::SourceView<'_>,
    ) -> Result<(), MirrorError> {
        self.settings.expire();
        self.settings
            .sync(self.cx, self.name, self.mirror, view.source, view.listing)
            .await;
        if let Some(error) = &self.settings.error {
            return Err(error.clone());
        }
        if self.settings.problem.is_some() {
            return Ok(());
        }
        promotion::verify(self.cx, image, view).await?;
        self.promote(PromotionMode::Planned).await
    }

    fn missing_idle_time(&self) -> Option<String> {
        let last = self
            .last_group
            .as_ref()
            .map(|id| format!("; the last was {id}"));
        (self.cut_at < Some(self.moved_at + IDLE_TIME)).then(|| {
            format!(
                "{} s in which no group commits on the source{}",
                IDLE_TIME.as_secs(),
                last.unwrap_or_default()
            )
        })
    }

    /// Reports the partitions that have lacked a leader for a while, and lets the other partitions'
    /// consistent cut advance without them.
    fn find_leaderless(
        &mut self,
        round: &mut Round<'_>,
        ends: &Offsets,
        status: &mut MirrorStatus,
    ) {
        let now = self.cx.now();
        let known = std::mem::take(&mut self.leaderless);
        for (id, partition) in round.view.partitions {
            let side = match (
                ends.contains_key(id),
                round.copy.partitions.contains_key(id),
            ) {
                (true, true) => continue,
                (true, false) => "here",
                (false, _) => "on the source",
            };
            let since = known.get(id).copied().unwrap_or(now);
            self.leaderless.insert(*id, since);
            if now - since > PROBLEM_DELAY {
                status
                    .problems
                    .push(format!("{partition} has no leader {side}"));
                round.limits.insert(*id, Limit::Stuck);
            }
        }
    }

    async fn promote(&mut self, mode: PromotionMode) -> Result<(), MirrorError> {
        promotion::promote(
            self.cx,
            self.name,
            self.mirror,
            mode,
            &mut self.loop_state.groups,
        )
        .await
    }

    /// Advances the consistent cut as far as the copy allows, and takes the next reading of the
    /// source's offsets.
    async fn advance_cut(&mut self, round: &Round<'_>) -> Result<(), MirrorError> {
        let partial = self.partial.take();
        let view = round.view;
        if let Some((version, reading)) = self.readings.commit_whole(round).await? {
            self.cut_at = Some(reading.began_at);
            self.loop_state.confirmed = Some((version, reading.time));
        } else if let Some(time) = round.image.mirror_cut(self.name).time {
            let groups = &mut self.loop_state.groups;
            groups.replay(self.cx, self.name, round.image).await?;
            let partial = partial.unwrap_or_else(|| PartialCuts::new(round, groups.state()));
            let partial = self.partial.insert(partial);
            partial.commit(round, &self.readings, time).await?;
        }
        let with_leader = view.listing.led(view.partitions);
        let reading = Reading::take(self.cx, view.source, &with_leader).await?;
        self.readings.push(reading);
        Ok(())
    }

    /// Completes the `status` of a round that ended with `result`, and makes it visible to
    /// operators.
    fn publish(&mut self, mut status: MirrorStatus, result: Result<(), MirrorError>) {
        let image = self.cx.broker.image();
        let name = self.name;
        let error = result.err().or(self.settings.error.clone());
        self.report_error(error, &mut status);
        if status.topics.is_empty() {
            status.topics = lags(&image, name, |_| None);
        }
        self.report_cut_time(&image, &mut status);
        status.notices.extend(self.settings.notices.iter().cloned());
        status.notices.extend(self.loop_state.groups.notices());
        status.problems.extend(self.settings.problem.clone());
        status.problems.extend(self.loop_state.groups.overflow());
        limit_size(&mut status);

        let mut statuses = self.cx.statuses.lock();
        let previous_problem = statuses
            .get(name)
            .and_then(|before| before.problems.first());
        match status.problems.first() {
            None if previous_problem.is_some() => info!(mirror = name, "the mirror works again"),
            Some(problem) if previous_problem != Some(problem) => {
                warn!(mirror = name, problem, "the mirror has a problem")
            }
            _ => {}
        }
        statuses.insert(name.to_owned(), status);
    }

    /// Adds a round's error to `status`. A transient error becomes a problem only once it lasts.
    fn report_error(&mut self, error: Option<MirrorError>, status: &mut MirrorStatus) {
        let Some(error) = error else {
            self.failing_since = None;
            return;
        };
        let since = *self.failing_since.get_or_insert_with(|| self.cx.now());
        let is_lasting = self.cx.now() - since > PROBLEM_DELAY;
        match error {
            MirrorError::Interrupted(reason) if !is_lasting => {
                status.waiting_for = Some(format!("another attempt: {reason}"));
            }
            error => status.problems.push(error.to_string()),
        }
    }

    /// Adds the time of the last consistent cut to `status`, and a problem if that is too long ago.
    fn report_cut_time(&self, image: &Image, status: &mut MirrorStatus) {
        let cut = image.mirror_cut(self.name);
        let confirmed_at = match self.loop_state.confirmed {
            Some((version, time)) if version >= cut.version => Some(time),
            _ => None,
        };
        status.cut_time = cut.time.map(|time| time.max(confirmed_at.unwrap_or(time)));
        if self.mirror.state != MirrorState::Promoted
            && let Some(copied_at) = status.cut_time.or(cut.copied_at)
            && self
                .cx
                .broker
                .time()
                .timestamp
                .0
                .saturating_sub(copied_at.0)
                > STALE_MS
        {
            status.problems.push(format!(
                "the copy has not been complete for over {} s",
                STALE_MS / 1_000
            ));
        }
    }
}

/// Limits the number and the length of the messages in `status`.
fn limit_size(status: &mut MirrorStatus) {
    for lines in [&mut status.problems, &mut status.notices] {
        if lines.len() > LINES_MAX {
            let more = lines.len() - LINES_MAX;
            lines.truncate(LINES_MAX);
            lines.push(format!("and {more} more"));
        }
    }
    let lines = status.problems.iter_mut().chain(&mut status.notices);
    for line in lines.chain(&mut status.waiting_for) {
        if let Some((end, _)) = line.char_indices().nth(LINE_CHARS_MAX) {
            line.truncate(end);
        }
    }
}

/// Returns the partitions whose topic the source still has.
fn present(image: &Image, mirror: &str, listing: &Listing) -> Partitions {
    let mut all = partitions(image, mirror, |_| true);
    all.retain(|id, _| {
        image
            .mirrored
            .get(&id.topic_id)
            .is_some_and(|topic| listing.has(topic))
    });
    all
}

/// Returns why the last consistent cut is not yet the source's final state: a partition has more
/// records on the source, or an open transaction.
fn unfinished_writes(image: &Image, all: &Partitions, ends: &Offsets) -> Option<String> {
    all.iter()
        .filter(|(_, partition)| is_data(&partition.topic))
        .find_map(|(id, partition)| {
            let bounds = image.mirror_bounds(*id)?;
            if ends.get(id) != Some(&bounds.end) {
                return Some(format!(
                    "the source to stop writing to {partition}, and the copy to catch up"
                ));
            }
            (bounds.stable < bounds.end)
                .then(|| format!("an open transaction in {partition} to end"))
        })
}

fn lags(image: &Image, mirror: &str, lag_of: impl Fn(PartitionId) -> Option<i64>) -> Vec<TopicLag> {
    let mut lags = BTreeMap::<_, TopicLag>::new();

    for (id, partition) in partitions(image, mirror, is_data) {
        let new = || TopicLag {
            name: partition.topic.to_string(),
            partitions: 0,
            records: Some(0),
        };
        let topic = lags.entry(partition.topic.clone()).or_insert_with(new);
        let lag = lag_of(id).map(|lag| lag.max(0));
        topic.records = topic
            .records
            .zip(lag)
            .map(|(sum, lag)| sum.saturating_add_signed(lag));
        topic.partitions += 1;
    }
    lags.into_values().collect()
}

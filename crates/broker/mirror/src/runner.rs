//! The rounds of one mirror, which the first broker runs.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;
use tracing::{info, warn};

use ottla_metadata::{Image, Mirror, MirrorState, PromotionMode};
use ottla_types::{Offset, PartitionId, WallClockMs};

use crate::{
    aftermath::Aftermath,
    comparison::Comparisons,
    context::{Context, MirrorError, PATIENCE},
    cut::{Limit, Readings, Round},
    gaps::gap_problems,
    groups::Groups,
    member,
    partial_cut::PartialCuts,
    promotion,
    protocol::{MirrorStatus, Snapshot, TopicLag},
    reading::Reading,
    source::{Listing, Mark, Offsets, Partitions, Source, is_data, partitions},
    sync::Synced,
    topics,
};

const INTERVAL: Duration = Duration::from_secs(1);
const PROMOTING_INTERVAL: Duration = Duration::from_millis(400);
/// How long nothing must have changed on the source before a planned promotion.
const QUIET: Duration = Duration::from_secs(5);
/// A cut of this age is a problem.
const STALE_MS: i64 = 60_000;
/// Of the problems, and of the notices.
const LINES_MAX: usize = 100;
/// A line may quote a long name from the source.
const LINE_CHARS_MAX: usize = 1 << 10;

/// What outlasts a change of the mirror's state or options.
#[derive(Default)]
pub(crate) struct Memory {
    groups: Groups,
    comparisons: Arc<Comparisons>,
    /// The version of the last cut, and the last time at which the source was seen in its state.
    confirmed: Option<(u64, WallClockMs)>,
}

struct Runner<'a> {
    cx: &'a Context,
    name: &'a str,
    mirror: &'a Mirror,
    memory: &'a mut Memory,
    readings: Readings,
    partial: Option<PartialCuts>,
    /// Since when each partition has lacked a leader, here or on the source.
    leaderless: BTreeMap<PartitionId, Instant>,
    /// When the reading of the last whole cut began, and when the source last moved.
    cut_at: Option<Instant>,
    moved_at: Instant,
    last_group: Option<String>,
    failing_since: Option<Instant>,
    settings: Synced,
    aftermath: Aftermath,
}

/// Runs until it is dropped, which must happen when `mirror` gets another state or other options.
pub(crate) async fn run(cx: &Context, name: &str, mirror: &Mirror, memory: &mut Memory) {
    let comparisons = Arc::clone(&memory.comparisons);
    let runner = Runner {
        cx,
        name,
        mirror,
        memory,
        readings: Readings::default(),
        partial: None,
        leaderless: BTreeMap::new(),
        cut_at: None,
        moved_at: cx.now(),
        last_group: None,
        failing_since: None,
        settings: Synced::default(),
        aftermath: Aftermath::default(),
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
            // The source may be gone for good.
            (MirrorState::Promoted, Err(_)) => Ok(()),
            (MirrorState::Promoted, Ok(source)) => {
                if let Err(error) = self
                    .aftermath
                    .report(
                        source,
                        &self.cx.broker.image(),
                        self.mirror,
                        &mut status.problems,
                    )
                    .await
                {
                    status
                        .notices
                        .push(format!("stray writes are not detected: {error}"));
                }
                Ok(())
            }
            (_, source) => self.follow(source.map_err(Clone::clone)?, status).await,
        }
    }

    /// Compares the two sides, and unless the mirror is paused moves the copy towards the source.
    async fn follow(
        &mut self,
        source: &Source,
        status: &mut MirrorStatus,
    ) -> Result<(), MirrorError> {
        let cx = self.cx;
        let name = self.name;
        let mirror = self.mirror;
        let image = self.cx.broker.image();
        let expected = Vec::from_iter(
            image
                .topics_of_mirror(name)
                .map(|(_, topic)| topic.source_name.as_str()),
        );
        let listing = source.list(&expected).await?;
        let mut uncopied = topics::Uncopied::new();
        if mirror.state.is_pulling() {
            uncopied = topics::follow(cx, name, mirror, source, &listing, status).await?;
        }
        let before = &image;
        let image = cx.broker.image();
        // The cut must not claim topics that were deleted here, or selected, since the listing.
        let has_same_options = image
            .mirrors
            .get(name)
            .is_some_and(|now| now.options == mirror.options);
        if !has_same_options
            || before
                .topics_of_mirror(name)
                .any(|(id, _)| !image.mirrored.contains_key(&id))
        {
            return Err(MirrorError::Interrupted(
                "the mirror has changed".to_owned(),
            ));
        }
        let all = present(&image, name, &listing);
        let ends = source.offsets(&listing.led(&all), Mark::End).await?;
        let copy = Snapshot {
            asked_at: cx.now(),
            partitions: member::progress(cx, name).await,
        };
        status.topics = lags(&image, name, |id| {
            // A topic that the source has deleted has no end there.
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
        self.memory.comparisons.apply(&mut round, status);
        self.cut(&round).await?;

        let image = cx.broker.image();
        let moved = self.memory.groups.sync(cx, name, &image, &all).await;
        let open = obstacle(&image, &all, &ends);
        if moved != Ok(None) || open.is_some() || !round.uncopied.is_empty() {
            self.moved_at = cx.now();
        }
        self.last_group = moved?.or(self.last_group.take());
        let stored = self.memory.groups.require_all();
        if mirror.state == MirrorState::Copying {
            status.waiting_for = status.waiting_for.take().or(stored
                .err()
                .map(|error| format!("another attempt: {error}")));
            return Ok(());
        }
        stored?;
        let has_problems =
            (!status.problems.is_empty()).then(|| "the problems to be solved".to_owned());
        status.waiting_for = status
            .waiting_for
            .take()
            .or(open)
            .or(has_problems)
            .or_else(|| self.missing_quiet());
        if status.waiting_for.is_some() {
            return Ok(());
        }
        self.settings.expire();
        self.settings.sync(cx, name, mirror, source, &listing).await;
        self.settings.error.clone().map_or(Ok(()), Err)?;
        promotion::verify(cx, &image, view).await?;
        self.promote(PromotionMode::Planned).await
    }

    fn missing_quiet(&self) -> Option<String> {
        let last = self
            .last_group
            .as_ref()
            .map(|id| format!("; the last was {id}"));
        (self.cut_at < Some(self.moved_at + QUIET)).then(|| {
            format!(
                "{} s in which no group commits on the source{}",
                QUIET.as_secs(),
                last.unwrap_or_default()
            )
        })
    }

    /// Reports the partitions that have lacked a leader for a while, and lets the others go on without them.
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
            if now - since > PATIENCE {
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
            &mut self.memory.groups,
        )
        .await
    }

    /// Moves the cut as far as the copy allows, and takes the next reading.
    async fn cut(&mut self, round: &Round<'_>) -> Result<(), MirrorError> {
        let partial = self.partial.take();
        let view = round.view;
        if let Some((version, reading)) = self.readings.commit_whole(round).await? {
            self.cut_at = Some(reading.began_at);
            self.memory.confirmed = Some((version, reading.time));
        } else if let Some(time) = round.image.mirror_cut(self.name).time {
            let groups = &mut self.memory.groups;
            groups.replay(self.cx, self.name, round.image).await?;
            let partial = self
                .partial
                .insert(partial.unwrap_or_else(|| PartialCuts::new(round, groups.state())));
            partial.commit(round, &self.readings, time).await?;
        }
        self.readings
            .push(Reading::take(self.cx, view.source, &view.listing.led(view.partitions)).await?);
        Ok(())
    }

    fn publish(&mut self, mut status: MirrorStatus, result: Result<(), MirrorError>) {
        let image = self.cx.broker.image();
        let name = self.name;
        let cut = image.mirror_cut(name);
        let error = result.err().or(self.settings.error.clone());
        self.failing_since = error
            .as_ref()
            .map(|_| self.failing_since.unwrap_or_else(|| self.cx.now()));
        let is_lasting = self
            .failing_since
            .is_some_and(|since| self.cx.now() - since > PATIENCE);
        match error {
            Some(MirrorError::Interrupted(reason)) if !is_lasting => {
                status.waiting_for = Some(format!("another attempt: {reason}"));
            }
            error => status.problems.extend(error.map(|error| error.to_string())),
        }
        if status.topics.is_empty() {
            status.topics = lags(&image, name, |_| None);
        }
        let confirmed = self
            .memory
            .confirmed
            .filter(|&(version, _)| version >= cut.version)
            .map(|(_, time)| time);
        status.cut_time = cut.time.map(|time| time.max(confirmed.unwrap_or(time)));
        let copied_at = status
            .cut_time
            .or(cut.copied_at)
            .filter(|_| self.mirror.state != MirrorState::Promoted);
        if copied_at
            .is_some_and(|time| self.cx.broker.time().timestamp.0.saturating_sub(time.0) > STALE_MS)
        {
            status.problems.push(format!(
                "the copy has not been complete for over {} s",
                STALE_MS / 1_000
            ));
        }
        status.notices.extend(self.settings.notices.iter().cloned());
        status.notices.extend(self.memory.groups.notices());
        status.problems.extend(self.memory.groups.overflow());
        for lines in [&mut status.problems, &mut status.notices] {
            let more = lines.drain(lines.len().min(LINES_MAX)..).count();
            lines.extend((more > 0).then(|| format!("and {more} more")));
        }
        let lines = status.problems.iter_mut().chain(&mut status.notices);
        for line in lines.chain(&mut status.waiting_for) {
            line.truncate(
                line.char_indices()
                    .nth(LINE_CHARS_MAX)
                    .map_or(line.len(), |(index, _)| index),
            );
        }
        let mut statuses = self.cx.statuses.lock();
        match (
            statuses
                .get(name)
                .and_then(|before| before.problems.first()),
            status.problems.first(),
        ) {
            (Some(_), None) => info!(mirror = name, "the mirror works again"),
            (before, Some(problem)) if before != Some(problem) => {
                warn!(mirror = name, problem, "the mirror has a problem")
            }
            _ => {}
        }
        statuses.insert(name.to_owned(), status);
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

/// Returns why the last cut is not the source's final state.
fn obstacle(image: &Image, all: &Partitions, ends: &Offsets) -> Option<String> {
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

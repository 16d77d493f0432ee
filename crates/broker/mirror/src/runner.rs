//! The rounds of one mirror, which the first broker runs.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;
use tracing::{info, warn};

use ottla_metadata::{Image, Mirror, MirrorChange, MirrorState, PromotionMode};
use ottla_types::{PartitionId, WallClockMs};

use crate::{
    comparison::Comparisons,
    context::{Context, MirrorError},
    cut::{Candidate, Verdict},
    groups::Groups,
    independent::Independent,
    member, promotion,
    protocol::{MirrorStatus, Progress, Snapshot, TopicLag},
    source::{Listing, Mark, Offsets, Partitions, Source, is_data, partitions},
    sync::Synced,
    topics,
};

const INTERVAL: Duration = Duration::from_secs(1);
const PROMOTING_INTERVAL: Duration = Duration::from_millis(400);
/// How long nothing must have changed on the source before a planned promotion.
const QUIET: Duration = Duration::from_secs(5);
/// How long a failure that may pass is not reported.
const PATIENCE: Duration = Duration::from_secs(10);
/// Of the problems, and of the notices.
const LINES_MAX: usize = 100;
/// A line may quote a long name from the source.
const LINE_CHARS_MAX: usize = 1 << 10;

/// What outlasts a change of the mirror's state or options.
#[derive(Default)]
pub(crate) struct Memory {
    groups: Groups,
    /// The version of the last cut, and the last time at which the source was seen in its state.
    confirmed: Option<(u64, WallClockMs)>,
}

struct Runner<'a> {
    cx: &'a Context,
    name: &'a str,
    mirror: &'a Mirror,
    memory: &'a mut Memory,
    /// The version of the cut from which `candidate` and `independent` go on.
    version: u64,
    candidate: Option<(Instant, Candidate)>,
    independent: Option<Independent>,
    /// When the readings of the last cut began, and when the source last moved.
    cut_at: Option<Instant>,
    moved_at: Instant,
    last_group: Option<String>,
    failing_since: Option<Instant>,
    settings: Synced,
    comparisons: Comparisons,
}

/// Runs until it is dropped, which must happen when `mirror` gets another state or other options.
pub(crate) async fn run(cx: &Context, name: &str, mirror: &Mirror, memory: &mut Memory) {
    let mut runner = Runner {
        cx,
        name,
        mirror,
        memory,
        version: 0,
        candidate: None,
        independent: None,
        cut_at: None,
        moved_at: cx.now(),
        last_group: None,
        failing_since: None,
        settings: Synced::default(),
        comparisons: Comparisons::default(),
    };
    let mut source = Source::open(cx, &mirror.options);
    loop {
        let (began, mut status) = (cx.now(), MirrorStatus::default());
        let result = runner.round(source.as_ref(), &mut status).await;
        runner.publish(status, result);
        source = source.or_else(|_| Source::open(cx, &mirror.options));
        let interval = match mirror.state {
            MirrorState::Promoting(_) => PROMOTING_INTERVAL,
            _ => INTERVAL,
        };
        cx.sleep(interval.saturating_sub(cx.now() - began)).await;
    }
}

impl Runner<'_> {
    async fn round(
        &mut self,
        source: Result<&Source, &MirrorError>,
        status: &mut MirrorStatus,
    ) -> Result<(), MirrorError> {
        let (cx, name, mirror) = (self.cx, self.name, self.mirror);
        let mode = match self.mirror.state {
            MirrorState::Promoting(mode @ (PromotionMode::Forced | PromotionMode::Incomplete)) => {
                return self.promote(mode).await;
            }
            MirrorState::Promoting(mode) => Some(mode),
            MirrorState::Copying | MirrorState::Paused => None,
            MirrorState::Promoted => {
                // The source may be gone for good.
                let Ok(source) = source else { return Ok(()) };
                match promotion::stray_writes(source, &cx.broker.image(), self.mirror).await {
                    Ok(problems) => status.problems = problems,
                    Err(error) => status
                        .notices
                        .push(format!("stray writes are not detected: {error}")),
                }
                return Ok(());
            }
        };
        let source = source.map_err(Clone::clone)?;
        let image = cx.broker.image();
        let with_gap = image
            .topics_of_mirror(name)
            .filter(|(_, topic)| topic.has_gap);
        status.problems.extend(with_gap.map(|(_, topic)| format!("the source has deleted records of {} before they were copied: `ottla mirror accept-gaps {name}` accepts that", topic.source_name)));
        let expected = Vec::from_iter(
            image
                .topics_of_mirror(self.name)
                .map(|(_, topic)| topic.source_name.as_str()),
        );
        let listing = source.list(&expected).await?;
        let is_pulling = self.mirror.state.is_pulling();
        let may_cut =
            is_pulling && topics::follow(cx, name, mirror, source, &listing, status).await?;
        let image = cx.broker.image();
        let all = present(&image, self.name, &listing);
        let ends = source.offsets(&all, Mark::End).await?;
        let copy = Snapshot {
            asked_at: cx.now(),
            partitions: member::progress(cx, self.name).await,
        };
        let progress = &copy.partitions;
        status.topics = lags(&image, self.name, &ends, progress);
        if !is_pulling {
            return Ok(());
        }
        let view = topics::SourceView {
            source,
            listing: &listing,
            partitions: &all,
        };
        topics::advance(cx, name, mirror, view, progress, status).await?;
        self.settings.sync(cx, name, mirror, source, &listing).await;
        let (version, last_cut_at) = (image.mirror_cut(name).version, self.cut_at);
        if std::mem::replace(&mut self.version, version) != version {
            (self.candidate, self.independent) = (None, None);
        }
        if may_cut {
            self.cut(source, &all, &copy).await?;
        }
        let image = cx.broker.image();
        let moved = self.memory.groups.sync(cx, name, &image, &all).await;
        let open = obstacle(&image, &all, &ends);
        if moved != Ok(None) || open.is_some() || !may_cut {
            self.moved_at = cx.now();
        }
        self.last_group = moved?.or(self.last_group.take());
        if self.cut_at == last_cut_at {
            self.cut_independent(view, &copy).await?;
        }
        let Some(mode) = mode else { return Ok(()) };
        let is_quiet = self.cut_at.is_some_and(|at| at >= self.moved_at + QUIET);
        status.waiting_for = open
            .or((!status.problems.is_empty()).then(|| "the problems to be solved".to_owned()))
            .or((!is_quiet).then(|| {
                let last = self
                    .last_group
                    .as_ref()
                    .map(|id| format!("; the last was {id}"));
                format!(
                    "{} s in which no group commits on the source{}",
                    QUIET.as_secs(),
                    last.unwrap_or_default()
                )
            }));
        if status.waiting_for.is_some() {
            return Ok(());
        }
        for subject in self.comparisons.due(&image, &all, progress)? {
            status.waiting_for = Some(format!("the comparison of {}", subject.partition));
            self.publish(status.clone(), Ok(()));
            self.comparisons.compare(cx, source, &subject).await?;
        }
        if self.cut_at < self.comparisons.ended_at {
            status.waiting_for = Some("a cut after the comparison".to_owned());
            return Ok(());
        }
        self.settings.expire();
        self.settings.sync(cx, name, mirror, source, &listing).await;
        self.settings.error.clone().map_or(Ok(()), Err)?;
        promotion::verify(cx, &image, view).await?;
        self.promote(mode).await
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

    /// Commits the candidate if the copy has reached it, and reads the next one.
    async fn cut(
        &mut self,
        source: &Source,
        all: &Partitions,
        copy: &Snapshot,
    ) -> Result<(), MirrorError> {
        if let Some((at, candidate)) = self
            .candidate
            .take()
            .filter(|(_, candidate)| candidate.fits(all))
        {
            match candidate
                .commit(self.cx, self.name, self.mirror, self.version, copy)
                .await?
            {
                Verdict::Waiting => {
                    self.candidate = Some((at, candidate));
                    return Ok(());
                }
                Verdict::Useless => {}
                Verdict::Committed { version } => {
                    (self.version, self.independent) = (version, None);
                    (self.cut_at, self.memory.confirmed) =
                        (Some(at), Some((version, candidate.time)));
                }
            }
        }
        self.candidate = Some((self.cx.now(), Candidate::read(self.cx, source, all).await?));
        Ok(())
    }

    /// Moves the partitions without transactions. The time of the cut stays that of the others.
    async fn cut_independent(
        &mut self,
        view: topics::SourceView<'_>,
        copy: &Snapshot,
    ) -> Result<(), MirrorError> {
        let (cx, name, image) = (self.cx, self.name, self.cx.broker.image());
        let (replaces, time) = (self.version, image.mirror_cut(name).time);
        if time.is_none() {
            return Ok(());
        }
        let independent = self
            .independent
            .get_or_insert_with(|| Independent::new(&image, self.memory.groups.state()));
        let bounds = independent.advance(cx, name, view, copy).await?;
        if !bounds.is_empty() {
            cx.change(
                name,
                self.mirror,
                MirrorChange::Cut {
                    replaces,
                    time,
                    bounds,
                },
            )
            .await?;
            self.version += 1;
        }
        Ok(())
    }

    fn publish(&mut self, mut status: MirrorStatus, result: Result<(), MirrorError>) {
        let (image, name) = (self.cx.broker.image(), self.name);
        let (cut, error) = (
            image.mirror_cut(name),
            result.err().or(self.settings.error.clone()),
        );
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
            status.topics = lags(&image, name, &Offsets::new(), &BTreeMap::new());
        }
        let confirmed = self
            .memory
            .confirmed
            .filter(|&(version, _)| version >= cut.version)
            .map(|(_, time)| time);
        status.cut_time = cut.time.map(|time| time.max(confirmed.unwrap_or(time)));
        status.notices.extend(self.settings.notices.iter().cloned());
        status.notices.extend(self.memory.groups.notices());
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

fn lags(
    image: &Image,
    mirror: &str,
    ends: &Offsets,
    progress: &BTreeMap<PartitionId, Progress>,
) -> Vec<TopicLag> {
    let mut lags = BTreeMap::<_, TopicLag>::new();
    let has_read = !ends.is_empty();
    for (id, partition) in partitions(image, mirror, is_data) {
        let new = || TopicLag {
            name: partition.topic.to_string(),
            partitions: 0,
            records: Some(0),
        };
        let topic = lags.entry(partition.topic.clone()).or_insert_with(new);
        // A topic that the source has deleted has no end there.
        let end = ends.get(&id).copied().or(has_read.then(Default::default));
        let lag = end
            .zip(progress.get(&id))
            .map(|(end, own)| end.since(own.high_watermark).max(0));
        topic.records = topic
            .records
            .zip(lag)
            .map(|(sum, lag)| sum.saturating_add_signed(lag));
        topic.partitions += 1;
    }
    lags.into_values().collect()
}

//! Tests the user's application: starts and feeds it, lets it drain after the faults, stops it, and
//! records its results.

use std::{collections::BTreeMap, future::pending, time::Duration};

use futures::future::try_join_all;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{
    countdown::Countdown,
    drain,
    engine::Engine,
    interim::InterimCheck,
    on_call::{self, Service},
    plan::Rounds,
    shell, supervise, suspicion,
};
use crate::{
    audit::{self, Audit, Offsets, Source, Tally},
    error::{ChaosError, Result},
    feed::Supply,
    history::History,
    observed::Series,
    recording::{CheckRun, IncidentKind, Injected, Recording, Work},
    schemas::Schemas,
};

const POLL: Duration = Duration::from_millis(100);
/// Once a consumer fetches from one partition of a feed, the feed waits this long for consumers to
/// fetch from the remaining partitions.
const ASSIGNMENT_WAIT: Duration = Duration::from_secs(3);
/// How long the application may go on working without visible progress after its groups have caught
/// up.
const QUIET: Duration = Duration::from_secs(8);
/// The most stages of a pipeline (topic to topic) that the run waits for.
const STAGES_MAX: usize = 5;
/// Parts of the names of the topics in which stream processors keep their state.
const STATE_TOPICS: [&str; 2] = ["changelog", "repartition"];

/// Where a trial's faults come from.
pub(super) enum FaultSource<'a> {
    /// No faults, for a baseline. The input is spread over this time, and the remaining input is
    /// then sent at once.
    Baseline(Duration),
    Rounds(Rounds),
    OnCall(&'a Service),
}

pub(super) struct Trial<'a> {
    pub engine: &'a Engine<'a>,
    /// The random number in the ids of generated records; see [`Supply::nonce`].
    pub nonce: u16,
    pub schemas: &'a dyn Fn() -> Option<Box<dyn Schemas>>,
    pub is_interrupted: &'a dyn Fn() -> bool,
}

impl Trial<'_> {
    pub(super) async fn run(
        &self,
        fault_source: FaultSource<'_>,
        recording: &mut Recording,
    ) -> Result {
        let engine = self.engine;
        let instances = self.engine.instances;
        let mut audits = try_join_all(
            engine
                .plan
                .checks
                .expectations
                .iter()
                .map(|rule| Audit::begin(rule, engine.admin)),
        )
        .await?;
        instances.start_all().await?;
        let mut lag = BTreeMap::new();
        let mut gap = None;
        let supervised = async {
            let Err(error) = supervise::watch(engine).await;
            gap = Some(error.0);
            engine.stop.cancel();
            pending().await
        };
        let drained = tokio::select! {
            drained = self.exercise(fault_source, &mut audits, recording) => drained,
            never = supervised => never,
            never = drain::track_lag(engine, &mut lag) => match never {},
        };
        recording.errors.extend(gap);
        recording.lag = lag
            .into_iter()
            .map(|(name, points)| Series { name, points })
            .collect();
        supervise::stop_all(engine).await;
        recording.has_stopped_instances = true;
        recording.duration_ms = engine.clock.now();
        let work = drained.unwrap_or_else(|error| {
            recording.errors.push(error.0);
            Work::Interrupted
        });
        self.collect_results(work, audits, recording).await
    }

    /// Plays the faults, and lets the application finish its work unless it has failed.
    async fn exercise(
        &self,
        fault_source: FaultSource<'_>,
        audits: &mut [Audit<'_>],
        recording: &mut Recording,
    ) -> Result<Work> {
        let engine = self.engine;
        let finish_feed = CancellationToken::new();
        let failed_early = CancellationToken::new();
        let mut interim = InterimCheck::new(engine);
        let mut source = self.source();
        let faults = async {
            let _finish = finish_feed.drop_guard_ref();
            let is_healthy = match fault_source {
                FaultSource::Baseline(span) => {
                    let has_begun = engine.wait_for_traffic().await.is_ok();
                    if has_begun && !engine.plan.feeds.is_empty() {
                        engine.sleep(span).await;
                    }
                    has_begun
                }
                FaultSource::Rounds(rounds) => {
                    let has_failed = async |so_far: &Recording| {
                        let has_failed = interim.has_failed(audits, &mut source, so_far).await?;
                        if has_failed {
                            failed_early.cancel();
                        }
                        Ok(has_failed)
                    };
                    engine.play(rounds, has_failed, recording).await
                }
                FaultSource::OnCall(service) => on_call::serve(engine, service, recording).await,
            };
            if is_healthy && !failed_early.is_cancelled() && engine.proxy.has_traffic() {
                engine.progress("waiting for the application to catch up");
                drain::wait_for_clients(engine, &recording.faults).await;
            }
            is_healthy
        };
        let (is_healthy, fed) = tokio::join!(
            faults,
            failed_early.run_until_cancelled(self.feed(&finish_feed))
        );
        if failed_early.is_cancelled() {
            let note = "the run ended at its first failure; --keep-going plays all faults, and then judges";
            recording.notes.push(note.to_owned());
            return Ok(Work::Interrupted);
        }
        fed.transpose()?;
        let work = self
            .finish_work(is_healthy, audits, &recording.faults)
            .await?;
        if is_healthy {
            recording.stuck_groups = drain::stuck_groups(engine, &recording.rounds).await;
        }
        Ok(work)
    }

    /// Lets the application finish its work after the faults, unless it or the cluster has failed.
    async fn finish_work(
        &self,
        is_healthy: bool,
        audits: &mut [Audit<'_>],
        faults: &[Injected],
    ) -> Result<Work> {
        let engine = self.engine;
        let has_ended_early = || {
            engine.has_failed(IncidentKind::Exit)
                || engine.has_failed(IncidentKind::Silence)
                || (self.is_interrupted)()
        };
        if !is_healthy || !engine.proxy.has_traffic() || has_ended_early() {
            return Ok(Work::Interrupted);
        }
        let mut ends = drain::input_ends(engine).await?;

        if engine
            .plan
            .command
            .as_ref()
            .is_some_and(|command| command.waits_for_exit)
        {
            engine.progress("waiting for the application to exit");
            drain::wait_for_exit(engine).await;
            ends = drain::input_ends(engine).await?;
        } else if self.wait_for_stages(&mut ends).await? {
            self.wait_for_outputs(audits, &ends, faults).await;
        }
        if has_ended_early() {
            Ok(Work::Interrupted)
        } else {
            Ok(Work::Finished(ends))
        }
    }

    async fn feed(&self, finish: &CancellationToken) -> Result {
        let engine = self.engine;
        let plan = self.engine.plan;
        let supplies = plan.feeds.iter().map(async |feed| {
            let partitions = audit::ends(engine.admin, &[&feed.topic]).await?.len();
            // A new group may start at the end of the log, so nothing is fed before it fetches.
            let positioned = || {
                engine.proxy.inspect(|history| {
                    history
                        .partitions
                        .iter()
                        .filter(|(partition, traffic)| {
                            *partition.topic == feed.topic && !traffic.first_positions.is_empty()
                        })
                        .count()
                })
            };
            let has_share_group = || {
                engine.proxy.inspect(|history| {
                    history
                        .clients
                        .iter()
                        .any(|peer| !peer.share_groups.is_empty())
                })
            };
            let mut deadline = None;
            while positioned() < partitions
                && deadline.is_none_or(|end| Instant::now() < end)
                && !finish.is_cancelled()
            {
                deadline = deadline.or((positioned() > 0 || has_share_group())
                    .then(|| Instant::now() + ASSIGNMENT_WAIT));
                sleep(POLL).await;
            }
            let supply = Supply {
                feed,
                nonce: self.nonce,
                partitions,
                span: plan.feed_span(),
                is_repeatable: plan.checks.has_baseline,
                schemas: (self.schemas)(),
            };
            supply
                .run(engine.direct, engine.instances.state, finish)
                .await?;

            if positioned() == 0 && !has_share_group() {
                return Err(ChaosError(format!(
                    "no client read {}, which --feed supplied",
                    feed.topic
                )));
            }
            Ok(())
        });
        let overdue = async {
            finish.cancelled().await;
            sleep(super::rounds::RECOVERY_LIMIT).await
        };
        tokio::select! {
            fed = try_join_all(supplies) => fed.map(drop).inspect_err(|_| engine.stop.cancel()),
            () = overdue => Err(ChaosError("the records of --feed were not acknowledged".to_owned())),
        }
    }

    /// Waits until the groups have caught up, and returns whether they did. In a pipeline, one
    /// stage writes the next stage's input, so `ends` is refreshed until it stops changing.
    async fn wait_for_stages(&self, ends: &mut Offsets) -> Result<bool> {
        let engine = self.engine;
        let patience = self.engine.plan.checks.patience;
        // Without `--feed` the application produces its own input and the end offsets never stop
        // moving, so `ends` is not refreshed.
        let has_feeds = !engine.plan.feeds.is_empty();
        let stages = if has_feeds { STAGES_MAX } else { 1 };
        for _ in 1..stages {
            if !drain::wait_for_groups(engine, ends, patience).await? {
                return Ok(false);
            }
            let later = drain::input_ends(engine).await?;
            if std::mem::replace(ends, later) == *ends {
                break;
            }
        }
        if !drain::uncommitted_groups(engine).is_empty() {
            engine.sleep(QUIET).await;
        }
        drain::wait_for_groups(engine, ends, patience).await
    }

    /// Waits until every input below `ends` has its output, or no more outputs arrive. An
    /// application without a group, or with an internal queue, shows its progress only by its
    /// output.
    async fn wait_for_outputs(
        &self,
        audits: &mut [Audit<'_>],
        ends: &Offsets,
        faults: &[Injected],
    ) {
        let engine = self.engine;
        let mut source = self.source();
        let has_commits = drain::has_commits(engine);
        let patience = if has_commits {
            QUIET
        } else {
            engine.plan.checks.patience
        };
        for audit in audits {
            let began = Instant::now();
            let mut is_explained = false;
            let mut countdown = None;
            loop {
                if let Err(error) = audit.catch_up(&mut source).await {
                    audit.topics.wait_error = Some(error.0);
                    break;
                }
                let late = audit.topics.missing(ends);
                if began.elapsed() >= suspicion::AFTER && !is_explained {
                    is_explained = suspicion::show(engine, audit, &late, faults);
                }
                let missing = late.len() as u64;
                let now = Instant::now();
                let countdown = countdown.get_or_insert(Countdown::new(
                    "inputs that have no output yet",
                    missing,
                    patience,
                    now,
                ));
                if let Some(line) = countdown.update(missing, now) {
                    engine.progress(&line);
                }
                if !countdown.is_running(now) || !engine.sleep(5 * POLL).await {
                    break;
                }
            }
        }
        if !has_commits && !engine.plan.feeds.is_empty() {
            engine.sleep(QUIET).await;
        }
    }

    /// Records what the stopped application has left behind.
    async fn collect_results(
        &self,
        mut work: Work,
        audits: Vec<Audit<'_>>,
        recording: &mut Recording,
    ) -> Result {
        let engine = self.engine;
        let checks = &engine.plan.checks;
        if let Work::Finished(ends) = &work {
            recording.backlogs = drain::backlogs(engine, ends).await?;
            let mut backlogs = recording.backlogs.iter();
            if backlogs.any(|backlog| !backlog.is_closed_by_test) {
                work = Work::Behind;
            }
        }
        let is_finished = matches!(work, Work::Finished(_));
        recording.work = work;
        recording.uncommitted_groups = drain::uncommitted_groups(engine);
        if checks.cover_results() {
            supervise::expire_dead_clients(engine).await;
        }
        let mut source = self.source();
        for mut audit in audits {
            if is_finished && self.is_commit_final(&audit) {
                audit.topics.lost_below = drain::committed_by_all(engine).await?;
            }
            let read = if is_finished {
                audit.read_to_end(&mut source).await
            } else {
                audit.catch_up(&mut source).await
            };
            audit.topics.read_error = read.err().map(|error| error.0);
            recording.audits.push(audit.topics);
        }
        if is_finished && let Some(command) = &checks.command {
            recording.check = Some(self.check(command).await?);
        }
        if is_finished && checks.has_baseline {
            let mut written = engine.proxy.inspect(History::written_topics);
            written.retain(|topic| !STATE_TOPICS.iter().any(|part| topic.contains(part)));
            let outputs = audit::read_outputs(&mut source, Vec::from_iter(written)).await?;
            recording.outputs = Some(outputs);
        }
        Ok(())
    }

    /// Returns whether the stopped application would never process an input again once its groups
    /// have committed past it. This decides about the inputs that arrived while the run drained.
    fn is_commit_final(&self, audit: &Audit<'_>) -> bool {
        let plan = self.engine.plan;
        let mut topics = audit.rule.outputs.clone();
        topics.push(audit.rule.input.clone());
        plan.is_service()
            && !plan.checks.keeps_going
            && !drain::may_queue_records(self.engine, &topics)
    }

    /// Runs the command of `--check`. The command bypasses the proxy, so that its clients are not
    /// judged as part of the application.
    async fn check(&self, command: &str) -> Result<CheckRun> {
        let engine = self.engine;
        let mut environment = self.engine.instances.environment.clone();
        for name in ["KAFKA_BOOTSTRAP_SERVERS", "OTTLA_BOOTSTRAP"] {
            environment.insert(name, engine.direct.bootstrap.join(","));
        }
        environment.insert("KAFKA_SECURITY_PROTOCOL", "PLAINTEXT".to_owned());
        engine.progress("running the command of --check");
        let completed = shell::run(
            command,
            &environment,
            &engine.instances.logs.join("check.log"),
        )
        .await?;
        let mut inputs = Tally::default();
        if completed.failure.is_some() {
            let topics = engine.plan.feeds.iter().map(|feed| feed.topic.clone());
            inputs = audit::read_ids(&mut self.source(), topics.collect()).await;
        }
        Ok(CheckRun {
            failure: completed.failure,
            output: completed.output,
            inputs,
        })
    }

    fn source(&self) -> Source<'_> {
        Source {
            direct: self.engine.direct,
            admin: self.engine.admin,
            schemas: (self.schemas)(),
        }
    }
}

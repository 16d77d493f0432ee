//! Tests the user's application: starts and feeds it, lets it drain after the faults, stops it, and
//! checks its results.
//!
//! # Invariant
//! A run passes only if the groups have caught up. Until they have, only failures that further work
//! cannot undo are reported.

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
    shell, supervise,
};
use crate::{
    audit::{self, Audit, Offsets, Source, Tally, UNFINISHED, Work, baseline},
    error::{ChaosError, Result},
    feed::Supply,
    finding::{Finding, FindingKind},
    history::History,
    observed::Series,
    outcome::Outcome,
    property::Property,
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
    /// Returns the application's output, if the plan has a baseline.
    pub(super) async fn run(
        &self,
        fault_source: FaultSource<'_>,
        outcome: &mut Outcome,
    ) -> Result<Option<Tally>> {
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
            drained = self.exercise(fault_source, &mut audits, outcome) => drained,
            never = supervised => never,
            never = drain::track_lag(engine, &mut lag) => match never {},
        };
        outcome.gaps.extend(gap);
        outcome.lag = lag
            .into_iter()
            .map(|(name, points)| Series { name, points })
            .collect();
        supervise::stop_all(engine).await;
        outcome.duration_ms = engine.clock.now();
        let work = drained.unwrap_or_else(|error| {
            outcome.gaps.push(error.0);
            Work::Unfinished
        });
        self.judge(work, audits, outcome).await
    }

    /// Plays the faults, and lets the application finish its work unless it has failed.
    async fn exercise(
        &self,
        fault_source: FaultSource<'_>,
        audits: &mut [Audit<'_>],
        outcome: &mut Outcome,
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
                    let has_failed = async |so_far: &Outcome| {
                        let has_failed = interim.has_failed(audits, &mut source, so_far).await?;
                        if has_failed {
                            failed_early.cancel();
                        }
                        Ok(has_failed)
                    };
                    engine.play(rounds, has_failed, outcome).await
                }
                FaultSource::OnCall(service) => on_call::serve(engine, service, outcome).await,
            };
            if is_healthy && !failed_early.is_cancelled() && engine.proxy.has_traffic() {
                engine.progress("waiting for the application to catch up");
                drain::wait_for_clients(engine, &outcome.faults).await;
            }
            is_healthy
        };
        let (is_healthy, fed) = tokio::join!(
            faults,
            failed_early.run_until_cancelled(self.feed(&finish_feed))
        );
        if failed_early.is_cancelled() {
            let note = "the run ended at its first failure; --keep-going plays all faults, and then judges";
            outcome.notes.push(note.to_owned());
            return Ok(Work::Unfinished);
        }
        fed.transpose()?;
        self.finish_work(is_healthy, audits).await
    }

    /// Lets the application finish its work after the faults, unless it or the cluster has failed.
    async fn finish_work(&self, is_healthy: bool, audits: &mut [Audit<'_>]) -> Result<Work> {
        let engine = self.engine;
        let has_ended_early = || {
            engine.has_failed(FindingKind::Crashed)
                || engine.has_failed(FindingKind::Stuck)
                || (self.is_interrupted)()
        };
        if !is_healthy || !engine.proxy.has_traffic() || has_ended_early() {
            return Ok(Work::Unfinished);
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
            self.wait_for_outputs(audits, &ends).await;
        }
        if has_ended_early() {
            Ok(Work::Unfinished)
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
    async fn wait_for_outputs(&self, audits: &mut [Audit<'_>], ends: &Offsets) {
        let engine = self.engine;
        let mut source = self.source();
        let has_commits = drain::has_commits(engine);
        let patience = if has_commits {
            QUIET
        } else {
            engine.plan.checks.patience
        };
        for audit in audits {
            let mut countdown = None;
            loop {
                if let Err(error) = audit.catch_up(&mut source).await {
                    audit.wait_error = Some(error);
                    break;
                }
                let missing = audit.missing(ends).len() as u64;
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

    async fn judge(
        &self,
        mut work: Work,
        audits: Vec<Audit<'_>>,
        outcome: &mut Outcome,
    ) -> Result<Option<Tally>> {
        let engine = self.engine;
        let plan = engine.plan;
        outcome.is_unfinished = matches!(work, Work::Unfinished);
        self.list_liveness(outcome);
        if let Work::Finished(ends) = &work {
            if drain::judge_groups(engine, ends).await? {
                outcome.gaps.extend(self.doubts(outcome));
            } else {
                outcome.is_unfinished = plan.checks_results();
                work = Work::Unfinished;
            }
        }
        if plan.checks_results() {
            supervise::expire_dead_clients(engine).await;
        }
        let mut source = self.source();
        for mut audit in audits {
            if matches!(work, Work::Finished(_)) && self.is_commit_final(&audit) {
                audit.lost_below = drain::committed_by_all(engine).await?;
            }
            audit.judge(&mut source, &work, outcome).await;
        }
        if let Some(command) = &plan.checks.command {
            let mut property = Property::new(
                "the command of --check succeeds",
                &[FindingKind::CheckFailed],
            );
            if outcome.is_unfinished {
                property = property.unless(Some(UNFINISHED));
            } else if let Err(error) = self.check(command, outcome).await {
                property = property.unless(Some("it did not run to its end"));
                outcome.gaps.push(error.0);
            }
            outcome.properties.push(property);
        }
        if !plan.checks.has_baseline || outcome.is_unfinished {
            return Ok(None);
        }
        let mut written = engine.proxy.inspect(History::written_topics);
        written.retain(|topic| !STATE_TOPICS.iter().any(|part| topic.contains(part)));
        baseline::read_outputs(&mut source, Vec::from_iter(written))
            .await
            .map(Some)
    }

    /// Returns whether the stopped application would never process an input again once its groups
    /// have committed past it. This decides about the inputs that arrived while the run drained.
    fn is_commit_final(&self, audit: &Audit<'_>) -> bool {
        let plan = self.engine.plan;
        plan.is_service()
            && !plan.checks.keeps_going
            && !drain::may_queue_records(self.engine, &audit.topics())
    }

    /// Runs the command of `--check`. The command bypasses the proxy, so that its clients are not
    /// judged as part of the application.
    async fn check(&self, command: &str, outcome: &mut Outcome) -> Result {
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
        outcome.check_output = completed.output;
        let Some(how) = completed.failure else {
            return Ok(());
        };
        let description = format!("The command of --check {how}.");
        let mut finding = Finding::new(FindingKind::CheckFailed, outcome.duration_ms, description);
        let topics = engine
            .plan
            .feeds
            .iter()
            .map(|feed| feed.topic.clone())
            .collect();
        if let Some(record) =
            audit::find_mentioned(&mut self.source(), topics, &outcome.check_output).await
        {
            finding.description += &format!(
                " It names the record `{}` in {}.",
                record.name, record.input
            );
            finding.records.push(record);
        }
        outcome.findings.push(finding);
        Ok(())
    }

    fn list_liveness(&self, outcome: &mut Outcome) {
        let recovery = Property::new(
            "every client works again or has finished, and every group catches up",
            &[FindingKind::Stuck, FindingKind::Behind],
        );
        outcome
            .properties
            .push(recovery.unless(outcome.is_unfinished.then_some(UNFINISHED)));
        if self.engine.plan.command.is_some() {
            outcome.properties.push(Property::new(
                "the application neither crashes nor fails to exit",
                &[
                    FindingKind::Crashed,
                    FindingKind::Unstoppable,
                    FindingKind::Restarted,
                ],
            ));
        }
    }

    /// Returns the reasons why the run has no verdict even though the groups have caught up.
    fn doubts(&self, outcome: &Outcome) -> Vec<String> {
        let engine = self.engine;
        let mut doubts = Vec::new();
        let last_ms = engine.proxy.inspect(History::last_record_ms);
        let last_fault_ms = outcome.faults.iter().map(|fault| fault.start_ms).max();
        if engine.plan.is_service() && last_ms < last_fault_ms {
            doubts.push("the application wrote and read no record after the last fault began: give it more work, for example with --feed".to_owned());
        }
        if !engine.plan.checks_results() {
            for group in drain::uncommitted_groups(engine) {
                doubts.push(format!("group {group} committed nothing, so only --expect or --check can show its progress"));
            }
        }
        doubts
    }

    fn source(&self) -> Source<'_> {
        Source {
            direct: self.engine.direct,
            admin: self.engine.admin,
            schemas: (self.schemas)(),
        }
    }
}

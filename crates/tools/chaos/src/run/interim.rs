//! Checks an application between two rounds, so that a run ends at its first certain failure.
//!
//! A repeated or reordered output is a certain failure as soon as it is committed. A missing output
//! may only be late, so it ends the run only if all of this holds:
//!
//! * Every group has committed past the input record, so no restart would process that record
//!   again.
//! * The faults have been paused, and all inputs from the first half of the pause have their
//!   outputs.
//! * The application did not write the missing output when it got SIGTERM either.

use std::time::Duration;

use tokio::time::Instant;

use super::{drain, engine::Engine, supervise};
use crate::{
    audit::{Audit, Offsets, Source, Work},
    error::Result,
    finding::{Finding, FindingKind, Severity},
    history::Place,
    outcome::Outcome,
};

const POLL: Duration = Duration::from_millis(250);
/// How long to pause the faults for a missing output when later inputs have their outputs. Longer
/// than the wait for outputs at the end of a run.
const PAUSE: Duration = Duration::from_secs(12);
/// A pause is announced to the user only after this time. With concurrent processing, shorter waits
/// for an output are normal.
const ANNOUNCE_AFTER: Duration = Duration::from_secs(2);
/// Once all pauses together have taken this long, late outputs count as normal for the application,
/// and the faults are no longer paused.
const PAUSES_MAX: Duration = Duration::from_secs(20);
/// A write with acks=0 that is younger than this may still be on its way.
const IN_FLIGHT_MS: u64 = 1_000;
/// Limits the rereading of the logs to one part in this many of the run's time.
const REREAD_PARTS: u32 = 10;

pub(super) struct InterimCheck<'a> {
    engine: &'a Engine<'a>,
    paused: Duration,
    next_reread: Instant,
}

impl<'a> InterimCheck<'a> {
    pub(super) fn new(engine: &'a Engine<'a>) -> InterimCheck<'a> {
        InterimCheck {
            engine,
            paused: Duration::ZERO,
            next_reread: Instant::now(),
        }
    }

    /// Returns whether the application has failed for certain. The cluster must be healthy.
    pub(super) async fn has_failed(
        &mut self,
        audits: &mut [Audit<'_>],
        source: &mut Source<'_>,
        outcome: &Outcome,
    ) -> Result<bool> {
        let plan = self.engine.plan;
        if !plan.is_service() || plan.checks.keeps_going {
            return Ok(false);
        }
        if self.has_failed_client(outcome).await {
            return Ok(true);
        }
        for audit in audits {
            // A read error is ignored here, because the final check reads the topic again and
            // reports the error.
            if audit.catch_up(source).await.is_err() {
                continue;
            }
            if self.paused < PAUSES_MAX && !plan.allows(FindingKind::Missing) {
                let began = Instant::now();
                self.wait_for_late_outputs(audit, source).await?;
                self.paused += began.elapsed();
            }
            if self.has_certain_violation(audit) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether a finding fails the run for certain. A warning that `--deny` turns into a
    /// failure does not, because more evidence can make it disappear.
    fn is_certain(&self, finding: &Finding) -> bool {
        let severity = self.engine.plan.policy().get(&finding.kind).copied();
        finding.severity == Severity::Failure && severity.is_none_or(|set| set == Severity::Failure)
    }

    fn has_certain_violation(&self, audit: &Audit<'_>) -> bool {
        let findings = audit.findings(&Work::Unfinished);
        findings.iter().any(|finding| self.is_certain(finding))
    }

    async fn has_failed_client(&mut self, outcome: &Outcome) -> bool {
        let engine = self.engine;
        let began = Instant::now();
        if began < self.next_reread || outcome.faults.is_empty() {
            return false;
        }
        let settled_ms = engine.clock.now().saturating_sub(IN_FLIGHT_MS);
        let history = engine.proxy.inspect(Clone::clone).into();
        let observed = crate::proxy::judge(engine.direct, history, outcome.fault_windows()).await;
        self.next_reread = began + began.elapsed() * REREAD_PARTS;
        let mut findings = observed.iter().flat_map(|observed| &observed.findings);
        findings.any(|finding| self.is_certain(finding) && finding.at_ms < settled_ms)
    }

    /// Pauses the faults while an input has no output although later inputs do. If the output
    /// proves to be lost, sets the audit's `lost_below`.
    async fn wait_for_late_outputs(
        &mut self,
        audit: &mut Audit<'_>,
        source: &mut Source<'_>,
    ) -> Result {
        let engine = self.engine;
        let pause = self.pause(audit.output_topics());
        let before_pause = audit.input_ends();
        let mut first_half = before_pause.clone();
        let began = Instant::now();
        let mut is_announced = false;
        while began.elapsed() < pause {
            let late = audit.passed_over(&before_pause).len();
            if late == 0 || self.has_certain_violation(audit) {
                return Ok(());
            }
            if !engine.sleep(POLL).await || audit.catch_up(source).await.is_err() {
                return Ok(());
            }
            if began.elapsed() < pause / 2 {
                first_half = audit.input_ends();
            }
            if began.elapsed() >= ANNOUNCE_AFTER && !is_announced {
                is_announced = true;
                engine.progress(&format!(
                    "inputs without an output, although later ones have theirs: {late}; waiting up to {} s",
                    pause.as_secs()
                ));
            }
        }
        let lost = audit.passed_over(&before_pause);
        let are_others_on_time = first_half != before_pause && audit.missing(&first_half) == lost;
        if lost.is_empty() || !are_others_on_time || !self.are_committed(&lost).await {
            return Ok(());
        }
        supervise::stop_all(engine).await;
        supervise::expire_dead_clients(engine).await;
        if audit.catch_up(source).await.is_ok() && audit.missing(&before_pause) == lost {
            audit.lost_below = before_pause;
            return Ok(());
        }
        self.paused = PAUSES_MAX;
        engine.instances.start_all().await
    }

    /// Returns how long to wait for a late output. An application that has state files or writes to
    /// further topics may queue records there, so it gets the whole drain timeout.
    fn pause(&self, outputs: &[String]) -> Duration {
        if drain::may_queue_records(self.engine, outputs) {
            self.engine.plan.checks.patience.max(PAUSE)
        } else {
            PAUSE
        }
    }

    async fn are_committed(&self, inputs: &[Place]) -> bool {
        let mut ends = Offsets::new();
        for input in inputs {
            let end = ends.entry(input.partition.clone()).or_default();
            *end = (input.offset + 1).max(*end);
        }
        drain::has_commits(self.engine)
            && drain::backlog(self.engine, &ends)
                .await
                .is_ok_and(|records| records == 0)
    }
}

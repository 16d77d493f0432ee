//! Explains the findings from the history: what led to each, and what would prevent it. Pure.
//!
//! # Invariant
//! An explanation never changes a verdict.

mod advice;
mod story;
mod timeline;

use self::timeline::Timeline;
use crate::{finding::Severity, history::History, outcome::Outcome};

/// Adds to each failure its story (the steps that led to it) and advice, and adds the report's
/// timeline to the outcome.
pub(crate) fn explain(history: &History, outcome: &mut Outcome) {
    let timeline = Timeline::new(history, &outcome.faults);
    for finding in &mut outcome.findings {
        if finding.severity == Severity::Failure {
            story::tell(&timeline, finding);
            if finding.advice.is_none() {
                finding.advice = advice::advise(history, finding);
            }
        }
    }
    let focus_ms = outcome.main_finding().map(|finding| finding.at_ms);
    outcome.events = timeline.sample(focus_ms, outcome.duration_ms);
}

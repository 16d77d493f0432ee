//! Compares the application's output with its output in a run without faults.

use super::{
    reader::{Reader, Source},
    rule::Identity,
    tally::Tally,
};
use crate::{
    error::{ChaosError, Result},
    finding::{Finding, FindingKind},
    outcome::Outcome,
    property::Property,
};

pub(crate) const CLAIM: &str = "the outputs are those of a run without faults, in any order";

/// Reads all records of these topics. The run has started the cluster itself, so every record comes
/// from the application.
pub(crate) async fn read_outputs(source: &mut Source<'_>, topics: Vec<String>) -> Result<Tally> {
    let mut reader = Reader::new(topics, Identity::Whole);
    reader.check_is_stable(source.admin).await?;
    reader.catch_up(source).await?;
    Ok(reader.tally)
}

/// Compares `outputs` with `baseline`, the outputs of a run without faults. If they differ, awaits
/// `second_baseline`, another run without faults, to rule out that the application is simply not
/// deterministic.
pub(crate) async fn compare(
    baseline: &Tally,
    outputs: &Tally,
    second_baseline: impl Future<Output = Result<Tally>>,
    outcome: &mut Outcome,
) -> Result {
    if baseline.records().is_empty() {
        return Err(ChaosError(
            "--baseline has nothing to compare: the run without faults wrote no record".to_owned(),
        ));
    }
    let difference = baseline.compare(outputs);
    if difference.example().is_some()
        && let Some(example) = baseline.compare(&second_baseline.await?).example()
    {
        return Err(ChaosError(format!(
            "two runs without faults already differ (first: {example}), so use --expect or --check instead of --baseline"
        )));
    }
    let mut kinds = Vec::new();
    for (kind, records, what) in [
        (
            FindingKind::Missing,
            difference.missing,
            "of a run without faults are missing",
        ),
        (
            FindingKind::Repeated,
            difference.repeated,
            "are repeats that a run without faults lacks",
        ),
        (
            FindingKind::Changed,
            difference.unexpected,
            "do not occur in a run without faults",
        ),
    ] {
        if let Some(first) = records.first() {
            let count = records.len() as u64;
            let description = format!("{count} of the outputs {what}. The first is {first}.");
            outcome.findings.push(Finding {
                count,
                ..Finding::new(kind, outcome.duration_ms, description)
            });
            kinds.push(kind);
        }
    }
    let extent = format!("{} records", baseline.records().len());
    outcome
        .properties
        .push(Property::new(CLAIM, &kinds).with_extent(extent));
    Ok(())
}

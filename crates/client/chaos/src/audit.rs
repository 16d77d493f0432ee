//! Compares the application's output with its input, or with its output in a run without faults.
//!
//! # Invariant
//! A comparison that matched no record, or could not read or recognize all of them, does not pass.

mod reader;
mod rule;
mod tally;

use ottla_client::{Admin, ConfigResource};

pub use self::rule::Expectation;
use self::{reader::Reader, rule::Identity, tally::Records};
pub(crate) use self::{
    reader::{Offsets, Source, ends},
    rule::Guarantee,
    tally::{Example, Tally},
};
use crate::{
    error::{ChaosError, Context, Result},
    finding::{Finding, FindingKind},
    outcome::Outcome,
};

const FIX_MISSING: &str = "Commit an offset only after the outputs of all earlier records are acknowledged, and check the result of every send.";
const FIX_REPEATED: &str = "Commit the offsets in the transaction that writes the outputs, with the consumer's group metadata.";

/// Follows one rule of `--expect`.
pub(crate) struct Audit<'a> {
    rule: &'a Expectation,
    input: Reader,
    output: Reader,
}

impl<'a> Audit<'a> {
    /// Begins at the present ends of the rule's topics.
    pub(crate) async fn begin(rule: &'a Expectation, admin: &Admin) -> Result<Audit<'a>> {
        let mut input = Reader::new(vec![rule.input.clone()], rule.input_id.clone());
        let mut output = Reader::new(rule.outputs.clone(), rule.output_id.clone());
        for reader in [&mut input, &mut output] {
            reader.positions = ends(admin, &reader.names()).await?;
        }
        Ok(Audit {
            rule,
            input,
            output,
        })
    }

    /// Reads on, and returns how many inputs below `due_below` have no output yet.
    pub(crate) async fn missing(
        &mut self,
        source: &mut Source<'_>,
        due_below: &Offsets,
    ) -> Result<u64> {
        // In this order, so that every output's input is read too.
        self.output.catch_up(source, &Offsets::new()).await?;
        self.input.catch_up(source, due_below).await?;
        Ok(self.input.tally.compare(&self.output.tally).missing.count)
    }

    /// Judges the topics of an application that has stopped. `story` tells of an input record.
    pub(crate) async fn judge(
        mut self,
        source: &mut Source<'_>,
        due_below: &Offsets,
        story: &dyn Fn(&Example) -> Vec<String>,
        outcome: &mut Outcome,
    ) -> Result {
        self.output.check_is_stable(source.admin).await?;
        self.missing(source, due_below).await?;
        let Expectation {
            input,
            guarantee,
            input_id,
            output_id,
            ..
        } = self.rule;
        let (output, inputs) = (
            self.rule.outputs.join(" or "),
            self.input.tally.records + self.input.unidentified,
        );
        let difference = self.input.tally.compare(&self.output.tally);
        if difference.matched == 0 {
            let outputs = self.output.tally.records + self.output.unidentified;
            return Err(ChaosError(format!(
                "--expect matches nothing: no {input_id} of the {inputs} records in {input} is the {output_id} of one of the {outputs} in {output}"
            )));
        }
        if let count @ 1.. = self.input.unidentified {
            outcome
                .gaps
                .push(format!("{count} records of {input} have no {input_id}"));
        }
        if let count @ 1.. = self.input.tally.ambiguous() {
            outcome.gaps.push(format!("{count} records of {input} have the {input_id} of another, so a repeat can hide a loss: give --expect a unique id"));
        }
        for topic in &self.rule.outputs {
            let configs = source
                .admin
                .describe_configs(&ConfigResource::Topic(topic.clone()))
                .await
                .context("describe a topic")?;
            let policy = configs
                .get("cleanup.policy")
                .and_then(|entry| entry.value.as_deref());
            if policy.is_some_and(|policy| policy.contains("compact")) {
                return Err(ChaosError(format!(
                    "--expect cannot count the records of {topic}, which is compacted"
                )));
            }
        }
        let mut report = |kind, records: &Records, what: String, fix, ending: String| {
            if let Some((finding, example)) =
                finding(kind, records, &what, fix, outcome).zip(records.example.as_ref())
            {
                let story = story(example)
                    .into_iter()
                    .chain([format!("    end  {ending}")])
                    .collect();
                outcome.findings.push(Finding { story, ..finding });
            }
        };
        report(
            FindingKind::Missing,
            &difference.missing,
            format!("of {inputs} records of {input} never reached {output}"),
            FIX_MISSING,
            format!("it was never written to {output}"),
        );
        let how = match guarantee {
            Guarantee::ExactlyOnce => {
                report(
                    FindingKind::Repeated,
                    &difference.repeated,
                    format!("of the records in {output} are repeats"),
                    FIX_REPEATED,
                    format!("it is in {output} more than once"),
                );
                "exactly once"
            }
            Guarantee::AtLeastOnce => "at least once",
        };
        let what = format!("of the records in {output} have no input in {input} from this run");
        let unexpected = finding(
            FindingKind::Unexpected,
            &difference.unexpected,
            &what,
            "Read only committed records, and check the id that --expect follows.",
            outcome,
        );
        outcome.findings.extend(unexpected);
        outcome.checked.push(format!(
            "whether each of {inputs} records of {input} is in {output} {how}"
        ));
        Ok(())
    }
}

/// Counts all records of these topics, on a cluster that the run has started.
pub(crate) async fn read_outputs(source: &mut Source<'_>, topics: Vec<String>) -> Result<Tally> {
    let mut reader = Reader::new(topics, Identity::Whole);
    reader.check_is_stable(source.admin).await?;
    reader.catch_up(source, &Offsets::new()).await?;
    Ok(reader.tally)
}

/// Judges `outputs` by those of a run without faults. If they differ, `second_baseline` gives those of another.
pub(crate) async fn compare_with_baseline(
    baseline: &Tally,
    outputs: &Tally,
    second_baseline: impl Future<Output = Result<Tally>>,
    outcome: &mut Outcome,
) -> Result {
    if baseline.records == 0 {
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
    for (kind, records, what, fix) in [
        (
            FindingKind::Missing,
            &difference.missing,
            "of the outputs of a run without faults are missing",
            FIX_MISSING,
        ),
        (
            FindingKind::Repeated,
            &difference.repeated,
            "of the outputs are repeats that a run without faults lacks",
            FIX_REPEATED,
        ),
        (
            FindingKind::Changed,
            &difference.unexpected,
            "of the outputs do not occur in a run without faults",
            "Store the application's state together with its offsets.",
        ),
    ] {
        let found = finding(kind, records, what, fix, outcome);
        outcome.findings.extend(found);
    }
    outcome.checked.push(format!(
        "the output against the {} records of a run without faults",
        baseline.records
    ));
    Ok(())
}

fn finding(
    kind: FindingKind,
    records: &Records,
    what: &str,
    fix: &str,
    outcome: &Outcome,
) -> Option<Finding> {
    let description = format!(
        "{} {what} (first: {}).",
        records.count,
        records.example.as_ref()?
    );
    Some(Finding {
        count: records.count,
        ..Finding::new(kind, outcome.duration_ms, description, fix)
    })
}

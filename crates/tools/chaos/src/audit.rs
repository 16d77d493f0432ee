//! Compares the application's output with its input.
//!
//! # Invariant
//! A comparison does not pass if it matched no record, or if some record could not be read or
//! identified.

pub(crate) mod baseline;
mod order;
mod reader;
mod rule;
mod tally;

use ottla_client::{Admin, ConfigResource};

pub use self::rule::Expectation;
use self::{order::Inversion, reader::Reader, rule::Identity, tally::Record};
pub(crate) use self::{
    reader::{Offsets, Source, ends},
    rule::Guarantee,
    tally::Tally,
};
use crate::{
    error::{ChaosError, Context, Result},
    finding::{Finding, FindingKind, FollowedRecord},
    history::Place,
    outcome::Outcome,
    output::split_words,
    property::Property,
};

/// Why a property that needs the application's final results was not checked.
pub(crate) const UNFINISHED: &str = "the run ended with work left";

/// How far the application has got with its work.
pub(crate) enum Work {
    /// The inputs below these offsets must have their outputs.
    Finished(Offsets),
    Unfinished,
}

/// Reads the input and output topics of one `--expect` rule during a run, and checks the rule.
pub(crate) struct Audit<'a> {
    rule: &'a Expectation,
    input: Reader,
    output: Reader,
    /// Below these offsets, an input without an output is lost, however far the work has got.
    pub lost_below: Offsets,
    /// The read error that ended the last wait for the application's outputs too early.
    pub wait_error: Option<ChaosError>,
}

impl<'a> Audit<'a> {
    /// Starts at the current end offsets of the rule's topics, so that earlier records are ignored.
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
            lost_below: Offsets::new(),
            wait_error: None,
        })
    }

    /// Reads the new records of the rule's topics.
    ///
    /// # Errors
    /// A topic cannot be read, or an output topic is compacted and so may have lost records.
    pub(crate) async fn catch_up(&mut self, source: &mut Source<'_>) -> Result {
        for topic in &self.rule.outputs {
            let resource = ConfigResource::Topic(topic.clone());
            let configs = source
                .admin
                .describe_configs(&resource)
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
        // Read the outputs first, so that the input of every output that was read is read too.
        self.output.catch_up(source).await?;
        self.input.catch_up(source).await
    }

    pub(crate) fn output_topics(&self) -> &[String] {
        &self.rule.outputs
    }

    /// Returns the rule's output topics and its input topic.
    pub(crate) fn topics(&self) -> Vec<String> {
        let mut topics = self.rule.outputs.clone();
        topics.push(self.rule.input.clone());
        topics
    }

    /// Returns the offsets up to which the input has been read.
    pub(crate) fn input_ends(&self) -> Offsets {
        self.input.positions.clone()
    }

    /// Returns the inputs below `ends` that have no output yet.
    pub(crate) fn missing(&self, ends: &Offsets) -> Vec<Place> {
        places_below(&self.input.tally.compare(&self.output.tally).missing, ends)
    }

    /// Returns the inputs below `ends` that have no output, although a later input of the same
    /// partition has an output.
    pub(crate) fn passed_over(&self, ends: &Offsets) -> Vec<Place> {
        places_below(&self.input.tally.passed_over(&self.output.tally), ends)
    }

    /// Checks the rule after the application has stopped, and adds the findings, properties and
    /// gaps to `outcome`.
    pub(crate) async fn judge(
        mut self,
        source: &mut Source<'_>,
        work: &Work,
        outcome: &mut Outcome,
    ) {
        let read = match work {
            Work::Finished(ends) => {
                let read = self.read_final_records(source, &mut outcome.gaps).await;
                read.and_then(|()| self.check_wait_was_complete(ends))
            }
            Work::Unfinished => self.catch_up(source).await,
        };
        let findings = if read.is_ok() {
            self.findings(work)
        } else {
            Vec::new()
        };
        let is_comparable =
            read.is_ok() && self.input.unidentified == 0 && self.input.tally.ambiguous() == 0;
        let obstacle = match work {
            Work::Unfinished => Some(UNFINISHED),
            Work::Finished(_) => (!is_comparable).then_some("the records cannot be compared"),
        };
        for mut property in self.properties(work, obstacle) {
            // Keep only the kinds that this rule has found, so that a finding of another `--expect`
            // rule cannot refute this rule's properties.
            property
                .refuted_by
                .retain(|kind| findings.iter().any(|found| found.kind == *kind));
            outcome.properties.push(property);
        }
        let at_ms = outcome.duration_ms;
        outcome
            .findings
            .extend(findings.into_iter().map(|found| Finding { at_ms, ..found }));
        outcome.gaps.extend(read.err().map(|error| error.0));
    }

    /// Fails if outputs are missing and a read error ended the wait for them. The application was
    /// then stopped early, so it may only have been slow.
    fn check_wait_was_complete(&self, ends: &Offsets) -> Result {
        match &self.wait_error {
            Some(error) if !self.missing(ends).is_empty() => Err(ChaosError(format!(
                "the wait for the application's outputs ended early: {error}"
            ))),
            Some(_) | None => Ok(()),
        }
    }

    async fn read_final_records(
        &mut self,
        source: &mut Source<'_>,
        gaps: &mut Vec<String>,
    ) -> Result {
        self.output.check_is_stable(source.admin).await?;
        self.catch_up(source).await?;
        let Expectation {
            input,
            input_id,
            output_id,
            ..
        } = self.rule;
        if self.input.tally.compare(&self.output.tally).matched == 0 {
            return Err(ChaosError(format!(
                "--expect matches nothing: no {input_id} of the {} records in {input} is the {output_id} of one of the {} in {}",
                self.input.count(),
                self.output.count(),
                self.rule.outputs.join(" or ")
            )));
        }
        if let count @ 1.. = self.input.unidentified {
            gaps.push(format!("{count} records of {input} have no {input_id}"));
        }
        if let count @ 1.. = self.input.tally.ambiguous() {
            gaps.push(format!(
                "{count} records of {input} have the {input_id} of another, so a repeat can \
                 hide a loss: give --expect a unique id"
            ));
        }
        Ok(())
    }

    /// Returns whether an input must have its output by now.
    fn is_due(&self, input: &Record, work: &Work) -> bool {
        let place = &input.place;
        let is_finished = match work {
            Work::Finished(ends) => place.is_below(ends) || !ends.contains_key(&place.partition),
            Work::Unfinished => false,
        };
        is_finished || place.is_below(&self.lost_below)
    }

    /// Says how many inputs were checked for an output.
    fn extent(&self, work: &Work) -> String {
        let mut pending = self.input.tally.compare(&self.output.tally).missing;
        pending.retain(|record| !self.is_due(record, work));
        let checked = self.input.count() - pending.len();
        match pending.len() {
            0 => format!("{checked} records"),
            late => format!(
                "{checked} records; not checked: {late} without an output that arrived after the faults"
            ),
        }
    }

    /// Returns the violations of the rule among the records that have been read.
    pub(crate) fn findings(&self, work: &Work) -> Vec<Finding> {
        let input = &self.rule.input;
        let output = self.rule.outputs.join(" or ");
        let is_due = |record: &Record| self.is_due(record, work);
        let mut difference = self.input.tally.compare(&self.output.tally);
        difference.missing.retain(|record| is_due(record));
        if self.rule.guarantee == Guarantee::AtLeastOnce {
            difference.repeated.clear();
        }
        let mut findings = Vec::new();
        for (kind, records, what) in [
            (
                FindingKind::Missing,
                difference.missing,
                format!("in {input} never reached {output}"),
            ),
            (
                FindingKind::Repeated,
                difference.repeated,
                format!("in {output} repeated the output of a record in {input}"),
            ),
            (
                FindingKind::Unexpected,
                difference.unexpected,
                format!("in {output} had no input in {input} from this run"),
            ),
        ] {
            if let Some(first) = records.first() {
                let description = format!(
                    "{} of the records {what}. The first is {first}.",
                    records.len()
                );
                findings.push(self.finding(kind, records.len(), description, &[first]));
            }
        }
        if !self.rule.is_ordered {
            return findings;
        }
        let mut order = order::check(&self.input.tally, &self.output.tally);
        let is_final = |inversion: &Inversion<'_>| {
            matches!(work, Work::Finished(_)) && is_due(inversion.newer)
        };
        order
            .overtaken
            .extend(order.unresolved.into_iter().filter(is_final));
        order.stale.retain(is_final);
        for (kind, inversions, what) in [
            (
                FindingKind::OutOfOrder,
                order.overtaken,
                format!("records in {input} reached {output} after a newer one with the same key"),
            ),
            (
                FindingKind::StaleValue,
                order.stale,
                format!("keys in {output} ended with an older value than their newest"),
            ),
        ] {
            if let Some(Inversion { older, newer }) = inversions.first() {
                let description = format!(
                    "{} of the {what} (--unordered accepts that). The first is {older}, which came after {newer}.",
                    inversions.len()
                );
                findings.push(self.finding(kind, inversions.len(), description, &[older, newer]));
            }
        }
        findings
    }

    fn finding(
        &self,
        kind: FindingKind,
        count: usize,
        description: String,
        examples: &[&Record],
    ) -> Finding {
        let follow = |record: &&Record| follow(record, &self.input.tally, &self.output.tally);
        Finding {
            count: count as u64,
            records: examples.iter().map(follow).collect(),
            ..Finding::new(kind, 0, description)
        }
    }

    /// Returns the properties that the rule claims. If `obstacle` is set, all are marked as not
    /// checked for that reason.
    fn properties(&self, work: &Work, obstacle: Option<&str>) -> Vec<Property> {
        let input = &self.rule.input;
        let output = self.rule.outputs.join(" or ");
        let complete = Property::new(
            format!("each record of {input} reaches {output}"),
            &[FindingKind::Missing],
        );
        let mut properties = vec![complete.unless(obstacle).with_extent(self.extent(work))];
        if self.rule.guarantee == Guarantee::ExactlyOnce {
            let claim = format!("no record of {input} reaches {output} twice");
            properties.push(Property::new(claim, &[FindingKind::Repeated]).unless(obstacle));
        }
        let order = order::check(&self.input.tally, &self.output.tally);
        for (claim, kind) in [
            (
                format!("each key keeps its order in {output}"),
                FindingKind::OutOfOrder,
            ),
            (
                format!("each key ends with its newest value in {output}"),
                FindingKind::StaleValue,
            ),
        ] {
            let property = Property::new(claim, &[kind])
                .unless((!self.rule.is_ordered).then_some("--unordered"))
                .unless(obstacle)
                .unless(
                    (order.scattered_keys > 0)
                        .then_some("a key's outputs are in several partitions"),
                )
                .unless((order.keys == 0).then_some("no key repeats in both input and output"));
            properties.push(property.with_extent(format!("{} keys", order.keys)));
        }
        properties
    }
}

/// Finds the first record of these topics whose JSON field `id` occurs as a word in `lines`. Words
/// that are plain numbers are ignored, because they are more often counts than ids.
pub(crate) async fn find_mentioned(
    source: &mut Source<'_>,
    topics: Vec<String>,
    lines: &[String],
) -> Option<FollowedRecord> {
    let mut reader = Reader::new(topics, Identity::Json("id".to_owned()));
    reader.catch_up(source).await.ok()?;
    let words = lines.iter().flat_map(|line| split_words(line));
    let mut ids = words.filter(|word| word.parse::<i64>().is_err());
    let record = ids.find_map(|id| reader.tally.only(tally::hash(id.as_bytes())))?;
    Some(follow(record, &reader.tally, &Tally::default()))
}

fn follow(record: &Record, inputs: &Tally, outputs: &Tally) -> FollowedRecord {
    let own = outputs
        .records()
        .iter()
        .filter(|output| output.id == record.id);
    let mut later = inputs.records().iter().filter(|input| {
        input.place.partition == record.place.partition && input.place.offset > record.place.offset
    });
    FollowedRecord {
        name: record.name.clone(),
        input: record.place.clone(),
        outputs: own.map(|output| output.place.clone()).collect(),
        next_output: later.find_map(|input| Some(outputs.first(input.id)?.place.clone())),
    }
}

fn places_below(records: &[&Record], ends: &Offsets) -> Vec<Place> {
    let places = records.iter().map(|record| &record.place);
    places
        .filter(|place| place.is_below(ends))
        .cloned()
        .collect()
}

#[cfg(test)]
mod tests {
    use ottla_client::TopicPartition;

    use super::*;

    #[test]
    fn a_missing_output_gives_no_verdict_if_a_read_error_ended_the_wait_for_it() {
        let rule: Expectation = "in:out:at-least-once".parse().unwrap();
        let reader = |letters| Reader {
            tally: Tally::of_letters(letters),
            ..Reader::new(Vec::new(), Identity::Value)
        };
        let mut audit = Audit {
            rule: &rule,
            input: reader("ab"),
            output: reader("a"),
            lost_below: Offsets::new(),
            wait_error: None,
        };
        let ends = Offsets::from([(TopicPartition::new("t", 0), 2)]);
        assert!(audit.check_wait_was_complete(&ends).is_ok());
        audit.wait_error = Some(ChaosError("timed out".to_owned()));
        assert!(audit.check_wait_was_complete(&ends).is_err());
        audit.output = reader("ab");
        assert!(audit.check_wait_was_complete(&ends).is_ok());
    }
}

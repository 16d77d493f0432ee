//! The options that select records, and the decoding that they need.

use std::{collections::BTreeSet, fmt, str::FromStr, time::Duration};

use clap::Args;
use ottla_client::{ConsumerRecord, TopicPartition};
use ottla_record_text::Part;
use ottla_records::{Header, Record};
use ottla_search::{CONDITION_SYNTAX, Condition, Filter, Searchable, Text, Verdict};

use crate::{
    decode::{Framed, Schemas},
    failure::{Failure, Outcome},
    text::counted,
    time::{parse_duration, parse_timestamp_or_age, show_timestamp},
};

/// The filters, which are those of the console.
#[derive(Debug, Args)]
#[group(id = "filters")]
pub(crate) struct FilterArguments {
    /// Only records with exactly this key
    #[arg(long, help_heading = "Filters")]
    key: Option<String>,
    /// Only records with this text in the key, the value or a header's value
    #[arg(long, value_name = "TEXT", help_heading = "Filters")]
    contains: Option<String>,
    /// Only records with such a header: `source`, `source=web` or `attempts>3` (repeatable)
    #[arg(long = "header", short = 'H', value_name = "CONDITION", value_parser = parse_condition, help_heading = "Filters")]
    headers: Vec<Condition>,
    /// Only JSON, Avro or Protobuf values with such a field: `customer.id=42` or `amount>800`
    /// (repeatable)
    #[arg(long = "field", value_name = "CONDITION", value_parser = parse_condition, help_heading = "Filters")]
    fields: Vec<Condition>,
    /// Only records up to this timestamp or age
    #[arg(long, value_name = "TIME", help_heading = "Filters")]
    pub(crate) until: Option<Moment>,
}

impl FilterArguments {
    /// Returns the filter for these options and the time of `--since`.
    pub(crate) fn filter(&self, since: Option<Moment>) -> Outcome<Filter> {
        let [since, until] = [since, self.until].map(|moment| moment.map(|moment| moment.millis));
        let times = since.unwrap_or(i64::MIN)..=until.unwrap_or(i64::MAX);
        if times.is_empty() {
            return Err(Failure::usage(format!(
                "--since ({}) is later than --until ({})",
                show_timestamp(*times.start()),
                show_timestamp(*times.end())
            )));
        }
        Ok(Filter {
            times,
            text: self.contains.as_deref().map(Text::new),
            key: self.key.clone(),
            headers: self.headers.clone(),
            fields: self.fields.clone(),
        })
    }

    /// Describes the filter in a way that is the same for each run of one command line.
    pub(crate) fn conditions(&self, since: Option<Moment>) -> Outcome<BTreeSet<String>> {
        let mut conditions = self.filter(since)?.conditions();
        conditions.extend(since.map(|moment| format!("since {moment}")));
        conditions.extend(self.until.map(|moment| format!("until {moment}")));
        Ok(conditions)
    }
}

fn parse_condition(text: &str) -> Result<Condition, String> {
    Condition::parse(text).map_err(|reason| format!("{reason} {CONDITION_SYNTAX}"))
}

/// A time that was given as a timestamp or as an age.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    pub(crate) millis: i64,
    pub(crate) age: Option<Duration>,
}

impl FromStr for Moment {
    type Err = String;

    fn from_str(text: &str) -> Result<Moment, String> {
        Ok(Moment {
            millis: parse_timestamp_or_age(text)?,
            age: parse_duration(text).ok(),
        })
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.age {
            Some(age) => write!(f, "{} ms ago", age.as_millis()),
            None => write!(f, "{}", self.millis),
        }
    }
}

/// What happens to a record that the filter cannot judge, because it cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unjudged {
    /// It is counted and left out, even if the registry has failed. Binary data can look as if it
    /// had a schema id, on a cluster that has no registry.
    Tolerate,
    /// It is named, counted and left out, but a failure of the registry stops the command.
    Skip,
    /// It stops the command.
    Stop,
}

/// Filters records, and decodes what the filter or the output needs.
pub(crate) struct Selector {
    pub(crate) filter: Filter,
    schemas: Schemas,
    /// The parts that the output shows decoded.
    printed: &'static [Part],
    policy: Unjudged,
    unjudged: u64,
}

/// The key and the value of a record, if they are to be shown decoded.
pub(crate) type Selected<'a> = [Option<Framed<'a>>; 2];

impl Selector {
    pub(crate) fn new(
        filter: Filter,
        schemas: Schemas,
        printed: &'static [Part],
        policy: Unjudged,
    ) -> Selector {
        Selector {
            filter,
            schemas,
            printed,
            policy,
            unjudged: 0,
        }
    }

    /// Returns `None` if the record does not match.
    pub(crate) async fn select<'a>(
        &mut self,
        partition: &TopicPartition,
        record: &Record<'a>,
    ) -> Outcome<Option<Selected<'a>>> {
        let mut parts = [None, None];
        for part in Part::BOTH {
            if (self.filter.reads(part) || self.printed.contains(&part))
                && let Some(frame) = part.frame(record)
            {
                let found = match self.schemas.find(&partition.topic, part, frame.id).await {
                    Err(failure) if self.policy != Unjudged::Tolerate => return Err(failure),
                    found => found,
                };
                parts[part as usize] = Some(Framed::new(frame, found));
            }
        }
        let mut problem = None;
        let verdict = self.filter.judge(record, |part| {
            match parts[part as usize].as_ref().map(Framed::decoded) {
                None => Searchable::AsStored,
                Some(Ok((_, json))) => Searchable::Decoded(json.into()),
                Some(Err(reason)) => {
                    problem = Some((part, reason));
                    Searchable::Undecodable
                }
            }
        });
        let explain = |part: Part, reason: &str| {
            let offset = record.offset;
            format!(
                "{partition} offset {offset}: {} not decoded: {reason}",
                part.name()
            )
        };
        if let (Verdict::Unknown, Some((part, reason))) = (verdict, problem) {
            self.on_unjudged(&explain(part, reason))?;
        }
        if verdict != Verdict::Match {
            return Ok(None);
        }
        for (part, framed) in Part::BOTH.into_iter().zip(&mut parts) {
            framed.take_if(|_| !self.printed.contains(&part));
            if let Some(Err(reason)) = framed.as_ref().map(Framed::decoded) {
                eprintln!("ottla: {}", explain(part, reason));
            }
        }
        Ok(Some(parts))
    }

    fn on_unjudged(&mut self, explanation: &str) -> Outcome {
        if self.policy == Unjudged::Stop {
            return Err(
                Failure::failed(format!("the filter cannot judge {explanation}"))
                    .hint("--skip-invalid leaves out such records, and counts them"),
            );
        }
        if self.unjudged == 0 || self.policy == Unjudged::Skip {
            eprintln!("ottla: the filter cannot judge {explanation}");
        }
        self.unjudged += 1;
        Ok(())
    }

    /// Says how many records the filter could not judge, and returns that number.
    pub(crate) fn report_unjudged(&self) -> u64 {
        if self.unjudged > 0 {
            let records = counted(self.unjudged, "record");
            eprintln!("ottla: left out {records} that the filter could not decode and judge");
        }
        self.unjudged
    }
}

pub(crate) fn borrowed(record: &ConsumerRecord) -> Record<'_> {
    let headers = record.headers.iter().map(|(key, value)| Header {
        key,
        value: value.as_deref(),
    });
    Record {
        offset: record.offset,
        timestamp: record.timestamp,
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        headers: headers.collect(),
    }
}

//! The options of `ottla consume` that select records, and the decoding that precedes them.

use std::borrow::Cow;

use clap::Args;
use ottla_client::ConsumerRecord;
use ottla_records::{Header, Record};
use ottla_search::{CONDITION_SYNTAX, Condition, Filter, Text, Undecoded};

use super::decode::{Decoded, Decoder};
use crate::{
    failure::{Failure, Outcome},
    time::{parse_timestamp_or_age, show_timestamp},
};

/// The filters, which are those of the console. They cannot be used with `--group`, because the
/// group would commit records that were not printed.
#[derive(Debug, Args)]
#[group(conflicts_with = "group")]
pub(super) struct FilterArguments {
    /// Print only records with exactly this key
    #[arg(long, help_heading = "Filters")]
    key: Option<String>,
    /// Print only records with this text in the key, the value or a header's value
    #[arg(long, value_name = "TEXT", help_heading = "Filters")]
    contains: Option<String>,
    /// Print only records with such a header: `source`, `source=web` or `attempts>3` (repeatable)
    #[arg(long = "header", short = 'H', value_name = "CONDITION", value_parser = parse_condition, help_heading = "Filters")]
    headers: Vec<Condition>,
    /// Print only JSON values with such a field: `customer.id=42` or `amount>800` (repeatable)
    #[arg(long = "field", value_name = "CONDITION", value_parser = parse_condition, help_heading = "Filters")]
    fields: Vec<Condition>,
    /// Print only records up to this timestamp or age. Implies --until-end, and --from-beginning if
    /// no start is given
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp_or_age, help_heading = "Filters")]
    pub(super) until: Option<i64>,
}

impl FilterArguments {
    /// Returns the filter for these options and the time of `--since`.
    pub(super) fn filter(&self, since: Option<i64>) -> Outcome<Filter> {
        let times = since.unwrap_or(i64::MIN)..=self.until.unwrap_or(i64::MAX);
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
}

fn parse_condition(text: &str) -> Result<Condition, String> {
    Condition::parse(text).map_err(|reason| format!("{reason} {CONDITION_SYNTAX}"))
}

/// Decodes records if `--decode` is given, and then filters them.
pub(super) struct Selector {
    pub(super) filter: Filter,
    pub(super) decoder: Option<Decoder>,
    pub(super) prints_key: bool,
}

impl Selector {
    /// Returns the record as it is to be printed, or `None` if it does not match.
    pub(super) async fn select<'a>(
        &mut self,
        record: &'a ConsumerRecord,
    ) -> Outcome<Option<(Cow<'a, ConsumerRecord>, Decoded)>> {
        let (record, decoded) = match &mut self.decoder {
            None => (Cow::Borrowed(record), Decoded::default()),
            Some(decoder) => {
                let compares_key = self.filter.key.is_some() || self.filter.text.is_some();
                let needs_key = self.prints_key || compares_key;
                let (record, decoded) = decoder.decode(record, needs_key).await?;
                (Cow::Owned(record), decoded)
            }
        };
        let matches = self.filter.matches(&borrowed(&record), &mut Undecoded);
        Ok(matches.then_some((record, decoded)))
    }
}

fn borrowed(record: &ConsumerRecord) -> Record<'_> {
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

//! Splits an input line into headers, key and value, as Kafka's `LineMessageReader` does.

use std::sync::Arc;

use bytes::Bytes;
use ottla_client::ProducerRecord;
use regex::bytes::Regex;

use crate::{
    failure::{Failure, Outcome},
    scripts::{
        error::{Error, Result},
        java::{is_true, properties},
        options::Options,
    },
};

pub(super) struct LineFormat {
    topic: Arc<str>,
    /// The text that ends the headers of a line; `None` unless `parse.headers` is set.
    headers_delimiter: Option<String>,
    headers_separator: Regex,
    headers_key_separator: String,
    /// The text that ends the key of a line; `None` unless `parse.key` is set.
    key_separator: Option<String>,
    null_marker: Option<String>,
    /// Whether a missing separator means that the line has no key or headers, instead of being an
    /// error (`ignore.error`).
    ignores_errors: bool,
}

impl LineFormat {
    pub(super) fn new(options: &Options) -> Result<LineFormat> {
        if let Some(class) = options.value("line-reader")
            && !class.ends_with("kafka.tools.LineMessageReader")
            && class != "kafka.tools.ConsoleProducer$LineMessageReader"
        {
            return Err(Error::Usage(format!(
                "--line-reader {class} is not supported: there is no JVM."
            )));
        }
        let topic = options.required("topic")?.into();
        let mut properties = properties(options, "reader-config", "reader-property")?;
        let mut flag = |key| properties.remove(key).is_some_and(|value| is_true(&value));
        let has_key = flag("parse.key");
        let has_headers = flag("parse.headers");
        let ignores_errors = flag("ignore.error");
        let null_marker = properties.remove("null.marker");
        let mut text = |key, default: &str| properties.remove(key).unwrap_or(default.to_owned());
        let key_separator = text("key.separator", "\t");
        let delimiter = text("headers.delimiter", "\t");
        let separator = text("headers.separator", ",");
        let pair_separator = text("headers.key.separator", ":");
        for key in properties.keys() {
            eprintln!("Warning: the reader property {key} has no effect.");
        }
        if delimiter == separator || delimiter == pair_separator || separator == pair_separator {
            return Err(Error::usage(
                "headers.delimiter, headers.separator and headers.key.separator may not be equal",
            ));
        }
        let separators = [&key_separator, &delimiter, &separator, &pair_separator];
        if null_marker
            .as_ref()
            .is_some_and(|marker| separators.contains(&marker))
        {
            return Err(Error::usage("null.marker and a separator may not be equal"));
        }
        Ok(LineFormat {
            topic,
            headers_delimiter: has_headers.then_some(delimiter),
            headers_separator: Regex::new(&separator)
                .map_err(|error| Error::Usage(format!("headers.separator: {error}")))?,
            headers_key_separator: pair_separator,
            key_separator: has_key.then_some(key_separator),
            null_marker,
            ignores_errors,
        })
    }

    pub(super) fn record(&self, line: &Bytes, number: u64) -> Outcome<ProducerRecord> {
        let mut rest = &line[..];
        let mut take = |separator: &Option<String>, name: &str| {
            let Some(separator) = separator else {
                return Ok(None);
            };
            match split_once(rest, separator) {
                Some((part, after)) => {
                    rest = after;
                    Ok(self.nullable(line, part))
                }
                None if self.ignores_errors => Ok(None),
                None => {
                    let line = String::from_utf8_lossy(line);
                    Err(Failure::failed(format!(
                        "No {name} found on line number {number}: '{line}'"
                    )))
                }
            }
        };
        let headers = take(&self.headers_delimiter, "headers delimiter")?;
        let mut record = ProducerRecord::to(Arc::clone(&self.topic));
        record.key = take(&self.key_separator, "key separator")?;
        record.value = self.nullable(line, rest);
        if let Some(headers) = headers {
            record.headers = self.headers(&headers, number)?;
        }
        Ok(record)
    }

    fn headers(&self, text: &Bytes, number: u64) -> Outcome<Vec<(String, Option<Bytes>)>> {
        let mut pairs = Vec::from_iter(self.headers_separator.split(text));
        while !text.is_empty() && pairs.pop_if(|pair| pair.is_empty()).is_some() {}
        let name = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let headers = pairs.into_iter().map(|pair| {
            match split_once(pair, &self.headers_key_separator) {
                Some((key, _)) if self.nullable(text, key).is_none() => Err(Failure::failed(format!(
                    "A header key on line number {number} is the null marker, but cannot be null"
                ))),
                Some((key, value)) => Ok((name(key), self.nullable(text, value))),
                None if self.ignores_errors => Ok((name(pair), None)),
                None => Err(Failure::failed(format!(
                    "No header key separator found in pair '{}' on line number {number}",
                    name(pair)
                ))),
            }
        });
        headers.collect()
    }

    fn nullable(&self, whole: &Bytes, part: &[u8]) -> Option<Bytes> {
        let is_null = self
            .null_marker
            .as_ref()
            .is_some_and(|marker| marker.as_bytes() == part);
        (!is_null).then(|| whole.slice_ref(part))
    }
}

fn split_once<'a>(text: &'a [u8], separator: &str) -> Option<(&'a [u8], &'a [u8])> {
    let at = memchr::memmem::find(text, separator.as_bytes())?;
    Some((&text[..at], &text[at + separator.len()..]))
}

//! The form that produces one record, optionally prefilled with a copy of an existing record.

use askama::Template;
use axum::{
    Form,
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use ottla_access::{Operation, Resource};
use ottla_client::{DeliveryError, Producer, ProducerConfig, ProducerRecord};
use serde::Deserialize;

use super::{
    cursor::{Cursor, Position},
    decode::{Decoded, Encoding, Part, printable, registry_snapshot},
    scan::Scan,
    search::TopicRequest,
};
use crate::{
    context::Context,
    error::{PageError, render},
    format::indent,
    state::CALL_TIMEOUT,
};

/// How the text of a form field becomes bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Input {
    #[default]
    Text,
    /// JSON, encoded with the latest schema of the topic's subject.
    Schema,
    Hex,
    Null,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ProduceForm {
    key: String,
    key_format: Input,
    value: String,
    value_format: Input,
    /// The record's headers, with one `name=value` on each line.
    headers: String,
    partition: String,
}

#[derive(Template)]
#[template(path = "produce.html")]
struct ProducePage<'a> {
    cx: &'a Context,
    topic: &'a str,
    draft: &'a ProduceForm,
    /// A CSS class and a message.
    notice: Option<(&'a str, &'a str)>,
}

pub(super) async fn form(
    request: TopicRequest,
    Form(position): Form<Position>,
) -> Result<Response, PageError> {
    let cx = request.cx.clone();
    let show = move || {
        let TopicRequest { cx, topic, .. } = &request;
        check_destination(cx, topic)?;
        let (draft, notice) = match &position.cursor {
            Some(cursor) => ProduceForm::copy(&request, cursor)?,
            None => (ProduceForm::empty(&request), None),
        };
        render(&ProducePage {
            cx,
            topic,
            draft: &draft,
            notice: notice.map(|text| ("warn", text)),
        })
    };
    cx.run_blocking(show).await
}

pub(super) async fn submit(
    request: TopicRequest,
    Form(draft): Form<ProduceForm>,
) -> Result<Response, PageError> {
    let cx = request.cx.clone();
    let send = move || {
        let TopicRequest { cx, topic, .. } = &request;
        check_destination(cx, topic)?;
        let (status, tone, text) = match draft.send(&request) {
            Ok((partition, offset)) if cx.allows(Operation::Read, Resource::topic(topic)) => {
                let cursor = Cursor::at(partition, offset);
                // Another producer's open transaction must not hide the new record.
                return Ok(cx.redirect(&format!(
                    "topics/{topic}/messages?cursor={cursor}&uncommitted=true"
                )));
            }
            Ok((partition, offset)) => (
                StatusCode::OK,
                "ok",
                format!("The message was stored at offset {offset} of partition {partition}."),
            ),
            Err(error) => (error.status, "bad", error.message),
        };
        let page = ProducePage {
            cx,
            topic,
            draft: &draft,
            notice: Some((tone, &text)),
        };
        Ok((status, render(&page)).into_response())
    };
    cx.run_blocking(send).await
}

impl ProduceForm {
    /// Returns an empty form, in which the schema format is preselected for a key or value that has
    /// a registered schema.
    fn empty(request: &TopicRequest) -> ProduceForm {
        let snapshot = registry_snapshot(&request.cx);
        let input = |part: Part| match &snapshot {
            Ok(snapshot)
                if snapshot
                    .versions(&part.subject(&request.topic))
                    .next()
                    .is_some() =>
            {
                Input::Schema
            }
            Ok(_) | Err(_) => Input::Text,
        };
        ProduceForm {
            key_format: input(Part::Key),
            value_format: input(Part::Value),
            ..ProduceForm::default()
        }
    }

    /// Returns a form that is filled with an existing record, and a warning if some headers could
    /// not be copied.
    fn copy(
        request: &TopicRequest,
        cursor: &Cursor,
    ) -> Result<(ProduceForm, Option<&'static str>), PageError> {
        let (message, mut decoder) = Scan::single(request, Some(cursor))?;
        let record = message.record();
        let [(key, key_format), (value, value_format)] = [Part::Key, Part::Value].map(|part| {
            let Decoded { encoding, text, .. } = decoder.decode(&record, part);
            match encoding {
                Encoding::Null => (String::new(), Input::Null),
                Encoding::Schema(..) => (indent(&text), Input::Schema),
                _ if encoding == Encoding::Hex || text.is_empty() => {
                    (text.into_owned(), Input::Hex)
                }
                _ => (text.into_owned(), Input::Text),
            }
        });
        let lines = record.headers.iter().filter_map(|header| {
            let name = printable(header.key).filter(|name| !name.contains('='))?;
            Some(format!("{name}={}", printable(header.value?)?))
                .filter(|line| !line.contains(['\r', '\n']))
        });
        let lines: Vec<_> = lines.collect();
        let notice = (lines.len() < record.headers.len())
            .then_some("Null, binary and multi-line headers were not copied.");
        let headers = lines.join("\n");
        let partition = message.partition.to_string();
        Ok((
            ProduceForm {
                key,
                key_format,
                value,
                value_format,
                headers,
                partition,
            },
            notice,
        ))
    }

    /// Returns the partition and offset of the acknowledged record.
    fn send(&self, request: &TopicRequest) -> Result<(i32, i64), PageError> {
        let TopicRequest { cx, topic, .. } = request;
        let mut record = ProducerRecord::to(topic.as_str());
        if !self.key.is_empty() || self.key_format == Input::Hex {
            record.key = encode(request, Part::Key, self.key_format, &self.key)?;
        }
        record.value = encode(request, Part::Value, self.value_format, &self.value)?;
        for line in self.headers.lines().filter(|line| !line.trim().is_empty()) {
            let (name, value) = line
                .split_once('=')
                .ok_or_else(|| PageError::bad_request("Write each header as name=value."))?;
            record = record.header(name, value.to_owned());
        }
        if !self.partition.is_empty() {
            record = record.partition(
                self.partition
                    .parse()
                    .map_err(|_| PageError::bad_request("The partition is not a number."))?,
            );
        }
        let sent = cx.console.block_on(async {
            let producer = producer(cx)?;
            let delivery = producer
                .send(record)
                .await
                .map_err(PageError::bad_request)?;
            delivery.await.map_err(delivery_error)
        });
        let stored = sent
            .flatten()
            .map(|sent| (sent.partition.partition, sent.offset.unwrap_or_default()));
        audit(
            cx,
            &format!("produce a record to {topic}"),
            stored.as_ref().err(),
        );
        stored
    }
}

fn encode(
    request: &TopicRequest,
    part: Part,
    input: Input,
    text: &str,
) -> Result<Option<Bytes>, PageError> {
    let bytes = match input {
        Input::Null => return Ok(None),
        // Browsers send every line break of a form as CRLF.
        Input::Text => text.replace("\r\n", "\n").into_bytes(),
        Input::Hex => hex::decode(text.replace(char::is_whitespace, ""))
            .map_err(|error| PageError::bad_request(format!("Invalid hex: {error}.")))?,
        Input::Schema => {
            let snapshot = registry_snapshot(&request.cx)?;
            let subject = part.subject(&request.topic);
            request
                .cx
                .require(Operation::Describe, Resource::topic(&request.topic))?;
            let latest = snapshot.versions(&subject).next_back();
            let latest = latest.ok_or_else(|| {
                PageError::bad_request(format!("The subject {subject} has no schema."))
            })?;
            let schema = snapshot.parse(latest).map_err(PageError::bad_request)?;
            schema.encode(latest.id, text, None).map_err(|error| {
                PageError::bad_request(format!("The data does not match {subject}: {error}"))
            })?
        }
    };
    Ok(Some(bytes.into()))
}

/// Reports a denied or missing topic before anything is sent.
pub(super) fn check_destination(cx: &Context, topic: &str) -> Result<(), PageError> {
    cx.require(Operation::Write, Resource::topic(topic))?;
    cx.image()
        .topic(topic)
        .map(drop)
        .ok_or_else(|| PageError::not_found(format!("The topic {topic} does not exist.")))
}

/// Returns an idempotent producer with `acks=all` that acts as the user.
pub(super) fn producer(cx: &Context) -> Result<Producer, PageError> {
    let mut config = ProducerConfig::new(cx.console.client_config(cx.identity()));
    config.block_max = CALL_TIMEOUT;
    config.delivery_timeout = 2 * CALL_TIMEOUT;
    // Lift the client's size limit, so that the topic's `max.message.bytes` decides which records
    // are too large.
    config.request_bytes_max = config.buffer_bytes;
    config.create_missing_topics = false;
    Producer::new(config).map_err(PageError::unavailable)
}

pub(super) fn delivery_error(error: DeliveryError) -> PageError {
    if error.may_have_happened() {
        return PageError::unavailable(format!(
            "A message may or may not have been stored: {error}"
        ));
    }
    PageError::bad_request(format!("A message was not stored: {error}"))
}

/// Writes a produce attempt to the audit log, because brokers do not audit writes. The error
/// message is omitted, because it can quote the record.
pub(super) fn audit(cx: &Context, change: &str, error: Option<&PageError>) {
    let result = match error {
        None => "OK",
        Some(error) if error.status.is_client_error() => "REJECTED",
        Some(_) => "UNKNOWN",
    };
    tracing::info!(target: "audit", principal = cx.subject().principal, address = %cx.address, change, result, "console write");
}

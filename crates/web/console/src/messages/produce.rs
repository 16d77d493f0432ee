//! The form that produces one record, optionally prefilled with a copy of an existing record.

use askama::Template;
use axum::{
    Form,
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use ottla_access::{Operation, Resource};
use ottla_client::{DeliveryError, Producer, ProducerConfig, ProducerRecord};
use ottla_record_text::Part;
use serde::Deserialize;

use super::{
    cursor::{Cursor, Position},
    decode::registry_snapshot,
    draft::{Draft, Input, header_lines, parse_headers},
    scan::Scan,
    search::TopicRequest,
};
use crate::{
    context::Context,
    error::{PageError, render},
    state::CALL_TIMEOUT,
};

/// The fields as a browser sends them.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Fields {
    key: String,
    key_format: Input,
    key_schema: String,
    key_exact: String,
    value: String,
    value_format: Input,
    value_schema: String,
    value_exact: String,
    headers: String,
    partition: String,
}

#[derive(Default)]
struct ProduceForm {
    key: Draft,
    value: Draft,
    /// The record's headers, one on each line.
    headers: String,
    partition: String,
}

impl From<Fields> for ProduceForm {
    fn from(fields: Fields) -> ProduceForm {
        ProduceForm {
            key: Draft {
                text: fields.key,
                input: fields.key_format,
                schema: fields.key_schema,
                exact: fields.key_exact,
            },
            value: Draft {
                text: fields.value,
                input: fields.value_format,
                schema: fields.value_schema,
                exact: fields.value_exact,
            },
            headers: fields.headers,
            partition: fields.partition,
        }
    }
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
        let draft = match &position.cursor {
            Some(cursor) => ProduceForm::copy(&request, cursor)?,
            None => ProduceForm::empty(&request),
        };
        render(&ProducePage {
            cx,
            topic,
            draft: &draft,
            notice: None,
        })
    };
    cx.run_blocking(show).await
}

pub(super) async fn submit(
    request: TopicRequest,
    Form(fields): Form<Fields>,
) -> Result<Response, PageError> {
    let draft = ProduceForm::from(fields);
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
        let [key, value] = Part::BOTH.map(|part| Draft {
            input: input(part),
            ..Draft::default()
        });
        ProduceForm {
            key,
            value,
            ..ProduceForm::default()
        }
    }

    /// Returns a form that is filled with an existing record.
    fn copy(request: &TopicRequest, cursor: &Cursor) -> Result<ProduceForm, PageError> {
        let (message, mut decoder) = Scan::single(request, Some(cursor))?;
        let record = message.record();
        let [key, value] = Part::BOTH.map(|part| Draft::of(&record, part, &mut decoder));
        Ok(ProduceForm {
            key,
            value,
            headers: header_lines(&record.headers),
            partition: message.partition.to_string(),
        })
    }

    /// Returns the partition and offset of the acknowledged record.
    fn send(&self, request: &TopicRequest) -> Result<(i32, i64), PageError> {
        let TopicRequest { cx, topic, .. } = request;
        let mut record = ProducerRecord::to(topic.as_str());
        record.headers = parse_headers(&self.headers)?;
        record.key = self.key.encode(request, Part::Key, &mut record)?;
        record.value = self.value.encode(request, Part::Value, &mut record)?;
        if !self.partition.is_empty() {
            record = record.partition(
                self.partition
                    .parse()
                    .map_err(|_| PageError::bad_request("The partition is not a number."))?,
            );
        }
        let sent = cx.console.block_on(async {
            let producer = Producer::new(producer_config(cx)).map_err(PageError::unavailable)?;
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

/// Reports a denied or missing topic before anything is sent.
pub(super) fn check_destination(cx: &Context, topic: &str) -> Result<(), PageError> {
    cx.require(Operation::Write, Resource::topic(topic))?;
    cx.image()
        .topic(topic)
        .map(drop)
        .ok_or_else(|| PageError::not_found(format!("The topic {topic} does not exist.")))
}

/// Returns the settings of an idempotent producer with `acks=all` that acts as the user.
pub(super) fn producer_config(cx: &Context) -> ProducerConfig {
    let mut config = ProducerConfig::new(cx.console.client_config(cx.identity()));
    config.block_max = CALL_TIMEOUT;
    config.delivery_timeout = 2 * CALL_TIMEOUT;
    // Lift the client's size limit, so that the topic's `max.message.bytes` decides which records
    // are too large.
    config.request_bytes_max = config.buffer_bytes;
    config.create_missing_topics = false;
    config
}

fn delivery_error(error: DeliveryError) -> PageError {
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

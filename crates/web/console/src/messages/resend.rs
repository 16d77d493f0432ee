//! Sends the matches of a search again, oldest first, after a preview.
//!
//! The confirmation carries the previewed offsets, so records that arrive later are never sent. A
//! re-send has the place of the `ottla topic replay` with its filters, so neither repeats a record.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use askama::Template;
use axum::{
    Form,
    http::{Method, StatusCode},
    response::{IntoResponse as _, Response},
};
use ottla_access::{Operation, Resource};
use ottla_client::{CommittedOffset, TopicPartition};
use ottla_replay::{
    CopyError, Job, Offsets, Place, Route, SourcedRecord, TRANSACTION_BYTES_MAX, WriteError, Writer,
};
use serde::Deserialize;
use tokio::time::Instant;

use super::{
    cursor::Cursor,
    filter::parse_filter,
    produce::{audit, check_destination, producer_config},
    scan::Scan,
    search::{Order, Search, TopicRequest, View},
};
use crate::{
    context::Context,
    error::{PageError, render},
    format::Figure as _,
};

/// Maximum number of messages in one confirmation.
const MESSAGES_MAX: usize = 10_000;
const PREVIEW_TIME: Duration = Duration::from_secs(5);
/// The time limit for reading the previewed offsets again and sending their matches.
const SEND_TIME: Duration = Duration::from_secs(300);

/// The fields of the re-send form. Those that a link can have must also be listed in
/// `search::RESEND_FIELDS`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ResendForm {
    /// The offsets that the user has picked, if not the whole search is to be sent.
    cursor: Option<Cursor>,
    /// The destination topic. If empty, each message goes to the original topic that its
    /// dead-letter headers name.
    destination: String,
    keep_headers: bool,
    /// Whether to leave out messages that cannot be decoded for the search, or cannot be sent.
    skip_invalid: bool,
    confirmed: bool,
    /// The offsets of this step: those of the confirmed preview, or the `rest` of the step before.
    /// Unlike `cursor`, they do not change the place.
    step: Option<Cursor>,
    /// The offsets that did not fit into the confirmed preview.
    rest: String,
    /// Whether to forget what was sent before.
    reset: bool,
}

#[derive(Template)]
#[template(path = "resend.html")]
struct ResendPage<'a> {
    cx: &'a Context,
    topic: &'a str,
    search: &'a Search,
    form: &'a ResendForm,
    outcome: Outcome,
}

/// The result of a preview or of a confirmed re-send.
#[derive(Default)]
struct Outcome {
    /// How many messages would be sent, or were committed, for each topic.
    counts: BTreeMap<Arc<str>, usize>,
    skipped: u64,
    /// The offsets that the preview has read. `rest` is the cursor of the offsets after them.
    covered: Cursor,
    rest: String,
    /// Whether an earlier re-send or replay has passed offsets of this search.
    has_place: bool,
    problem: Option<PageError>,
}

pub(super) async fn page(
    method: Method,
    request: TopicRequest,
    Form(mut form): Form<ResendForm>,
) -> Result<Response, PageError> {
    form.step = form.step.or_else(|| form.cursor.clone());
    form.confirmed &= method == Method::POST && form.step.is_some();
    form.reset &= method == Method::POST;
    let cx = request.cx.clone();
    let respond = move || {
        let TopicRequest { cx, topic, search } = &request;
        cx.require(Operation::Read, Resource::topic(topic))?;
        let resend = Resend::new(&request, &form)?;
        let outcome = if form.confirmed {
            resend.send()?
        } else {
            resend.preview()?
        };
        let failure = outcome.problem.as_ref().filter(|_| form.confirmed);
        let status = failure.map_or(StatusCode::OK, |error| error.status);
        let page = ResendPage {
            cx,
            topic,
            search,
            form: &form,
            outcome,
        };
        Ok((status, render(&page)).into_response())
    };
    cx.run_blocking(respond).await
}

struct Resend<'a> {
    request: &'a TopicRequest,
    form: &'a ResendForm,
    route: Route<'a>,
    place: Place,
}

impl<'a> Resend<'a> {
    fn new(request: &'a TopicRequest, form: &'a ResendForm) -> Result<Resend<'a>, PageError> {
        let TopicRequest { cx, topic, search } = request;
        let target = Some(form.destination.trim()).filter(|name| !name.is_empty());
        let filter = parse_filter(search)?;
        let mut conditions = filter.conditions();
        let views = [search.key_as, search.value_as];
        let others = [
            (!search.from.is_empty()).then(|| format!("since {}", filter.times.start())),
            (!search.to.is_empty()).then(|| format!("until {}", filter.times.end())),
            search
                .offset
                .map(|offset| format!("offset {offset} {:?}", search.order)),
            form.cursor
                .as_ref()
                .map(|cursor| format!("cursor {cursor}")),
            (views != [View::Auto; 2]).then(|| format!("views {views:?}")),
            search.uncommitted.then(|| "uncommitted".to_owned()),
        ];
        conditions.extend(others.into_iter().flatten());
        let job = form.cursor.as_ref().map_or(Job::Replay, |_| Job::Resend);
        let place = Place::new(job, topic, target, &conditions);
        cx.require(Operation::Read, Resource::group(place.as_str()))?;
        Ok(Resend {
            request,
            form,
            route: Route {
                source: topic,
                target,
                keeps_dead_letter_headers: form.keep_headers,
            },
            place,
        })
    }

    fn preview(&self) -> Result<Outcome, PageError> {
        let cx = &self.request.cx;
        if self.form.reset {
            let (mut writer, _) = self.writer()?;
            let reset = cx.console.block_on(writer.reset(&cx.admin()));
            cx.console.block_on(writer.close())?;
            reset??;
        }
        let offsets = cx.console.block_on(self.place.read(&cx.admin()))??;
        let mut scan = self.scan(&offsets)?;
        let mut outcome = Outcome {
            has_place: !offsets.is_empty(),
            ..Outcome::default()
        };
        let deadline = Instant::now() + PREVIEW_TIME;
        for _ in 0..MESSAGES_MAX {
            match self.next_copy(&mut scan, deadline, &mut outcome) {
                Ok(Some(copy)) => outcome.add(&copy),
                stop => {
                    outcome.problem = stop.err();
                    break;
                }
            }
        }
        outcome.covered = scan.covered();
        outcome.rest = scan.remaining().to_string();
        Ok(outcome)
    }

    fn send(&self) -> Result<Outcome, PageError> {
        let TopicRequest { cx, topic, .. } = self.request;
        let (mut writer, offsets) = self.writer()?;
        let mut outcome = Outcome {
            rest: self.form.rest.clone(),
            ..Outcome::default()
        };
        outcome.problem = self
            .send_previewed(&mut writer, &offsets, &mut outcome)
            .err();
        cx.console.block_on(writer.close())?;
        let change = format!("re-send records of {topic} to {:?}", outcome.counts);
        audit(cx, &format!("{change:.2048}"), outcome.problem.as_ref());
        Ok(outcome)
    }

    fn send_previewed(
        &self,
        writer: &mut Writer,
        offsets: &Offsets,
        outcome: &mut Outcome,
    ) -> Result<(), PageError> {
        let TopicRequest { cx, topic, .. } = self.request;
        let mut scan = self.scan(offsets)?;
        let deadline = Instant::now() + SEND_TIME;
        while scan.unread() > 0 {
            if Instant::now() >= deadline {
                return Err(PageError::unavailable("The time limit was reached."));
            }
            let mut batch = Vec::new();
            let mut bytes = 0;
            while bytes < TRANSACTION_BYTES_MAX
                && let Some(copy) = self.next_copy(&mut scan, deadline, outcome)?
            {
                bytes += copy.record.size_bytes();
                batch.push(copy);
            }
            let passed = scan
                .covered()
                .0
                .into_iter()
                .filter(|(_, range)| !range.is_empty());
            let passed = passed.map(|(partition, range)| {
                (
                    TopicPartition::new(topic.as_str(), partition),
                    CommittedOffset::new(range.end),
                )
            });
            let written = writer.replay(&batch, passed.collect(), |copy, result| match result {
                Ok(()) => {
                    outcome.add(copy);
                    Ok(())
                }
                Err(cause) => self.skip(
                    copy.source.partition,
                    copy.offset,
                    &cause.to_string(),
                    outcome,
                ),
            });
            cx.console.block_on(written)??;
        }
        scan.require_complete()
    }

    /// Opens the search on the offsets of this step that are after the place.
    fn scan(&self, place: &Offsets) -> Result<Scan, PageError> {
        let mut cursor = self.form.step.clone().unwrap_or_else(|| {
            let image = self.request.cx.image();
            let partitions = image
                .topic(self.route.source)
                .into_iter()
                .flat_map(|topic| &topic.partitions);
            Cursor(
                partitions
                    .map(|(index, _)| (index.get(), 0..i64::MAX))
                    .collect(),
            )
        });
        for (partition, offset) in place {
            if let Some(range) = cursor.0.get_mut(&partition.partition) {
                range.start = range.start.max(offset.offset);
            }
        }
        Scan::open(self.request, Some(&cursor), Order::Oldest)
    }

    fn writer(&self) -> Result<(Writer, Offsets), PageError> {
        let cx = &self.request.cx;
        cx.require(
            Operation::Write,
            Resource::transactional_id(self.place.as_str()),
        )?;
        let admin = cx.admin();
        let opening = Writer::open(producer_config(cx), &admin, &self.place);
        Ok(cx.console.block_on(opening)??)
    }

    /// Returns the copy of the next match, or `None` at the end or after `deadline`.
    fn next_copy(
        &self,
        scan: &mut Scan,
        deadline: Instant,
        outcome: &mut Outcome,
    ) -> Result<Option<SourcedRecord>, PageError> {
        loop {
            let message = scan.next_judged(deadline)?;
            scan.require_complete()?;
            let Some(message) = message else {
                return Ok(None);
            };
            let record = message.record();
            let reason = match self.route.copy(message.partition, &record) {
                _ if message.is_unjudged => {
                    "it cannot be decoded, so the search cannot judge it".to_owned()
                }
                Ok(copy) => {
                    check_destination(&self.request.cx, &copy.topic)?;
                    return Ok(Some(SourcedRecord {
                        source: TopicPartition::new(self.route.source, message.partition),
                        offset: record.offset,
                        record: copy,
                    }));
                }
                Err(error @ (CopyError::NoOrigin | CopyError::InternalOrigin(_))) => {
                    format!("{error}. Enter a destination")
                }
                Err(error) => error.to_string(),
            };
            self.skip(message.partition, record.offset, &reason, outcome)?;
        }
    }

    /// Leaves out a message that cannot be sent, or fails unless the user has allowed that.
    fn skip(
        &self,
        partition: i32,
        offset: i64,
        reason: &str,
        outcome: &mut Outcome,
    ) -> Result<(), PageError> {
        if !self.form.skip_invalid {
            return Err(PageError::bad_request(format!(
                "Offset {offset} of partition {partition} cannot be sent: {reason}."
            )));
        }
        outcome.skipped += 1;
        Ok(())
    }
}

impl Outcome {
    fn add(&mut self, copy: &SourcedRecord) {
        *self
            .counts
            .entry(Arc::clone(&copy.record.topic))
            .or_default() += 1;
    }
}

impl From<WriteError> for PageError {
    fn from(error: WriteError) -> PageError {
        match error {
            WriteError::Place(error) => error.into(),
            WriteError::Transaction(error) => PageError::unavailable(format!(
                "The re-send has stopped: {error}. Trying again repeats no message."
            )),
        }
    }
}

//! Sends the matches of a search again, oldest first, after a preview.
//!
//! The confirmation carries the previewed offsets, so records that arrive later are never sent.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use askama::Template;
use axum::{
    Form,
    http::{Method, StatusCode},
    response::{IntoResponse as _, Response},
};
use ottla_client::ProducerRecord;
use serde::Deserialize;
use tokio::time::Instant;

use super::{
    cursor::Cursor,
    dead_letter,
    produce::{audit, check_destination, delivery_error, producer},
    scan::Scan,
    search::{Order, Search, TopicRequest},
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

/// The fields of the re-send form. Each field must also be listed in `search::RESEND_FIELDS`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ResendForm {
    cursor: Option<Cursor>,
    /// The destination topic. If empty, each message goes to the original topic that its
    /// dead-letter headers name.
    destination: String,
    keep_headers: bool,
    confirmed: bool,
    /// The cursor of the matches that did not fit into the confirmed preview.
    rest: String,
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

/// The result of a preview or of a confirmed re-send: how many messages would be sent, or were
/// acknowledged, for each topic.
#[derive(Default)]
struct Outcome {
    counts: BTreeMap<Arc<str>, usize>,
    /// The offsets that the preview has read. `rest` is the cursor of the offsets after them.
    covered: Cursor,
    rest: String,
    problem: Option<PageError>,
}

pub(super) async fn page(
    method: Method,
    request: TopicRequest,
    Form(mut form): Form<ResendForm>,
) -> Result<Response, PageError> {
    form.confirmed &= method == Method::POST && form.cursor.is_some();
    let cx = request.cx.clone();
    let respond = move || {
        let TopicRequest { cx, topic, search } = &request;
        let mut scan = Scan::open(&request, form.cursor.as_ref(), Order::Oldest)?;
        let outcome = if form.confirmed {
            send(&request, &form, &mut scan)?
        } else {
            preview(&request, &form, &mut scan)
        };
        let failure = outcome.problem.as_ref().filter(|_| form.confirmed);
        let status = failure.map_or(StatusCode::OK, |error| error.status);
        Ok((
            status,
            render(&ResendPage {
                cx,
                topic,
                search,
                form: &form,
                outcome,
            }),
        )
            .into_response())
    };
    cx.run_blocking(respond).await
}

/// Passes the copies of the next matches to `visit`, until the first error.
fn for_each_copy(
    request: &TopicRequest,
    form: &ResendForm,
    scan: &mut Scan,
    mut visit: impl FnMut(ProducerRecord) -> Result<(), PageError>,
) -> Result<(), PageError> {
    let deadline = Instant::now()
        + if form.confirmed {
            SEND_TIME
        } else {
            PREVIEW_TIME
        };
    for _ in 0..MESSAGES_MAX {
        let message = scan.next(deadline)?;
        scan.require_complete()?;
        let Some(message) = message else { break };
        let copy = dead_letter::copy(
            &message,
            &request.topic,
            form.destination.trim(),
            form.keep_headers,
        );
        let copy = copy.map_err(PageError::bad_request)?;
        check_destination(&request.cx, &copy.topic)?;
        visit(copy)?;
    }
    Ok(())
}

fn preview(request: &TopicRequest, form: &ResendForm, scan: &mut Scan) -> Outcome {
    let mut counts = BTreeMap::new();
    let counted = for_each_copy(request, form, scan, |copy| {
        *counts.entry(copy.topic).or_default() += 1;
        Ok(())
    });
    let mut covered = scan.planned.clone();
    let rest = scan.remaining();
    for (partition, range) in &mut covered.0 {
        range.end = rest.0.get(partition).map_or(range.end, |rest| rest.start);
    }
    Outcome {
        counts,
        covered,
        rest: rest.to_string(),
        problem: counted.err(),
    }
}

fn send(request: &TopicRequest, form: &ResendForm, scan: &mut Scan) -> Result<Outcome, PageError> {
    let TopicRequest { cx, topic, .. } = request;
    let producer = producer(cx)?;
    let mut deliveries = Vec::new();
    let queued = for_each_copy(request, form, scan, |copy| {
        deliveries.push(
            cx.console
                .block_on(producer.send(copy))?
                .map_err(PageError::bad_request)?,
        );
        Ok(())
    });
    // Unread offsets are no timeout once `MESSAGES_MAX` messages were sent: the previewed range can
    // end with records that do not match.
    let timed_out = scan.unread() > 0 && deliveries.len() < MESSAGES_MAX;
    let unfinished = timed_out.then(|| PageError::unavailable("The time limit was reached."));
    let mut outcome = Outcome {
        problem: queued.err().or(unfinished),
        rest: form.rest.clone(),
        ..Outcome::default()
    };
    for delivery in deliveries {
        match cx
            .console
            .block_on(delivery)
            .and_then(|sent| sent.map_err(delivery_error))
        {
            Ok(sent) => *outcome.counts.entry(sent.partition.topic).or_default() += 1,
            Err(error) => outcome.problem = Some(error),
        }
    }
    let change = format!("re-send records of {topic} to {:?}", outcome.counts);
    audit(cx, &format!("{change:.2048}"), outcome.problem.as_ref());
    Ok(outcome)
}

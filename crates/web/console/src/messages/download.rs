//! Downloads: all matches of a search as JSON lines, and the bytes of one value.

use std::time::Duration;

use axum::{
    Form,
    body::{Body, Bytes},
    http::header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    response::{IntoResponse as _, Response},
};
use ottla_budget::Lease;
use ottla_record_text::{Line, Part};
use serde::Deserialize;
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::wrappers::ReceiverStream;

use super::{
    cursor::{Cursor, Position},
    decode::Decoder,
    merge::Message,
    scan::Scan,
    search::{Order, TopicRequest},
};
use crate::error::PageError;

const CHUNK_BYTES: usize = 64 << 10;
/// The interval at which a download without matches checks that its client is still connected.
const CHUNK_TIME: Duration = Duration::from_millis(250);

#[derive(Deserialize)]
pub(super) struct DownloadForm {
    cursor: Option<Cursor>,
    /// Whether to leave out the records that the search cannot judge, instead of failing.
    #[serde(default)]
    skip_invalid: bool,
}

/// Streams the matches, oldest first, so that producing the file keeps each key's latest value. A
/// failure breaks the connection, so a partial file never looks complete.
pub(super) async fn matches(
    request: TopicRequest,
    Form(form): Form<DownloadForm>,
) -> Result<Response, PageError> {
    let cx = request.cx.clone();
    let name = format!("{}.jsonl", request.topic);
    let lease = cx.console.admit_download(&cx.tenant())?;
    let mut scan = cx
        .run_blocking(move || Scan::open(&request, form.cursor.as_ref(), Order::Oldest))
        .await?;
    scan.require_complete()?;
    let (sender, chunks) = mpsc::channel(2);
    cx.console.tasks.tracker().spawn_blocking(move || {
        let _lease = lease;
        while scan.unread() > 0
            && sender
                .blocking_send(next_chunk(&mut scan, form.skip_invalid))
                .is_ok()
        {}
    });
    Ok(attachment(
        &name,
        "application/jsonl",
        Body::from_stream(ReceiverStream::new(chunks)),
    ))
}

pub(super) async fn value(
    request: TopicRequest,
    Form(position): Form<Position>,
) -> Result<Response, PageError> {
    let cx = request.cx.clone();
    let lease = cx.console.admit_download(&cx.tenant())?;
    let read = move || {
        let (message, _) = Scan::single(&request, position.cursor.as_ref())?;
        let record = message.record();
        let name = format!(
            "{}-{}-{}.bin",
            request.topic, message.partition, record.offset
        );
        let value = UnsentValue {
            bytes: record.value.unwrap_or_default().to_vec(),
            _lease: lease,
        };
        Ok(attachment(
            &name,
            "application/octet-stream",
            Bytes::from_owner(value).into(),
        ))
    };
    cx.run_blocking(read).await
}

/// A value that counts as a download until its client has read it (guarantee `bounded-resources`).
struct UnsentValue {
    bytes: Vec<u8>,
    _lease: Lease,
}

impl AsRef<[u8]> for UnsentValue {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Builds the response for a file download. `name` needs no escaping, because it is built from the
/// name of an existing topic.
fn attachment(name: &str, content_type: &str, body: Body) -> Response {
    let disposition = format!("attachment; filename=\"{name}\"");
    (
        [
            (CONTENT_TYPE, content_type),
            (CONTENT_DISPOSITION, &disposition),
        ],
        body,
    )
        .into_response()
}

fn next_chunk(scan: &mut Scan, skip_invalid: bool) -> Result<Vec<u8>, PageError> {
    let mut chunk = Vec::new();
    let deadline = Instant::now() + CHUNK_TIME;
    while chunk.len() < CHUNK_BYTES
        && let Some(message) = scan.next(deadline)?
    {
        write_line(&mut chunk, &message, &mut scan.decoder);
    }
    if scan.unjudged > 0 && !skip_invalid {
        return Err(PageError::bad_request("The search cannot judge a message."));
    }
    scan.require_complete().map(|()| chunk)
}

fn write_line(output: &mut Vec<u8>, message: &Message, decoder: &mut Decoder) {
    let record = message.record();
    let decoded = Part::BOTH.map(|part| decoder.decode_with_schema(&record, part));
    let [key, value] = decoded.each_ref().map(|decoded| match decoded {
        Some((schema, json)) => ottla_record_text::Form::Decoded(schema, json),
        None => ottla_record_text::Form::Embedded,
    });
    let line = Line {
        topic: None,
        partition: message.partition,
        leader_epoch: None,
        record: &record,
        key,
        value,
    };
    line.write(output);
    output.push(b'\n');
}

//! Reads the headers that frameworks add to the records of a dead-letter topic.

use bytes::Bytes;
use ottla_client::ProducerRecord;
use ottla_records::Record;

use super::{
    decode::{header, integer, printable},
    merge::Message,
};

/// The dead-letter header conventions of share groups, Kafka Connect (KIP-298), Kafka Streams
/// (KIP-1034), Spring and SmallRye, as (prefix, infix). All headers of a convention start with the
/// prefix, and the original topic is in the header prefix + infix + `topic`, such as
/// `kafka_dlt-original-topic`.
const CONVENTIONS: [(&str, &str); 5] = [
    ("__dlq.errors.", ""),
    ("__connect.errors.", ""),
    ("__streams.errors.", ""),
    ("kafka_dlt-", "original-"),
    ("dead-letter-", ""),
];
const TOPIC_NAME_BYTES_MAX: usize = 249;

/// Why a message cannot be sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CopyError {
    #[error(
        "A dead letter has only the position of its record. The group needs errors.deadletterqueue.copy.record.enable."
    )]
    OnlyPosition,
    #[error("Enter a destination: not every message names its original topic.")]
    NoDestination,
}

/// Returns the topic and partition that a record originally came from.
fn origin<'a>(record: &Record<'a>) -> Option<(&'a str, Option<i32>)> {
    CONVENTIONS.iter().find_map(|(prefix, infix)| {
        let read = |name| header(record, &format!("{prefix}{infix}{name}"));
        let topic =
            printable(read("topic")?).filter(|topic| topic.len() <= TOPIC_NAME_BYTES_MAX)?;
        // Spring writes the partition as a binary integer, and the other frameworks write it as
        // text.
        let partition = read("partition").and_then(|bytes| match printable(bytes) {
            Some(text) => text.parse().ok(),
            None => integer(bytes)?.try_into().ok(),
        });
        Some((topic, partition))
    })
}

/// Copies a message of the topic `source` for the topic `destination`. If `destination` is empty,
/// the copy goes to the original topic that the message's headers name. Fails if they name none, or
/// if the message is a share group's dead letter without the original record.
///
/// A message that goes back to a topic that it came from keeps its partition there, because clients
/// hash keys to partitions differently.
pub(super) fn copy(
    message: &Message,
    source: &str,
    destination: &str,
    keep_headers: bool,
) -> Result<ProducerRecord, CopyError> {
    let record = message.record();
    if record.key.or(record.value).is_none() && header(&record, "__dlq.errors.offset").is_some() {
        return Err(CopyError::OnlyPosition);
    }
    let (topic, partition) = match origin(&record) {
        Some(origin) if destination.is_empty() || destination == origin.0 => origin,
        None if destination.is_empty() => {
            return Err(CopyError::NoDestination);
        }
        Some(_) | None => (
            destination,
            (destination == source).then_some(message.partition),
        ),
    };
    let headers = record.headers.iter().filter(|header| {
        keep_headers
            || !CONVENTIONS
                .iter()
                .any(|(prefix, _)| header.key.starts_with(prefix.as_bytes()))
    });
    let headers = headers.map(|header| {
        (
            String::from_utf8_lossy(header.key).into_owned(),
            header.value.map(Bytes::copy_from_slice),
        )
    });
    Ok(ProducerRecord {
        partition,
        key: record.key.map(Bytes::copy_from_slice),
        value: record.value.map(Bytes::copy_from_slice),
        headers: headers.collect(),
        ..ProducerRecord::to(topic)
    })
}

//! Reads the headers that frameworks add to the records of a dead-letter topic.

use ottla_record_text::header;
use ottla_records::Record;

/// The prefixes of the headers that each framework adds. The first one, followed by `topic` or
/// `partition`, names the header with the record's origin.
const CONVENTIONS: [&[&str]; 7] = [
    // Share groups (KIP-1191), Kafka Connect (KIP-298) and Kafka Streams (KIP-1034).
    &["__dlq.errors."],
    &["__connect.errors."],
    &["__streams.errors."],
    // Spring Kafka's DeadLetterPublishingRecoverer, its retry topics, and Spring Cloud Stream.
    &["kafka_dlt-original-", "kafka_dlt-"],
    &[
        "kafka_original-",
        "kafka_exception-",
        "kafka_key-exception-",
        "kafka_dlt-",
        "retry_topic-",
    ],
    &["x-original-", "x-exception-"],
    // SmallRye.
    &["dead-letter-"],
];

/// What a dead letter's headers say about its record.
pub(crate) struct DeadLetter<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: Option<i32>,
    prefixes: &'static [&'static str],
}

impl<'a> DeadLetter<'a> {
    /// Returns `None` if no header names the record's origin. If several frameworks have handled
    /// the record, the last of their headers counts.
    pub(crate) fn of(record: &Record<'a>) -> Option<DeadLetter<'a>> {
        record.headers.iter().rev().find_map(|origin| {
            let prefix = origin.key.strip_suffix(b"topic")?;
            let mut conventions = CONVENTIONS.into_iter();
            let prefixes = conventions.find(|prefixes| prefixes[0].as_bytes() == prefix)?;
            Some(DeadLetter {
                topic: str::from_utf8(origin.value?).ok()?,
                partition: header(record, &format!("{}partition", prefixes[0])).and_then(number),
                prefixes,
            })
        })
    }

    /// Returns whether the framework has added this header.
    pub(crate) fn has_added(&self, name: &str) -> bool {
        self.prefixes.iter().any(|prefix| name.starts_with(prefix))
    }
}

/// Returns whether the record is a share group's dead letter without a copy of its original.
pub(crate) fn has_only_position(record: &Record<'_>) -> bool {
    let mut names = record.headers.iter().map(|header| header.key);
    record.key.or(record.value).is_none()
        && header(record, "__dlq.errors.offset").is_some()
        && names.all(|name| name.starts_with(b"__dlq.errors."))
}

/// Spring writes the partition as a binary integer, and the other frameworks write it as text.
fn number(bytes: &[u8]) -> Option<i32> {
    let number = match bytes {
        [0, ..] => i32::from_be_bytes(bytes.try_into().ok()?),
        _ => str::from_utf8(bytes).ok()?.parse().ok()?,
    };
    (number >= 0).then_some(number)
}

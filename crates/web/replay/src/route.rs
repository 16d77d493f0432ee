//! Turns a record into the copy that is sent again.

use bytes::Bytes;
use ottla_client::ProducerRecord;
use ottla_records::Record;
use ottla_types::validate_topic_name;

use crate::dead_letter::{DeadLetter, has_only_position};

/// Where the records of a topic go.
#[derive(Clone, Copy, Debug)]
pub struct Route<'a> {
    /// The topic that has the records.
    pub source: &'a str,
    /// With `None`, each record goes to the topic that its dead-letter headers name.
    pub target: Option<&'a str>,
    /// Whether the copies keep the headers that a framework has added to a dead letter.
    pub keeps_dead_letter_headers: bool,
}

/// Why a record cannot be sent again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum CopyError {
    #[error(
        "the dead letter has only the position of its record: the group needs \
         errors.deadletterqueue.copy.record.enable"
    )]
    OnlyPosition,
    #[error("no dead-letter header names the original topic")]
    NoOrigin,
    #[error("the original topic is {0}, and a header alone may not choose an internal topic")]
    InternalOrigin(String),
    #[error("a header's name is not UTF-8, which consumers cannot read")]
    BinaryHeaderName,
}

impl Route<'_> {
    /// Copies a record of the source's `partition`. The copy has no timestamp, so it gets a new one.
    ///
    /// A record that goes back to a topic that it came from keeps its partition there, because
    /// clients hash keys to partitions differently.
    ///
    /// # Errors
    /// The record cannot be sent again.
    pub fn copy(&self, partition: i32, record: &Record<'_>) -> Result<ProducerRecord, CopyError> {
        if has_only_position(record) {
            return Err(CopyError::OnlyPosition);
        }
        let dead_letter = DeadLetter::of(record);
        let origin = dead_letter.as_ref();
        let origin = origin.filter(|origin| validate_topic_name(origin.topic).is_ok());
        let (topic, partition) = match (self.target, origin) {
            (None, None) => return Err(CopyError::NoOrigin),
            // Whoever can write a dead letter chooses its headers.
            (None, Some(origin)) if origin.topic.starts_with('_') => {
                return Err(CopyError::InternalOrigin(origin.topic.to_owned()));
            }
            (None, Some(origin)) => (origin.topic, origin.partition),
            (Some(target), Some(origin)) if target == origin.topic => (target, origin.partition),
            (Some(target), _) => (target, (target == self.source).then_some(partition)),
        };
        let dropped = dead_letter.filter(|_| !self.keeps_dead_letter_headers);
        let mut headers = Vec::new();
        for header in &record.headers {
            let name = str::from_utf8(header.key).map_err(|_| CopyError::BinaryHeaderName)?;
            if !dropped
                .as_ref()
                .is_some_and(|letter| letter.has_added(name))
            {
                headers.push((name.to_owned(), header.value.map(Bytes::copy_from_slice)));
            }
        }
        Ok(ProducerRecord {
            partition,
            key: record.key.map(Bytes::copy_from_slice),
            value: record.value.map(Bytes::copy_from_slice),
            headers,
            ..ProducerRecord::to(topic)
        })
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::Header;

    use super::*;

    /// Returns the topic, the partition and the headers' names of the copy of a record of `dlq-5`.
    fn copy(target: Option<&str>, headers: &[(&str, &str)]) -> Result<String, CopyError> {
        let headers = headers.iter().map(|(key, value)| Header {
            key: key.as_bytes(),
            value: Some(value.as_bytes()),
        });
        let record = Record {
            offset: 0,
            timestamp: 0,
            key: None,
            value: Some(b"v"),
            headers: headers.collect(),
        };
        let route = Route {
            source: "dlq",
            target,
            keeps_dead_letter_headers: false,
        };
        let copy = route.copy(5, &record)?;
        let names = Vec::from_iter(copy.headers.into_iter().map(|(name, _)| name));
        Ok(format!("{} {:?} {names:?}", copy.topic, copy.partition))
    }

    #[test]
    fn a_dead_letter_of_each_framework_returns_to_its_partition_without_that_framework_s_headers() {
        for (prefix, partition, other) in [
            ("__dlq.errors.", "10", "__dlq.errors.group"),
            ("__connect.errors.", "10", "__connect.errors.stage"),
            ("__streams.errors.", "10", "__streams.errors.exception"),
            (
                "kafka_dlt-original-",
                "\0\0\0\n",
                "kafka_dlt-exception-fqcn",
            ),
            ("kafka_original-", "\0\0\0\n", "retry_topic-attempts"),
            ("x-original-", "\0\0\0\n", "x-exception-message"),
            ("dead-letter-", "10", "dead-letter-reason"),
        ] {
            let names = ["topic", "partition"].map(|name| format!("{prefix}{name}"));
            let headers = [
                ("trace", ""),
                (&names[0], "work"),
                (&names[1], partition),
                (other, ""),
            ];
            for target in [None, Some("work")] {
                assert_eq!(
                    copy(target, &headers).unwrap(),
                    r#"work Some(10) ["trace"]"#
                );
            }
            assert_eq!(
                copy(Some("other"), &headers).unwrap(),
                r#"other None ["trace"]"#
            );
        }
    }

    #[test]
    fn a_record_that_is_no_dead_letter_keeps_all_headers_and_needs_a_target() {
        let headers = [("x-original-to", "ada")];
        assert_eq!(copy(None, &headers), Err(CopyError::NoOrigin));
        assert_eq!(
            copy(Some("dlq"), &headers).unwrap(),
            r#"dlq Some(5) ["x-original-to"]"#
        );
    }

    #[test]
    fn a_header_cannot_choose_an_internal_or_invalid_topic() {
        let to = |topic| copy(None, &[("dead-letter-topic", topic)]);
        assert!(matches!(to("_schemas"), Err(CopyError::InternalOrigin(_))));
        assert_eq!(to("../x"), Err(CopyError::NoOrigin));
    }
}

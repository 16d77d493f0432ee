//! Formats a record as Kafka's `DefaultMessageFormatter` does.

use bytes::Bytes;
use ottla_client::{ConsumerRecord, TimestampType};

use crate::{
    failure::{Failure, Outcome},
    scripts::{
        error::{Error, Result},
        java::{double, float, is_true, properties},
        options::Options,
    },
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Timestamp,
    Partition,
    Offset,
    Delivery,
    Epoch,
    Headers,
    Key,
    Value,
}

/// The fields in the order of printing, with the property that turns each on.
const FIELDS: [(Field, &str); 8] = [
    (Field::Timestamp, "print.timestamp"),
    (Field::Partition, "print.partition"),
    (Field::Offset, "print.offset"),
    (Field::Delivery, "print.delivery"),
    (Field::Epoch, "print.epoch"),
    (Field::Headers, "print.headers"),
    (Field::Key, "print.key"),
    (Field::Value, "print.value"),
];

/// Converts a key or value to its printed form. Returns `None` if the bytes are not valid for the
/// deserializer's type, such as three bytes for an integer.
type Deserializer = fn(&[u8]) -> Option<Vec<u8>>;

pub(super) struct Formatter {
    fields: Vec<Field>,
    field_separator: String,
    line_separator: String,
    headers_separator: String,
    null_literal: String,
    key: Deserializer,
    value: Deserializer,
    headers: Deserializer,
}

impl Formatter {
    pub(super) fn new(options: &Options) -> Result<Formatter> {
        if let Some(class) = options.value("formatter")
            && class != "org.apache.kafka.tools.consumer.DefaultMessageFormatter"
            && class != "kafka.tools.DefaultMessageFormatter"
        {
            return Err(Error::Usage(format!(
                "--formatter {class} is not supported: there is no JVM."
            )));
        }
        let mut properties = properties(options, "formatter-config", "formatter-property")?;
        let fields = FIELDS.into_iter().filter(|(field, key)| {
            properties
                .remove(*key)
                .map_or(*field == Field::Value, |value| is_true(&value))
        });
        let fields = fields.map(|(field, _)| field).collect();
        let mut text = |key, default: &str| properties.remove(key).unwrap_or(default.to_owned());
        let class = |option| options.value(option).unwrap_or_default();
        let formatter = Formatter {
            fields,
            field_separator: text("key.separator", "\t"),
            line_separator: text("line.separator", "\n"),
            headers_separator: text("headers.separator", ","),
            null_literal: text("null.literal", "null"),
            key: deserializer(&text("key.deserializer", class("key-deserializer")))?,
            value: deserializer(&text("value.deserializer", class("value-deserializer")))?,
            headers: deserializer(&text("headers.deserializer", ""))?,
        };
        for key in properties.keys() {
            eprintln!("Warning: the formatter property {key} has no effect.");
        }
        Ok(formatter)
    }

    /// Formats `record` as one output line. Fails if a field cannot be deserialized.
    pub(super) fn line(&self, record: &ConsumerRecord) -> Outcome<Vec<u8>> {
        let mut line = Vec::new();
        for (index, field) in self.fields.iter().enumerate() {
            line.extend(self.field(*field, record).ok_or_else(|| {
                Failure::failed(format!(
                    "org.apache.kafka.common.errors.SerializationException: the record at offset {} of {} \
                     does not fit its deserializer",
                    record.offset, record.partition
                ))
            })?);
            let is_last = index + 1 == self.fields.len();
            let separator = if is_last {
                &self.line_separator
            } else {
                &self.field_separator
            };
            line.extend_from_slice(separator.as_bytes());
        }
        Ok(line)
    }

    fn field(&self, field: Field, record: &ConsumerRecord) -> Option<Vec<u8>> {
        let show = |deserializer: Deserializer, bytes: &Option<Bytes>| match bytes {
            Some(bytes) => deserializer(bytes),
            None => printed(&self.null_literal),
        };
        match field {
            Field::Timestamp => printed(match record.timestamp_type {
                TimestampType::CreateTime => format!("CreateTime:{}", record.timestamp),
                TimestampType::LogAppendTime => format!("LogAppendTime:{}", record.timestamp),
            }),
            Field::Partition => printed(format!("Partition:{}", record.partition.partition)),
            Field::Offset => printed(format!("Offset:{}", record.offset)),
            // Only share consumers count deliveries.
            Field::Delivery => printed("Delivery:NOT_PRESENT"),
            Field::Epoch => match record.leader_epoch {
                Some(epoch) => printed(format!("Epoch:{epoch}")),
                None => printed("Epoch:NOT_PRESENT"),
            },
            Field::Headers if record.headers.is_empty() => printed("NO_HEADERS"),
            Field::Headers => {
                let headers = record.headers.iter().map(|(key, value)| {
                    Some([key.to_vec(), show(self.headers, value)?].join(&b':'))
                });
                Some(
                    headers
                        .collect::<Option<Vec<_>>>()?
                        .join(self.headers_separator.as_bytes()),
                )
            }
            Field::Key => show(self.key, &record.key),
            Field::Value => show(self.value, &record.value),
        }
    }
}

fn printed(value: impl ToString) -> Option<Vec<u8>> {
    Some(value.to_string().into_bytes())
}

fn deserializer(class: &str) -> Result<Deserializer> {
    let name = class
        .trim()
        .strip_prefix("org.apache.kafka.common.serialization.");
    let name = name.and_then(|name| name.strip_suffix("Deserializer"));
    Ok(match name.or(class.is_empty().then_some("ByteArray")) {
        Some("ByteArray") => |bytes| Some(bytes.to_vec()),
        Some("String") => |bytes| printed(String::from_utf8_lossy(bytes)),
        Some("UUID") => |bytes| printed(uuid::Uuid::try_parse_ascii(bytes).ok()?),
        Some("Boolean") => |bytes| match bytes {
            [byte @ (0 | 1)] => printed(*byte == 1),
            _ => None,
        },
        Some("Short") => |bytes| printed(i16::from_be_bytes(bytes.try_into().ok()?)),
        Some("Integer") => |bytes| printed(i32::from_be_bytes(bytes.try_into().ok()?)),
        Some("Long") => |bytes| printed(i64::from_be_bytes(bytes.try_into().ok()?)),
        Some("Double") => |bytes| printed(double(f64::from_be_bytes(bytes.try_into().ok()?))),
        Some("Float") => |bytes| {
            let number = f32::from_be_bytes(bytes.try_into().ok()?);
            printed(float(format!("{number:?}"), &format!("{number:e}")))
        },
        _ => {
            return Err(Error::Usage(format!(
                "The deserializer {class} is not supported: there is no JVM."
            )));
        }
    })
}

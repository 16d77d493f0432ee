//! The messages of `google.protobuf` that have a JSON form of their own.

use jiff::SignedDuration;
use prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};

use crate::time::{self, Notation};

/// The only keys of the objects that hold the fields of a `Struct` or a `Value` which has no
/// standard form. Without them, those fields would be read as the entries of a `Struct`.
pub(super) const STRUCT_KEY: &str = "@Struct";
pub(super) const VALUE_KEY: &str = "@Value";

const DURATION_SECONDS_MAX: u64 = 315_576_000_000;
const SECOND_NANOS: u32 = 1_000_000_000;

/// How a message is written in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// An object of its fields.
    Plain,
    /// As `Plain`, but under the key `value` in an `Any`, like the forms below.
    Empty,
    /// The value of its only field.
    Wrapper,
    Timestamp,
    Duration,
    FieldMask,
    Struct,
    Value,
    Any,
}

impl Form {
    pub(super) fn of(message: &MessageDescriptor) -> Self {
        let form = match message.full_name().strip_prefix("google.protobuf.") {
            Some(
                "BoolValue" | "BytesValue" | "DoubleValue" | "FloatValue" | "Int32Value"
                | "Int64Value" | "ListValue" | "StringValue" | "UInt32Value" | "UInt64Value",
            ) => Self::Wrapper,
            Some("Empty") => Self::Empty,
            Some("Timestamp") => Self::Timestamp,
            Some("Duration") => Self::Duration,
            Some("FieldMask") => Self::FieldMask,
            Some("Struct") => Self::Struct,
            Some("Value") => Self::Value,
            Some("Any") => Self::Any,
            _ => return Self::Plain,
        };
        // A schema may give one of these names to a message with other fields.
        let layout = |field: FieldDescriptor| {
            let own = field.field_descriptor_proto();
            let type_name = own.type_name().to_owned();
            (
                own.number,
                own.label(),
                own.r#type,
                type_name,
                own.oneof_index,
            )
        };
        let is_same =
            |other: &MessageDescriptor| other.fields().map(layout).eq(message.fields().map(layout));
        let standard = DescriptorPool::global().get_message_by_name(message.full_name());
        standard.filter(is_same).map_or(Self::Plain, |_| form)
    }
}

pub(super) fn is_null_value(kind: &Kind) -> bool {
    matches!(kind, Kind::Enum(own) if own.full_name() == "google.protobuf.NullValue")
}

/// The two fields of a `Timestamp` or a `Duration`.
pub(super) struct Seconds {
    pub(super) whole: i64,
    pub(super) nanos: i32,
}

impl Seconds {
    /// `None` if a field is out of range.
    pub(super) fn format_timestamp(&self) -> Option<String> {
        let fraction = fraction(u32::try_from(self.nanos).ok()?)?;
        Some(format!("{}{fraction}Z", time::civil(self.whole)?))
    }

    pub(super) fn parse_timestamp(text: &str) -> Option<Self> {
        let nanos = Notation::Instant.parse(text)?.as_nanos();
        let parsed = Self {
            whole: nanos.div_euclid(SECOND_NANOS.into()).try_into().ok()?,
            nanos: nanos.rem_euclid(SECOND_NANOS.into()).try_into().ok()?,
        };
        time::civil(parsed.whole).map(|_| parsed)
    }

    /// `None` if a field is out of range, or their signs differ.
    pub(super) fn format_duration(&self) -> Option<String> {
        let sign = match self.whole.signum() + i64::from(self.nanos.signum()) {
            0 if self.whole != 0 => return None,
            0.. => "",
            _ => "-",
        };
        let whole = self.whole.unsigned_abs();
        let fraction = fraction(self.nanos.unsigned_abs())?;
        (whole <= DURATION_SECONDS_MAX).then(|| format!("{sign}{whole}{fraction}s"))
    }

    pub(super) fn parse_duration(text: &str) -> Option<Self> {
        let duration: SignedDuration = text.parse().ok()?;
        (duration.as_secs().unsigned_abs() <= DURATION_SECONDS_MAX).then(|| Self {
            whole: duration.as_secs(),
            nanos: duration.subsec_nanos(),
        })
    }
}

/// The fraction of a second, with 0, 3, 6 or 9 digits.
fn fraction(nanos: u32) -> Option<String> {
    match nanos {
        0 => Some(String::new()),
        1..SECOND_NANOS => Some(format!(".{nanos:09}").trim_end_matches("000").to_owned()),
        _ => None,
    }
}

/// The text of a `FieldMask`. `None` if [`parse_mask`] would give other paths.
pub(super) fn format_mask(paths: &[&[u8]]) -> Option<String> {
    let joined = String::from_utf8(paths.join(&b',')).ok()?;
    let mut words = joined.split('_');
    let mut text = words.next()?.to_owned();
    for word in words {
        let (initial, rest) = word.split_at_checked(1)?;
        text.extend([&initial.to_ascii_uppercase(), rest]);
    }
    let parsed = parse_mask(&text)?;
    let parsed = parsed.iter().map(String::as_bytes);
    parsed.eq(paths.iter().copied()).then_some(text)
}

pub(super) fn parse_mask(text: &str) -> Option<Vec<String>> {
    let mut joined = String::new();
    for letter in text.chars() {
        joined.extend(letter.is_ascii_uppercase().then_some('_'));
        joined.push(letter.to_ascii_lowercase());
    }
    let paths = joined.split(',').filter(|path| !path.is_empty());
    (!text.contains('_')).then(|| paths.map(str::to_owned).collect())
}

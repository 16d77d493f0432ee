//! Finds the changes of an Avro type that resolve, but give the reader another value than was
//! written: those of a logical type, and promotions that lose information.

use super::types::{Kind, Type};
use crate::compatibility::Incompatibility;
use crate::json::Json;
use crate::logical::Logical;

const OF_INT: [&str; 2] = ["date", "time-millis"];
const OF_LONG: [&str; 7] = [
    "time-micros",
    "timestamp-millis",
    "timestamp-micros",
    "timestamp-nanos",
    "local-timestamp-millis",
    "local-timestamp-micros",
    "local-timestamp-nanos",
];

/// Returns how `reader` alters the values of `writer`, whose type it resolves.
pub(super) fn value_change(reader: &Type, writer: &Type) -> Option<Incompatibility> {
    let declared = [reader, writer].map(logical_type);
    let read = declared[0].or_else(|| connect_type(reader));
    let written = declared[1].or_else(|| connect_type(writer));
    let is_preserved = match read.zip(written) {
        Some((read, written)) => read.preserves(written),
        // Avro's libraries ignore Kafka Connect's annotation, so it alone may come and go.
        None => declared == [None, None],
    };
    if !is_preserved {
        let name = |logical: Option<Logical>, of: &Type| {
            logical.map_or_else(
                || format!("plain {}", of.kind.keyword()),
                |own| own.to_string(),
            )
        };
        let change = Incompatibility::value_changed(name(written, writer), name(read, reader));
        return Some(change);
    }
    let read = match (&writer.kind, &reader.kind) {
        (Kind::Int | Kind::Long, Kind::Float) => "float, which rounds integers above 2^24",
        (Kind::Long, Kind::Double) => "double, which rounds integers above 2^53",
        (Kind::Bytes, Kind::String) => "string, which holds only UTF-8",
        _ => return None,
    };
    Some(Incompatibility::value_changed(writer.kind.keyword(), read))
}

/// Returns what the type's values stand for, by Avro's annotation or else by Kafka Connect's.
pub(super) fn annotation(of: &Type) -> Option<Logical> {
    logical_type(of).or_else(|| connect_type(of))
}

/// Returns the type's `logicalType`. The specification tells readers to ignore one that is unknown
/// or invalid. A `uuid` is left out too, because it is the same text or bytes without it.
fn logical_type(of: &Type) -> Option<Logical> {
    let name = of.attributes.get("logicalType")?.as_str()?;
    let known: &[&'static str] = match of.kind {
        Kind::Bytes | Kind::Fixed(_) if name == "decimal" => return decimal(of),
        Kind::Int => &OF_INT,
        Kind::Long => &OF_LONG,
        Kind::Bytes => &["big-decimal"],
        Kind::Fixed(12) => &["duration"],
        _ => &[],
    };
    let found = known.iter().copied().find(|known| *known == name);
    found.map(Logical::Named)
}

fn decimal(of: &Type) -> Option<Logical> {
    let precision: u32 = of.attributes.get("precision")?.number()?;
    let scale: u32 = of.attributes.get("scale").map_or(Some(0), Json::number)?;
    (precision > 0 && scale <= precision).then_some(Logical::Decimal {
        precision: Some(precision),
        scale: scale.into(),
    })
}

/// Returns the logical type that Kafka Connect's converter has noted.
fn connect_type(of: &Type) -> Option<Logical> {
    let scale = match of.attributes.get("connect.parameters") {
        Some(Json::Object(parameters)) => parameters.get("scale").and_then(Json::as_str),
        _ => None,
    };
    Logical::of_connect(of.attributes.get("connect.name")?.as_str()?, scale)
}

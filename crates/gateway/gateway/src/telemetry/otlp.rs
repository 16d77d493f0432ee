//! Reads the gauges and sums of an OTLP `MetricsData` message (opentelemetry-proto,
//! `metrics.proto`).
//!
//! Generated protobuf types would turn each empty two-byte message into a struct fifty times as
//! large, so the fields are visited in place (guarantee `bounded-resources`).

use prost::encoding::{WireType, decode_key, decode_varint};

/// The `AggregationTemporality` of a sum whose points are deltas instead of totals.
const DELTA: u64 = 1;

/// A `NumberDataPoint` with the properties of its metric.
#[derive(Clone, Copy, Default)]
pub(crate) struct Point<'a> {
    pub(crate) name: &'a str,
    pub(crate) is_monotonic: bool,
    pub(crate) is_delta: bool,
    pub(crate) value: f64,
    message: &'a [u8],
}

impl<'a> Point<'a> {
    /// Visits the attributes that have a string or integer value. Returns `None` if an attribute is
    /// malformed or `visit` returns `None`.
    pub(crate) fn attributes(&self, mut visit: impl FnMut(&str, &str) -> Option<()>) -> Option<()> {
        messages(self.message, 7, |pair| {
            let mut last = None;
            messages(pair, 2, |value| {
                fields(value, |number, field| {
                    last = Some((number, field));
                    Some(())
                })
            })?;
            match last {
                Some((1, Field::Bytes(value))) => {
                    visit(text(pair, 1)?, str::from_utf8(value).ok()?)
                }
                Some((3, Field::Number(int))) => {
                    visit(text(pair, 1)?, &int.cast_signed().to_string())
                }
                _ => Some(()),
            }
        })
    }
}

/// Visits every data point. Returns `None` if the payload is malformed or `visit` returns `None`.
pub(crate) fn points<'a>(
    payload: &'a [u8],
    mut visit: impl FnMut(Point<'a>) -> Option<()>,
) -> Option<()> {
    messages(payload, 1, |resource| {
        messages(resource, 2, |scope| {
            messages(scope, 2, |metric| points_of(metric, &mut visit))
        })
    })
}

fn points_of<'a>(metric: &'a [u8], visit: &mut impl FnMut(Point<'a>) -> Option<()>) -> Option<()> {
    let name = text(metric, 1)?;
    fields(metric, |number, field| {
        // Field 5 is a gauge and field 7 is a sum. Kafka clients send no histograms.
        let (5 | 7, Field::Bytes(data)) = (number, field) else {
            return Some(());
        };
        let mut template = Point {
            name,
            ..Point::default()
        };
        fields(data, |number, field| {
            match (number, field) {
                (2, Field::Number(temporality)) => template.is_delta = temporality == DELTA,
                (3, Field::Number(flag)) => template.is_monotonic = flag != 0,
                _ => {}
            }
            Some(())
        })?;
        messages(data, 1, |message| {
            let mut point = Point {
                message,
                ..template
            };
            fields(message, |number, field| {
                match (number, field) {
                    (4, Field::Number(bits)) => point.value = f64::from_bits(bits),
                    (6, Field::Number(int)) => point.value = int.cast_signed() as f64,
                    _ => {}
                }
                Some(())
            })?;
            visit(point)
        })
    })
}

#[derive(Clone, Copy)]
enum Field<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

fn fields<'a>(
    mut rest: &'a [u8],
    mut visit: impl FnMut(u32, Field<'a>) -> Option<()>,
) -> Option<()> {
    while !rest.is_empty() {
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        let field = match wire_type {
            WireType::Varint => Field::Number(decode_varint(&mut rest).ok()?),
            WireType::SixtyFourBit => {
                Field::Number(u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?))
            }
            WireType::ThirtyTwoBit => {
                Field::Number(u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?).into())
            }
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
                Field::Bytes(rest.split_off(..length)?)
            }
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        visit(number, field)?;
    }
    Some(())
}

/// Visits each value of a repeated message field.
fn messages<'a>(
    message: &'a [u8],
    wanted: u32,
    mut visit: impl FnMut(&'a [u8]) -> Option<()>,
) -> Option<()> {
    fields(message, |number, field| match field {
        Field::Bytes(bytes) if number == wanted => visit(bytes),
        Field::Bytes(_) | Field::Number(_) => Some(()),
    })
}

fn text(message: &[u8], number: u32) -> Option<&str> {
    let mut found: &[u8] = &[];
    messages(message, number, |bytes| {
        found = bytes;
        Some(())
    })?;
    str::from_utf8(found).ok()
}

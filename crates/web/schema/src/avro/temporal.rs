//! Reads ISO 8601 text as a value of the logical types for dates and timestamps.

use super::meaning::annotation;
use super::types::{Kind, Type};
use crate::error::{PayloadResult, mismatch};
use crate::logical::Logical;
use crate::time::Notation;

pub(super) struct Temporal {
    name: &'static str,
    notation: Notation,
    unit_nanos: i128,
}

impl Temporal {
    pub(super) fn of(schema: &Type) -> Option<Self> {
        let (Kind::Int | Kind::Long, Logical::Named(name)) = (&schema.kind, annotation(schema)?)
        else {
            return None;
        };
        let (notation, unit_nanos) = match name {
            "date" => (Notation::Date, 86_400_000_000_000),
            "timestamp-millis" => (Notation::Instant, 1_000_000),
            "timestamp-micros" => (Notation::Instant, 1000),
            "timestamp-nanos" => (Notation::Instant, 1),
            "local-timestamp-millis" => (Notation::Local, 1_000_000),
            "local-timestamp-micros" => (Notation::Local, 1000),
            "local-timestamp-nanos" => (Notation::Local, 1),
            _ => return None,
        };
        Some(Self {
            name,
            notation,
            unit_nanos,
        })
    }

    /// Returns the number of units since 1970.
    pub(super) fn parse(&self, text: &str) -> PayloadResult<i64> {
        let name = self.name;
        let Some(elapsed) = self.notation.parse(text) else {
            let example = self.notation.example();
            return Err(mismatch(format!(
                "expected {name} as a number or as text such as {example}"
            )));
        };
        let nanos = elapsed.as_nanos();
        let count = i64::try_from(nanos / self.unit_nanos).ok();
        count
            .filter(|_| nanos % self.unit_nanos == 0)
            .ok_or_else(|| mismatch(format!("{name} cannot hold {text} exactly")))
    }
}

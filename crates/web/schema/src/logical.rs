//! Logical types: annotations that say what a number or a sequence of bytes stands for.

use std::fmt::{self, Display};

/// The logical types of Kafka Connect and Debezium that count a unit of time, each with the name of
/// the Avro type that counts the same.
const CONNECT_UNITS: [(&str, &str); 12] = [
    ("org.apache.kafka.connect.data.Date", "date"),
    ("org.apache.kafka.connect.data.Time", "time-millis"),
    (
        "org.apache.kafka.connect.data.Timestamp",
        "timestamp-millis",
    ),
    ("io.debezium.time.Date", "date"),
    ("io.debezium.time.Time", "time-millis"),
    ("io.debezium.time.MicroTime", "time-micros"),
    ("io.debezium.time.NanoTime", "time-nanos"),
    ("io.debezium.time.Timestamp", "timestamp-millis"),
    ("io.debezium.time.MicroTimestamp", "timestamp-micros"),
    ("io.debezium.time.NanoTimestamp", "timestamp-nanos"),
    ("io.debezium.time.MicroDuration", "duration-micros"),
    ("io.debezium.time.NanoDuration", "duration-nanos"),
];
const CONNECT_DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Logical {
    /// An integer that is divided by ten to the power of `scale`. Kafka Connect's decimals have no
    /// `precision`.
    Decimal { precision: Option<u32>, scale: i64 },
    /// A type without parameters, such as `timestamp-millis`.
    Named(&'static str),
}

impl Logical {
    /// Returns the logical type of a Kafka Connect schema with this name and parameter `scale`.
    pub(crate) fn of_connect(name: &str, scale: Option<&str>) -> Option<Self> {
        if name == CONNECT_DECIMAL {
            return Some(Self::Decimal {
                precision: None,
                scale: scale?.parse().ok()?,
            });
        }
        let found = CONNECT_UNITS.iter().find(|(known, _)| *known == name);
        found.map(|&(_, unit)| Self::Named(unit))
    }

    /// Returns whether a reader of this type gets every value that was written as `written`. A
    /// reader may round a decimal to its precision, so the precision may only grow.
    pub(crate) fn preserves(self, written: Self) -> bool {
        match (self, written) {
            (
                Self::Decimal { precision, scale },
                Self::Decimal {
                    precision: digits,
                    scale: written_scale,
                },
            ) => {
                scale == written_scale && precision.zip(digits).is_none_or(|(own, all)| own >= all)
            }
            _ => self == written,
        }
    }
}

impl Display for Logical {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decimal {
                precision: Some(precision),
                scale,
            } => write!(formatter, "decimal(precision {precision}, scale {scale})"),
            Self::Decimal { scale, .. } => write!(formatter, "decimal(scale {scale})"),
            Self::Named(name) => formatter.write_str(name),
        }
    }
}

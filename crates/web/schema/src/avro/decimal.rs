//! Converts decimals to and from JSON numbers: Avro's `decimal` and `big-decimal`, and Kafka
//! Connect's `Decimal`.

use std::fmt::{self, Display};

use num_bigint::{BigInt, Sign};

use super::meaning::annotation;
use super::types::{Kind, Type};
use crate::input::{Input, put_size, put_zigzag};
use crate::limits::OUTPUT_BYTES_MAX;
use crate::logical::Logical;
use crate::number::Number;

/// The most digits that are converted, because the work is quadratic in them.
const DIGITS_MAX: usize = 1000;

#[derive(Clone, Copy)]
pub(super) enum Decimal {
    /// The bytes are the unscaled value, in big-endian two's complement.
    Scaled {
        precision: usize,
        scale: i64,
        fixed_size: Option<usize>,
    },
    /// The bytes are the unscaled value as Avro `bytes`, and then its scale as an `int`.
    Big,
}

impl Decimal {
    pub(super) fn of(schema: &Type) -> Option<Self> {
        let fixed_size = match schema.kind {
            Kind::Bytes => None,
            Kind::Fixed(size) => Some(size),
            _ => return None,
        };
        match annotation(schema)? {
            Logical::Decimal { precision, scale } => Some(Self::Scaled {
                precision: precision.map_or(DIGITS_MAX, |own| DIGITS_MAX.min(own as usize)),
                scale,
                fixed_size,
            }),
            Logical::Named(name) => (name == "big-decimal").then_some(Self::Big),
        }
    }

    /// `None` if the bytes are malformed, or the value has too many digits.
    pub(super) fn format(self, bytes: &[u8]) -> Option<String> {
        match self {
            Self::Scaled {
                precision, scale, ..
            } => format(bytes, precision, scale),
            Self::Big => {
                let mut input = Input(bytes);
                let unscaled = input.size().and_then(|size| input.take(size)).ok()?;
                let scale = i32::try_from(input.zigzag().ok()?).ok()?;
                format(unscaled, DIGITS_MAX, scale.into()).filter(|_| input.0.is_empty())
            }
        }
    }

    /// The inverse of [`Self::format`]. `None` if the number cannot be represented exactly.
    pub(super) fn parse(self, text: &str) -> Option<Vec<u8>> {
        let number = Number::parse(text)?;
        let unscaled = |scale, precision| number.unscaled(scale, precision)?.parse::<BigInt>().ok();
        let mut bytes = Vec::new();
        match self {
            Self::Scaled {
                precision,
                scale,
                fixed_size,
            } => {
                let value = unscaled(scale, precision)?;
                let shortest = value.to_signed_bytes_be();
                let size = fixed_size.unwrap_or(shortest.len()).min(OUTPUT_BYTES_MAX);
                let padding = if value.sign() == Sign::Minus { 0xff } else { 0 };
                bytes.resize(size.checked_sub(shortest.len())?, padding);
                bytes.extend(shortest);
            }
            Self::Big => {
                let value = unscaled(number.scale, DIGITS_MAX)?.to_signed_bytes_be();
                put_size(value.len(), &mut bytes);
                bytes.extend(value);
                put_zigzag(i32::try_from(number.scale).ok()?.into(), &mut bytes);
            }
        }
        Some(bytes)
    }
}

/// Formats a number so that its text shows the scale, which is part of a `big-decimal`'s value.
fn format(unscaled: &[u8], precision: usize, scale: i64) -> Option<String> {
    let value = BigInt::from_signed_bytes_be(unscaled);
    // A digit holds less than four bits.
    if unscaled.is_empty() || value.bits() > 4 * precision as u64 {
        return None;
    }
    let sign = if value.sign() == Sign::Minus { "-" } else { "" };
    let digits = Some(value.magnitude().to_string()).filter(|all| all.len() <= precision)?;
    Some(match usize::try_from(scale) {
        Ok(0) => format!("{sign}{digits}"),
        Ok(places @ ..=DIGITS_MAX) => {
            let mut text = format!("{sign}{digits:0>width$}", width = places + 1);
            text.insert(text.len() - places, '.');
            text
        }
        _ => format!("{sign}{digits}e{}", scale.checked_neg()?),
    })
}

impl Display for Decimal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Scaled {
                precision, scale, ..
            } => write!(formatter, "decimal({precision}, {scale})"),
            Self::Big => formatter.write_str("big-decimal"),
        }
    }
}

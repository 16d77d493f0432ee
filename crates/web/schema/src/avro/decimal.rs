//! Converts Avro's `decimal` logical type to and from a JSON number, for precisions that fit in 128
//! bits.

use super::types::{Kind, Type};

const PRECISION_MAX: usize = 38;

pub(super) struct Decimal {
    pub(super) precision: usize,
    pub(super) scale: usize,
    fixed_size: Option<usize>,
}

impl Decimal {
    pub(super) fn of(schema: &Type) -> Option<Self> {
        let attributes = &schema.attributes;
        attributes
            .get("logicalType")?
            .as_str()
            .filter(|&name| name == "decimal")?;
        let precision = attributes.get("precision")?.number()?;
        let scale = attributes
            .get("scale")
            .map_or(Some(0), |scale| scale.number())?;
        let fixed_size = match schema.kind {
            Kind::Bytes => None,
            Kind::Fixed(size @ 1..=16) => Some(size),
            _ => return None,
        };
        (scale <= precision && precision <= PRECISION_MAX).then_some(Self {
            precision,
            scale,
            fixed_size,
        })
    }

    /// Formats a big-endian two's complement unscaled value. `None` if it exceeds the precision.
    pub(super) fn format(&self, bytes: &[u8]) -> Option<String> {
        let negative = *bytes.first()? >= 0x80;
        let mut wide = [if negative { 0xff } else { 0 }; 16];
        wide[16_usize.checked_sub(bytes.len())?..].copy_from_slice(bytes);
        let digits = i128::from_be_bytes(wide).unsigned_abs().to_string();
        let sign = if negative { "-" } else { "" };
        let mut text = format!("{sign}{digits:0>width$}", width = self.scale + 1);
        if self.scale > 0 {
            text.insert(text.len() - self.scale, '.');
        }
        (digits.len() <= self.precision).then_some(text)
    }

    /// The inverse of [`Self::format`]. `None` if the number cannot be represented exactly.
    pub(super) fn parse(&self, text: &str) -> Option<Vec<u8>> {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let fraction = fraction.trim_end_matches('0');
        if fraction.len() > self.scale || whole.parse::<i128>().is_err() {
            return None;
        }
        let value: i128 = format!("{whole}{fraction:0<width$}", width = self.scale)
            .parse()
            .ok()?;
        let sign_bits = value.leading_zeros().max(value.leading_ones()) as usize;
        let needed = (129 - sign_bits).div_ceil(8);
        let size = self.fixed_size.unwrap_or(needed);
        let fits = needed <= size && value.unsigned_abs().to_string().len() <= self.precision;
        fits.then(|| value.to_be_bytes()[16 - size..].to_vec())
    }
}

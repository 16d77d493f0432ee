//! Decimal numbers in plain or exponent notation, read without rounding.

/// An integer that is divided by ten to the power of `scale`.
pub(crate) struct Number {
    sign: &'static str,
    /// The integer's digits without leading zeros, so zero has none.
    digits: String,
    pub(crate) scale: i64,
}

impl Number {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (sign, text) = match text.strip_prefix('-') {
            Some(rest) => ("-", rest),
            None => ("", text.strip_prefix('+').unwrap_or(text)),
        };
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = [whole, fraction].concat();
        if whole.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let places = i64::try_from(fraction.len()).ok()?;
        Some(Self {
            sign,
            digits: digits.trim_start_matches('0').to_owned(),
            scale: places.checked_sub(exponent.parse().ok()?)?,
        })
    }

    /// The text of the number times ten to the power of `scale`, if that is an integer of at most
    /// `digits_max` digits.
    pub(crate) fn unscaled(&self, scale: i64, digits_max: usize) -> Option<String> {
        if self.digits.is_empty() {
            return Some("0".to_owned());
        }
        let shift = isize::try_from(scale.checked_sub(self.scale)?).ok()?;
        let length = self.digits.len().checked_add_signed(shift)?;
        let significant = self.digits.trim_end_matches('0');
        let is_exact = (significant.len()..=digits_max).contains(&length);
        is_exact.then(|| format!("{}{significant:0<length$}", self.sign))
    }
}

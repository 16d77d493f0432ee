//! The JSON text that a payload is converted to, with bounded size.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Serialize;

use crate::error::{PayloadResult, mismatch, too_large};
use crate::json::{BYTES_KEY, TYPE_KEY};
use crate::limits::OUTPUT_BYTES_MAX;

/// Compact JSON. Every item and member is followed by a comma, and [`Self::close`] removes the last.
#[derive(Debug, Default)]
pub(crate) struct Output(pub(crate) Vec<u8>);

impl Output {
    pub(crate) fn print(&mut self, value: &(impl Serialize + ?Sized)) -> PayloadResult {
        serde_json::to_writer(&mut self.0, value).map_err(mismatch)?;
        self.check_size()
    }

    pub(crate) fn float(&mut self, value: impl Into<f64> + Serialize + Copy) -> PayloadResult {
        match value.into() {
            f64::INFINITY => self.print("Infinity"),
            f64::NEG_INFINITY => self.print("-Infinity"),
            wide if wide.is_nan() => self.print("NaN"),
            _ => self.print(&value),
        }
    }

    /// Prints a string, or its bytes if they are not UTF-8.
    pub(crate) fn text(&mut self, bytes: &[u8]) -> PayloadResult {
        match str::from_utf8(bytes) {
            Ok(text) => self.print(text),
            Err(_) => self.escaped_bytes(bytes),
        }
    }

    /// Prints the bytes of a value that its type's usual form cannot show.
    pub(crate) fn escaped_bytes(&mut self, bytes: &[u8]) -> PayloadResult {
        self.push(b'{');
        self.key(BYTES_KEY)?;
        self.base64(bytes)?;
        self.close(b'}')
    }

    pub(crate) fn base64(&mut self, bytes: &[u8]) -> PayloadResult {
        self.print(&BASE64_STANDARD.encode(bytes))
    }

    pub(crate) fn key(&mut self, key: &str) -> PayloadResult {
        self.print(key)?;
        self.push(b':');
        Ok(())
    }

    /// Opens an object whose first member names its type.
    pub(crate) fn open_typed(&mut self, name: &[u8]) -> PayloadResult {
        self.push(b'{');
        self.key(TYPE_KEY)?;
        self.text(name)?;
        self.push(b',');
        Ok(())
    }

    pub(crate) fn push(&mut self, punctuation: u8) {
        self.0.push(punctuation);
    }

    pub(crate) fn close(&mut self, bracket: u8) -> PayloadResult {
        self.0.pop_if(|last| *last == b',');
        self.push(bracket);
        self.check_size()
    }

    pub(crate) fn check_size(&self) -> PayloadResult {
        if self.0.len() > OUTPUT_BYTES_MAX {
            return Err(too_large());
        }
        Ok(())
    }

    pub(crate) fn finish(self) -> PayloadResult<String> {
        String::from_utf8(self.0).map_err(mismatch)
    }
}

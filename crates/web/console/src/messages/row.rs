//! A record as the message list shows it: decoded, indented and limited in size.

use ottla_record_text::Part;

use super::{
    cursor::Cursor,
    decode::{Decoded, Decoder, Encoding},
    merge::Message,
    search::View,
};
use crate::format::indent;

const SUMMARY_CHARS_MAX: usize = 200;
const TEXT_CHARS_MAX: usize = 16 << 10;
const HEADER_CHARS_MAX: usize = 2 << 10;
const HEADERS_MAX: usize = 32;

pub(super) struct Row {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    /// The key and the value, with their labels.
    pub(super) parts: [(&'static str, Cell); 2],
    pub(super) headers: Vec<(String, Cell)>,
    pub(super) headers_omitted: usize,
}

pub(super) struct Cell {
    pub(super) encoding: Encoding,
    pub(super) size_bytes: usize,
    pub(super) summary: String,
    pub(super) text: String,
    pub(super) is_truncated: bool,
    pub(super) problem: Option<String>,
}

impl Row {
    pub(super) fn new(message: &Message, decoder: &mut Decoder) -> Row {
        let record = message.record();
        let headers = record.headers.iter().take(HEADERS_MAX).map(|header| {
            let value = Cell::new(
                header.value,
                Decoded::plain(header.value, View::Auto),
                HEADER_CHARS_MAX,
            );
            (
                format!(
                    "{:.SUMMARY_CHARS_MAX$}",
                    String::from_utf8_lossy(header.key)
                ),
                value,
            )
        });
        let parts = [
            ("Key", Part::Key, record.key),
            ("Value", Part::Value, record.value),
        ];
        Row {
            partition: message.partition,
            offset: record.offset,
            timestamp: record.timestamp,
            parts: parts.map(|(label, part, bytes)| {
                (
                    label,
                    Cell::new(bytes, decoder.decode(&record, part), TEXT_CHARS_MAX),
                )
            }),
            headers: headers.collect(),
            headers_omitted: record.headers.len().saturating_sub(HEADERS_MAX),
        }
    }

    pub(super) fn cursor(&self) -> Cursor {
        Cursor::at(self.partition, self.offset)
    }
}

impl Cell {
    fn new(bytes: Option<&[u8]>, decoded: Decoded<'_>, chars_max: usize) -> Cell {
        let mut text = format!("{:.chars_max$}", decoded.text);
        let is_truncated = text.len() < decoded.text.len();
        if decoded.encoding.is_json() {
            text = ottla_search::readable_json(text);
        }
        Cell {
            encoding: decoded.encoding,
            size_bytes: bytes.unwrap_or_default().len(),
            summary: format!("{text:.SUMMARY_CHARS_MAX$}"),
            is_truncated,
            text: if decoded.encoding.is_json() {
                indent(&text)
            } else {
                text
            },
            problem: decoded.problem,
        }
    }
}

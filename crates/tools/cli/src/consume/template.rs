//! The output template of `ottla consume -f`, with the placeholders of kcat and rpk.

use std::str::FromStr;

use ottla_client::ConsumerRecord;

use crate::{text::parse_separator, time::show_timestamp};

const PLACEHOLDERS: &str = "svktpoTDdhSVK%";

/// Text in which each `%` is followed by one of [`PLACEHOLDERS`].
#[derive(Clone, Debug)]
pub(super) struct Template(String);

/// A part of the output that a client has written.
pub(super) enum Piece<'a> {
    /// A key, a value or a header's value.
    Data(Option<&'a [u8]>),
    /// A header's name.
    Name(&'a [u8]),
}

impl FromStr for Template {
    type Err = String;

    fn from_str(text: &str) -> Result<Template, String> {
        let help = "use %s value, %k key, %t topic, %p partition, %o offset, %T timestamp, \
                    %D date and time, %h headers, %S and %K sizes, or %%";
        if !text.contains('%') {
            return Err(format!("there is no placeholder: {help}"));
        }
        let text = parse_separator(text)?;
        let mut characters = text.chars().peekable();
        while characters.any(|character| character == '%') {
            // rpk's modifiers, such as `%v{hex}`, are not supported.
            let is_known = characters
                .next()
                .is_some_and(|placeholder| PLACEHOLDERS.contains(placeholder));
            if !is_known || characters.peek() == Some(&'{') {
                return Err(format!("unknown placeholder: {help}"));
            }
        }
        Ok(Template(text))
    }
}

impl Template {
    /// Appends a record to `out`, with `key` and `value` in place of its own, which may be encoded.
    /// `piece` appends what a client has written.
    pub(super) fn write(
        &self,
        record: &ConsumerRecord,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        piece: &dyn Fn(Piece<'_>, &mut Vec<u8>),
        out: &mut Vec<u8>,
    ) {
        let size =
            |field: Option<&[u8]>| field.map_or("-1".into(), |bytes| bytes.len().to_string());
        let mut bytes = self.0.bytes();
        while let Some(byte) = bytes.next() {
            if byte != b'%' {
                out.push(byte);
                continue;
            }
            match bytes.next() {
                Some(b's' | b'v') => piece(Piece::Data(value), out),
                Some(b'k') => piece(Piece::Data(key), out),
                Some(b't') => out.extend(record.partition.topic.bytes()),
                Some(b'p') => out.extend(record.partition.partition.to_string().bytes()),
                Some(b'o') => out.extend(record.offset.to_string().bytes()),
                Some(b'T' | b'd') => out.extend(record.timestamp.to_string().bytes()),
                Some(b'D') => out.extend(show_timestamp(record.timestamp).bytes()),
                Some(b'S' | b'V') => out.extend(size(value).bytes()),
                Some(b'K') => out.extend(size(key).bytes()),
                Some(b'h') => {
                    for (index, (key, value)) in record.headers.iter().enumerate() {
                        out.extend((index > 0).then_some(b','));
                        piece(Piece::Name(key), out);
                        out.push(b'=');
                        piece(Piece::Data(value.as_deref()), out);
                    }
                }
                _ => out.push(b'%'),
            }
        }
    }
}

//! Follows and drops the byte-order mark of a stream.

use std::{
    collections::VecDeque,
    io::{self, Read},
};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

const CHUNK_BYTES: usize = 8192;

/// Returns `input` without its byte-order mark. After a UTF-16 mark, the rest is converted to
/// UTF-8. All other input passes byte for byte, valid or not.
///
/// A read returns what has arrived, so that a typed line is not held back. Malformed UTF-16 gives
/// [`io::ErrorKind::InvalidData`] once the text before it has been read.
pub fn unmarked<R: Read>(input: R) -> impl Read {
    Unmarked {
        input,
        state: State::Start(Vec::new()),
        output: VecDeque::new(),
    }
}

struct Unmarked<R> {
    input: R,
    state: State,
    output: VecDeque<u8>,
}

enum State {
    /// The bytes so far, which may be the start of a mark.
    Start(Vec<u8>),
    Unchanged,
    Utf16(Decoder),
    Malformed,
    Ended,
}

impl<R: Read> Read for Unmarked<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.output.is_empty() {
            match self.state {
                State::Unchanged => return self.input.read(buffer),
                State::Ended => return Ok(0),
                State::Malformed => {
                    return Err(io::Error::new(io::ErrorKind::InvalidData, "invalid UTF-16"));
                }
                State::Start(_) | State::Utf16(_) => {
                    let mut chunk = [0; CHUNK_BYTES];
                    let length = self.input.read(&mut chunk)?;
                    self.accept(&chunk[..length], length == 0);
                }
            }
        }
        self.output.read(buffer)
    }
}

impl<R> Unmarked<R> {
    fn accept(&mut self, bytes: &[u8], is_last: bool) {
        match &mut self.state {
            State::Start(head) => {
                head.extend(bytes);
                if !is_last && matches!(head[..], [0xef] | [0xef, 0xbb] | [0xfe] | [0xff]) {
                    return;
                }
                let head = std::mem::take(head);
                let (encoding, mark_bytes) = Encoding::for_bom(&head).unwrap_or((UTF_8, 0));
                self.state = if encoding == UTF_8 {
                    State::Unchanged
                } else {
                    State::Utf16(encoding.new_decoder_without_bom_handling())
                };
                return self.accept(&head[mark_bytes..], is_last);
            }
            State::Utf16(decoder) => {
                let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
                let mut text = String::with_capacity(capacity.expect("a chunk is small"));
                let (result, _) =
                    decoder.decode_to_string_without_replacement(bytes, &mut text, is_last);
                self.output = text.into_bytes().into();
                if result != DecoderResult::InputEmpty {
                    self.state = State::Malformed;
                    return;
                }
            }
            State::Unchanged | State::Malformed | State::Ended => self.output.extend(bytes),
        }
        if is_last {
            self.state = State::Ended;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "Größe \u{1f600}\r\n\u{feff}x";

    /// Returns one piece for each read, and panics where a terminal would wait.
    struct Pieces<'a>(std::vec::IntoIter<&'a [u8]>);

    impl Read for Pieces<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.next().expect("no read too many").read(buffer)
        }
    }

    fn utf16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
        let units = [0xfeff].into_iter().chain(text.encode_utf16());
        units.flat_map(bytes_of).collect()
    }

    fn in_pieces(input: &[u8], size: usize) -> (Vec<u8>, Option<io::ErrorKind>) {
        let pieces = Vec::from_iter(input.chunks(size).chain([&[][..]]));
        let mut output = Vec::new();
        let result = unmarked(Pieces(pieces.into_iter())).read_to_end(&mut output);
        (output, result.err().map(|error| error.kind()))
    }

    #[test]
    fn a_mark_is_followed_and_dropped_however_the_input_is_split() {
        for input in [
            TEXT.into(),
            format!("\u{feff}{TEXT}").into_bytes(),
            utf16(TEXT, u16::to_le_bytes),
            utf16(TEXT, u16::to_be_bytes),
        ] {
            for size in 1..8 {
                assert_eq!(in_pieces(&input, size), (TEXT.into(), None), "{input:?}");
            }
        }
        let long = "€".repeat(3 * CHUNK_BYTES);
        let input = utf16(&long, u16::to_le_bytes);
        assert_eq!(io::read_to_string(unmarked(&input[..])).unwrap(), long);
    }

    #[test]
    fn input_without_a_mark_passes_unchanged() {
        for input in [&b""[..], b"\xff", b"\xef\xbb", b"\xef\xbbx", b"\xfe\xed\0"] {
            for size in 1..4 {
                assert_eq!(in_pieces(input, size), (input.to_vec(), None));
            }
        }
    }

    #[test]
    fn malformed_utf16_fails_after_the_valid_part() {
        for end in [&b"x"[..], b"\x00\xd8", b"\x00\xd8x\0", b"\x00\xdcx\0"] {
            let input = [b"\xff\xfea\0\n\0", end].concat();
            for size in [1, 16] {
                let expected = (b"a\n".to_vec(), Some(io::ErrorKind::InvalidData));
                assert_eq!(in_pieces(&input, size), expected, "{end:?}");
            }
        }
    }

    #[test]
    fn a_short_line_is_returned_without_waiting_for_more() {
        for typed in [&b"\n"[..], b"\xef\xbb\xbf\n", b"\xff\xfe\n\0"] {
            let mut buffer = [0; 16];
            let length = unmarked(Pieces(vec![typed].into_iter())).read(&mut buffer);
            assert_eq!(&buffer[..length.unwrap()], b"\n");
        }
    }
}

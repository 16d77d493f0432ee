//! Turns a user's file into text.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use crate::unmarked::unmarked;

/// Returns the text of a file of any size.
///
/// # Errors
/// As for [`read`].
pub fn read_file(path: impl AsRef<Path>) -> io::Result<String> {
    read(File::open(path)?, usize::MAX)
}

/// Returns the text of `input`: UTF-8, or UTF-16 with a byte-order mark. Line ends are unchanged.
///
/// # Errors
/// The input cannot be read, is invalid, or has more than `bytes_max` bytes as UTF-8.
pub fn read(input: impl Read, bytes_max: usize) -> io::Result<String> {
    read_with(input, bytes_max, |bytes| bytes)
}

/// Like [`read`], but `strip` first removes the parts that need not be valid, such as comments. It
/// must keep the line ends.
///
/// # Errors
/// As for [`read`].
pub fn read_with(
    input: impl Read,
    bytes_max: usize,
    strip: impl FnOnce(Vec<u8>) -> Vec<u8>,
) -> io::Result<String> {
    let mut bytes = Vec::new();
    let mut limited = unmarked(input).take((bytes_max as u64).saturating_add(1));
    match limited.read_to_end(&mut bytes) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(invalid(&bytes, error)),
        Err(error) => Err(error),
        Ok(length) if length > bytes_max => Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("file too large: the limit is {bytes_max} bytes"),
        )),
        Ok(_) => {
            let text = String::from_utf8(strip(bytes)).map_err(|error| {
                let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
                invalid(valid, "invalid UTF-8")
            })?;
            match text.split_once('\0') {
                Some((valid, _)) => Err(invalid(valid.as_bytes(), "a zero byte is not text")),
                None => Ok(text),
            }
        }
    }
}

fn invalid(valid: &[u8], reason: impl std::fmt::Display) -> io::Error {
    let line = valid.split(|byte| *byte == b'\n').count();
    let message = format!("line {line}: {reason}; save the file as UTF-8");
    io::Error::new(io::ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_text_is_refused_with_its_line() {
        let error = |input: &[u8]| read(input, 100).unwrap_err().to_string();
        assert_eq!(
            error(b"a\r\n\nGr\xf6\xdfe\nb"),
            "line 3: invalid UTF-8; save the file as UTF-8"
        );
        assert_eq!(
            error(b"\xff\xfea\0\n\0b"),
            "line 2: invalid UTF-16; save the file as UTF-8"
        );
        assert_eq!(
            error(b"a\0=\0b\0"),
            "line 1: a zero byte is not text; save the file as UTF-8"
        );
    }

    #[test]
    fn the_limit_applies_to_the_decoded_text() {
        assert_eq!(read(&b"\xff\xfea\0b\0"[..], 2).unwrap(), "ab");
        let error = read("ab€".as_bytes(), 2).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
    }
}

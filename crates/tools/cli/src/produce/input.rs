//! Reads lines from files or standard input on a dedicated thread, because reads can block
//! indefinitely.

use std::{
    fs::File,
    io::{BufRead as _, BufReader, Read, Take},
    os::fd::AsFd as _,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::failure::{Failure, Outcome};

/// Approximate size of the chunks of lines that the input thread passes to the producer.
const CHUNK_BYTES: usize = 64 * 1024;
const CHUNK_LINES: usize = 512;
/// Maximum number of chunks queued between the input thread and the producer.
const CHUNKS_MAX: usize = 8;
const BUFFER_BYTES: usize = 256 * 1024;
/// Maximum ratio of a JSON or base64 line's size to its record's size: an escaped control character
/// takes six bytes. `ENCODED_EXTRA` covers the other JSON fields.
const ENCODED_FACTOR: usize = 6;
const ENCODED_EXTRA: usize = 64 * 1024;

/// The part of the input that becomes one record.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unit {
    Line,
    File,
}

/// What a byte-order mark at the start of an input means.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Mark {
    /// It names the encoding of a text. Input without one passes unchanged, text or not.
    Encoding,
    Data,
}

/// The input of one record: a line without its newline, or a whole file.
pub(crate) struct Line {
    pub(crate) location: String,
    pub(crate) bytes: Bytes,
}

pub(crate) type Chunk = Result<Lines, Failure>;

pub(crate) struct Lines {
    pub(crate) lines: Vec<Line>,
    /// Total input bytes read so far.
    pub(crate) bytes_read: u64,
}

pub(crate) struct Input {
    pub(crate) lines: mpsc::Receiver<Chunk>,
    /// Total input size; `None` unless all inputs are regular files.
    pub(crate) size_bytes: Option<u64>,
}

struct Source {
    name: String,
    file: File,
}

/// Opens all inputs and starts the reader thread. A missing file fails before any record is sent.
pub(crate) fn start(
    files: &[PathBuf],
    unit: Unit,
    mark: Mark,
    record_bytes_max: usize,
) -> Outcome<Input> {
    let mut sources = Vec::new();
    if files.is_empty() {
        sources.push(standard_input()?);
    }
    for path in files {
        sources.push(open(path)?);
    }
    let sizes = sources.iter().map(|source| {
        let metadata = source.file.metadata().ok()?;
        metadata.is_file().then_some(metadata.len())
    });
    let size_bytes = sizes.sum::<Option<u64>>();
    let (sender, lines) = mpsc::channel(CHUNKS_MAX);
    let line_bytes_max = record_bytes_max
        .saturating_mul(ENCODED_FACTOR)
        .saturating_add(ENCODED_EXTRA);
    std::thread::Builder::new()
        .name("ottla-input".to_owned())
        .spawn(move || read_all(sources, unit, mark, line_bytes_max, &sender))
        .map_err(|error| Failure::from(error).context("start reading"))?;
    Ok(Input { lines, size_bytes })
}

fn standard_input() -> Outcome<Source> {
    let owned = std::io::stdin().as_fd().try_clone_to_owned();
    let owned = owned.map_err(|error| Failure::from(error).context("open standard input"))?;
    Ok(Source {
        name: "standard input".to_owned(),
        file: File::from(owned),
    })
}

fn open(path: &Path) -> Outcome<Source> {
    if path == Path::new("-") {
        return standard_input();
    }
    let name = path.display().to_string();
    let context = |error: std::io::Error| {
        let missing = error.kind() == std::io::ErrorKind::NotFound;
        let failure = Failure::from(error).context(format!("open {name}"));
        if missing {
            return Failure::not_found(failure.message);
        }
        failure
    };
    let file = File::open(path).map_err(context)?;
    Ok(Source { name, file })
}

fn read_all(
    sources: Vec<Source>,
    unit: Unit,
    mark: Mark,
    line_bytes_max: usize,
    sender: &mpsc::Sender<Chunk>,
) {
    let mut bytes_read = 0;
    for source in sources {
        let input: Box<dyn Read> = match mark {
            Mark::Encoding => Box::new(ottla_text::unmarked(source.file)),
            Mark::Data => Box::new(source.file),
        };
        let mut reader = Reader {
            name: source.name,
            reader: BufReader::with_capacity(BUFFER_BYTES, input),
            unit,
            line_bytes_max,
            number: 0,
            failure: None,
        };
        loop {
            match reader.chunk(&mut bytes_read) {
                Ok(lines) if lines.is_empty() => break,
                Ok(lines) => {
                    let lines = Lines { lines, bytes_read };
                    if sender.blocking_send(Ok(lines)).is_err() {
                        return; // The producer has stopped receiving input.
                    }
                }
                Err(failure) => {
                    let _ = sender.blocking_send(Err(failure));
                    return;
                }
            }
        }
    }
}

struct Reader<R> {
    name: String,
    reader: BufReader<R>,
    unit: Unit,
    line_bytes_max: usize,
    number: u64,
    /// A read error that is held back until the lines before it have been returned. Those lines are
    /// then all sent, and the user can resume at the line that the error names.
    failure: Option<Failure>,
}

impl<R: Read> Reader<R> {
    /// Reads at least one line, plus further buffered lines up to the chunk size. Returns no lines
    /// at end of file.
    fn chunk(&mut self, bytes_read: &mut u64) -> Outcome<Vec<Line>> {
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        let mut lines = Vec::new();
        let mut bytes = 0;
        while bytes < CHUNK_BYTES && lines.len() < CHUNK_LINES {
            let next = match self.unit {
                Unit::Line => self.line(bytes_read),
                Unit::File => self.whole_file(bytes_read),
            };
            let line = match next {
                Ok(Some(line)) => line,
                Ok(None) => break,
                Err(failure) if lines.is_empty() => return Err(failure),
                Err(failure) => {
                    self.failure = Some(failure);
                    break;
                }
            };
            bytes += line.bytes.len();
            lines.push(line);
            if self.reader.buffer().is_empty() {
                break;
            }
        }
        Ok(lines)
    }

    /// Returns the whole input, even if it is empty, and `None` from then on.
    fn whole_file(&mut self, bytes_read: &mut u64) -> Outcome<Option<Line>> {
        if self.number > 0 {
            return Ok(None);
        }
        self.number = 1;
        let mut bytes = Vec::new();
        let limit = u64::try_from(self.line_bytes_max).unwrap_or(u64::MAX);
        let mut reader = Read::take(&mut self.reader, limit.saturating_add(1));
        let read = reader.read_to_end(&mut bytes).map_err(|error| {
            Failure::failed(error.to_string()).context(format!("read {}", self.name))
        })?;
        *bytes_read += read as u64;
        if read > self.line_bytes_max {
            return Err(Failure::failed(format!("{} is too long", self.name))
                .hint("raise --max-record-bytes to allow larger records"));
        }
        Ok(Some(Line {
            location: self.name.clone(),
            bytes: bytes.into(),
        }))
    }

    fn line(&mut self, bytes_read: &mut u64) -> Outcome<Option<Line>> {
        let mut bytes = Vec::new();
        // Read up to two extra bytes: one to detect an overlong line and one for the newline.
        let limit = u64::try_from(self.line_bytes_max).unwrap_or(u64::MAX);
        let mut reader: Take<&mut BufReader<R>> =
            Read::take(&mut self.reader, limit.saturating_add(2));
        let read = reader.read_until(b'\n', &mut bytes);
        let location = format!("line {} of {}", self.number + 1, self.name);
        let read = read.map_err(|error| Failure::failed(error.to_string()).context(&location))?;
        if read == 0 {
            return Ok(None);
        }
        self.number += 1;
        *bytes_read += read as u64;
        if bytes.last() == Some(&b'\n') {
            bytes.pop();
        }
        if bytes.len() > self.line_bytes_max {
            return Err(Failure::failed(format!("{location} is too long"))
                .hint("raise --max-record-bytes to allow longer lines"));
        }
        Ok(Some(Line {
            location,
            bytes: bytes.into(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &[u8], line_bytes_max: usize) -> Result<Vec<Vec<u8>>, Failure> {
        let mut reader = Reader {
            name: "test".to_owned(),
            reader: BufReader::new(text),
            unit: Unit::Line,
            line_bytes_max,
            number: 0,
            failure: None,
        };
        let mut all = Vec::new();
        let mut bytes_read = 0;
        loop {
            let chunk = reader.chunk(&mut bytes_read)?;
            if chunk.is_empty() {
                assert_eq!(bytes_read, text.len() as u64);
                return Ok(all);
            }
            all.extend(chunk.into_iter().map(|line| line.bytes.to_vec()));
        }
    }

    #[test]
    fn the_final_newline_is_optional() {
        assert_eq!(lines(b"", 9).unwrap(), Vec::<Vec<u8>>::new());
        assert_eq!(
            lines(b"a\n\nb", 9).unwrap(),
            [b"a".to_vec(), b"".to_vec(), b"b".to_vec()]
        );
        assert_eq!(lines(b"\xff\r\n", 9).unwrap(), [b"\xff\r".to_vec()]);
        let many = "x\n".repeat(2000);
        assert_eq!(lines(many.as_bytes(), 9).unwrap().len(), 2000);
    }

    #[test]
    fn lines_before_an_overlong_line_are_returned_before_the_error() {
        let mut reader = Reader {
            name: "test".to_owned(),
            reader: BufReader::new(&b"a\nb\n1234567890\nc\n"[..]),
            unit: Unit::Line,
            line_bytes_max: 9,
            number: 0,
            failure: None,
        };
        assert_eq!(reader.chunk(&mut 0).unwrap().len(), 2);
        assert!(reader.chunk(&mut 0).is_err());
    }

    #[test]
    fn overlong_lines_are_rejected() {
        assert!(lines(b"123456789\n", 9).is_ok());
        let failure = lines(b"ok\n1234567890\n", 9).unwrap_err();
        assert!(failure.message.contains("line 2 of test"), "{failure}");
        assert!(lines(&[b'x'; 100], 9).is_err());
    }
}

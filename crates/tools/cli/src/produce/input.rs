//! Reads lines from files or standard input on a dedicated thread, because reads can block
//! indefinitely.

use std::{
    fmt,
    fs::File,
    io::{self, BufRead as _, BufReader, Read},
    os::fd::AsFd as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::failure::{Failure, Outcome};

/// Maximum number of chunks queued between the input thread and the producer.
const CHUNKS_MAX: usize = 4;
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

/// Where the input of a record is.
#[derive(Clone, Debug)]
pub(crate) struct Location {
    /// The input's name, if messages mention it.
    pub(crate) name: Option<Arc<str>>,
    /// `None` for a whole file.
    pub(crate) line: Option<u64>,
}

impl Location {
    /// Returns the location `count` lines further on.
    pub(crate) fn after(&self, count: u64) -> Location {
        Location {
            name: self.name.clone(),
            line: self.line.map(|line| line + count),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.line, &self.name) {
            (Some(line), Some(name)) => write!(f, "line {line} of {name}"),
            (Some(line), None) => write!(f, "line {line}"),
            (None, name) => f.write_str(name.as_deref().unwrap_or_default()),
        }
    }
}

pub(crate) type Chunk = Result<Lines, Failure>;

/// Whole lines that were read together, or a whole file.
pub(crate) struct Lines {
    bytes: Bytes,
    /// The location of the first line.
    pub(crate) start: Location,
    line_bytes_max: usize,
    /// Total input bytes read so far.
    pub(crate) bytes_read: u64,
}

impl Lines {
    /// Returns the input of each record, without its newline. It shares the memory of the chunk.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Outcome<Bytes>> {
        let is_file = self.start.line.is_none();
        let searched = if is_file { &[] } else { &self.bytes[..] };
        let unended = (is_file || !self.bytes.ends_with(b"\n")).then_some(self.bytes.len());
        let mut from = 0;
        let ends = memchr::memchr_iter(b'\n', searched).chain(unended);
        ends.zip(0..).map(move |(end, index)| {
            let line = self.bytes.slice(from..end);
            from = end + 1;
            if line.len() > self.line_bytes_max {
                let location = self.start.after(index);
                return Err(Failure::failed(format!("{location} is too long"))
                    .hint("raise --max-record-bytes to allow larger records"));
            }
            Ok(line)
        })
    }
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
        let mut reader = Reader::new(&source.name, input, unit, line_bytes_max);
        while let Some(chunk) = reader.chunk(&mut bytes_read).transpose() {
            let is_failure = chunk.is_err();
            if sender.blocking_send(chunk).is_err() || is_failure {
                return;
            }
        }
    }
}

struct Reader<R> {
    reader: BufReader<R>,
    /// The location of the next chunk, or `None` once the input has ended.
    next: Option<Location>,
    line_bytes_max: usize,
}

impl<R: Read> Reader<R> {
    fn new(name: &str, input: R, unit: Unit, line_bytes_max: usize) -> Reader<R> {
        let start = Location {
            name: Some(name.into()),
            line: matches!(unit, Unit::Line).then_some(1),
        };
        Reader {
            reader: BufReader::with_capacity(BUFFER_BYTES, input),
            next: Some(start),
            line_bytes_max,
        }
    }

    /// Reads one line and those that have arrived with it, or a whole file, even an empty one.
    fn chunk(&mut self, bytes_read: &mut u64) -> Outcome<Option<Lines>> {
        let Some(start) = self.next.take() else {
            return Ok(None);
        };
        let bytes = self.read(start.line.is_some());
        let bytes = bytes.map_err(|error| Failure::failed(error.to_string()).context(&start))?;
        if start.line.is_some() {
            if bytes.is_empty() {
                return Ok(None);
            }
            let count = memchr::memchr_iter(b'\n', &bytes).count();
            self.next = bytes.ends_with(b"\n").then(|| start.after(count as u64));
        }
        *bytes_read += bytes.len() as u64;
        Ok(Some(Lines {
            bytes: bytes.into(),
            start,
            line_bytes_max: self.line_bytes_max,
            bytes_read: *bytes_read,
        }))
    }

    /// Reads up to the end, or until a record is too long, or with `is_lines` up to a newline.
    fn read(&mut self, is_lines: bool) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while bytes.len() <= self.line_bytes_max {
            let buffer = match self.reader.fill_buf() {
                Ok([]) => break,
                Ok(buffer) => buffer,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            let newline = memchr::memrchr(b'\n', buffer).filter(|_| is_lines);
            let length = newline.map_or(buffer.len(), |at| at + 1);
            bytes.extend_from_slice(&buffer[..length]);
            self.reader.consume(length);
            if newline.is_some() {
                break;
            }
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the records of `text`, up to the first failure.
    fn read(text: &[u8], unit: Unit, line_bytes_max: usize) -> (Vec<Bytes>, Option<String>) {
        let mut reader = Reader::new("test", text, unit, line_bytes_max);
        let mut all = Vec::new();
        let mut bytes_read = 0;
        while let Some(chunk) = reader.chunk(&mut bytes_read).unwrap() {
            for line in chunk.iter() {
                match line {
                    Ok(line) => all.push(line),
                    Err(failure) => return (all, Some(failure.message)),
                }
            }
        }
        assert_eq!(bytes_read, text.len() as u64);
        (all, None)
    }

    fn lines(text: &[u8]) -> Vec<Bytes> {
        let (lines, failure) = read(text, Unit::Line, 9);
        assert_eq!(failure, None);
        lines
    }

    #[test]
    fn the_final_newline_is_optional() {
        assert!(lines(b"").is_empty());
        assert_eq!(lines(b"a\n\nb"), ["a", "", "b"]);
        assert_eq!(lines(b"\xff\r\n"), [&b"\xff\r"[..]]);
        assert_eq!(lines(b"123456789\n"), ["123456789"]);
    }

    #[test]
    fn lines_are_whole_and_numbered_across_chunks() {
        let text = "123456\n".repeat(100_000) + "1234567890\nc\n";
        let (lines, failure) = read(text.as_bytes(), Unit::Line, 9);
        assert_eq!(lines, vec!["123456"; 100_000]);
        assert_eq!(failure.unwrap(), "line 100001 of test is too long");
    }

    #[test]
    fn an_endless_line_is_refused_before_it_is_read() {
        let mut reader = Reader::new("test", io::repeat(b'x'), Unit::Line, 9);
        let chunk = reader.chunk(&mut 0).unwrap().unwrap();
        assert!(chunk.iter().next().unwrap().is_err());
        assert!(reader.chunk(&mut 0).unwrap().is_none());
    }

    #[test]
    fn a_file_is_one_record_even_if_it_is_empty() {
        assert_eq!(read(b"", Unit::File, 9).0, [""]);
        assert_eq!(read(b"a\nb\n", Unit::File, 9).0, ["a\nb\n"]);
        assert_eq!(
            read(b"1234\n67890", Unit::File, 9).1.unwrap(),
            "test is too long"
        );
    }
}

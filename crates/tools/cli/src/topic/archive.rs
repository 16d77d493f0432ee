//! The file of `topic export` and `topic import` (docs/guide/records.md#the-file).
//!
//! It has one JSON object on each line: a [`Header`], the records, the schemas, and an end line.
//! The last field of each is the CRC-32C of all lines up to that field, so a changed, missing or
//! moved line is found where it is.
//!
//! # Invariants
//! * A released layout stays readable. A new one gets a higher [`VERSION`].

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Read as _, Seek as _, Write},
    path::Path,
};

use ottla_record_text::{Id, Line, Part};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;
use uuid::Uuid;

use crate::{
    failure::{Failure, Outcome},
    registry::{Definition, split_context},
};

pub(super) const VERSION: u32 = 1;
const HEADER_START: &[u8] = b"{\"ottla_export\":";
const SCHEMA_START: &[u8] = b"{\"subject\":";
const END_START: &[u8] = b"{\"end\":";
/// The length of `,"crc":"01234567"}`.
const CHECKSUM_BYTES: usize = 18;
/// A record may have 128 MiB, and an escaped control character takes six bytes.
const LINE_BYTES_MAX: u64 = 6 * (128 << 20);
const BUFFER_BYTES: usize = 256 << 10;

pub(super) type Configs = BTreeMap<String, String>;

/// The first line.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Header {
    #[serde(rename = "ottla_export")]
    pub(super) version: u32,
    /// Tells this export from every other, also of the same records.
    pub(super) id: Uuid,
    pub(super) topic: String,
    pub(super) partitions: i32,
    /// The configs that the topic sets.
    pub(super) configs: Configs,
    /// The brokers' defaults on which the topic's applications may depend.
    pub(super) inherited: Configs,
}

/// One version of a subject. It comes after its references and the subject's earlier versions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ExportedSchema {
    pub(super) subject: String,
    pub(super) version: i32,
    #[serde(default)]
    pub(super) deleted: bool,
    /// The subject's compatibility level.
    pub(super) compatibility: Option<String>,
    /// The ids by which keys name this schema.
    #[serde(default)]
    pub(super) key_ids: Vec<Id>,
    #[serde(default)]
    pub(super) value_ids: Vec<Id>,
    #[serde(flatten)]
    pub(super) content: Content,
}

/// What a registration consists of.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Content {
    #[serde(flatten)]
    pub(super) definition: Definition,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule_set: Option<Value>,
}

impl ExportedSchema {
    pub(super) fn ids(&self, part: Part) -> &[Id] {
        match part {
            Part::Key => &self.key_ids,
            Part::Value => &self.value_ids,
        }
    }
}

/// Returns whether `subject` is that of the topic's keys or values. Data that has the id of another
/// subject counts as having that schema only if it is valid, because a binary number can look like
/// any id.
pub(super) fn is_own_subject(subject: &str, topic: &str, part: Part) -> bool {
    split_context(subject).1 == part.subject(topic)
}

#[derive(Serialize)]
struct End {
    end: bool,
    records: u64,
}

pub(super) struct ArchiveWriter<W: Write> {
    out: BufWriter<W>,
    line: Vec<u8>,
    crc: u32,
    records: u64,
}

impl<W: Write> ArchiveWriter<W> {
    pub(super) fn start(out: W, header: &Header) -> io::Result<ArchiveWriter<W>> {
        let mut writer = ArchiveWriter {
            out: BufWriter::with_capacity(BUFFER_BYTES, out),
            line: Vec::new(),
            crc: 0,
            records: 0,
        };
        writer.object(header)?;
        Ok(writer)
    }

    pub(super) fn record(&mut self, record: &Line<'_>) -> io::Result<()> {
        self.records += 1;
        record.write(&mut self.line);
        self.end_line()
    }

    pub(super) fn finish(mut self, schemas: &[ExportedSchema]) -> io::Result<()> {
        for schema in schemas {
            self.object(schema)?;
        }
        let records = self.records;
        self.object(&End { end: true, records })?;
        self.out.flush()
    }

    fn object(&mut self, object: &impl Serialize) -> io::Result<()> {
        serde_json::to_writer(&mut self.line, object)?;
        self.end_line()
    }

    fn end_line(&mut self) -> io::Result<()> {
        self.line.pop();
        self.crc = crc32c::crc32c_append(self.crc, &self.line);
        self.out.write_all(&self.line)?;
        self.line.clear();
        self.out.write_all(&checksum(self.crc))?;
        self.out.write_all(b"\n")
    }
}

fn checksum(crc: u32) -> [u8; CHECKSUM_BYTES] {
    let mut text = *b",\"crc\":\"00000000\"}";
    for (digit, shift) in text[8..16].iter_mut().zip((0..32).step_by(4).rev()) {
        *digit = b"0123456789abcdef"[(crc >> shift) as usize & 15];
    }
    text
}

/// A file whose checksums are all correct.
pub(super) struct Archive {
    name: String,
    file: File,
    pub(super) header: Header,
    pub(super) schemas: Vec<ExportedSchema>,
    pub(super) records: u64,
}

impl Archive {
    /// Reads the whole file once. `progress` gets the bytes read so far.
    pub(super) fn open(path: &Path, file: File, progress: &dyn Fn(u64)) -> Outcome<Archive> {
        let name = path.display().to_string();
        let mut lines = Lines::new(&name, &file)?;
        let header = lines.header()?;
        let mut schemas = Vec::new();
        let mut records = 0;
        loop {
            progress(lines.bytes_read);
            match lines.next()? {
                line if line.starts_with(END_START) => break,
                line if line.starts_with(SCHEMA_START) => schemas.push(lines.parse()?),
                _ => records += 1,
            }
        }
        if lines.read()? {
            return Err(lines.failure("there is more after the end of the export"));
        }
        drop(lines);
        Ok(Archive {
            name,
            file,
            header,
            schemas,
            records,
        })
    }

    /// Starts to read again. The first [`Archive::records`] lines are the records.
    pub(super) fn lines(&self) -> Outcome<Lines<'_>> {
        let mut lines = Lines::new(&self.name, &self.file)?;
        if lines.header()?.id != self.header.id {
            return Err(lines.failure("the file has been replaced meanwhile"));
        }
        Ok(lines)
    }
}

/// The lines of a file, each without its checksum.
pub(super) struct Lines<'a> {
    name: &'a str,
    input: Box<dyn BufRead + 'a>,
    line: Vec<u8>,
    number: u64,
    crc: u32,
    pub(super) bytes_read: u64,
}

impl<'a> Lines<'a> {
    fn new(name: &'a str, mut file: &'a File) -> Outcome<Lines<'a>> {
        file.rewind()
            .map_err(|error| Failure::from(error).context(name))?;
        Ok(Lines {
            name,
            input: Box::new(BufReader::with_capacity(
                BUFFER_BYTES,
                ottla_text::unmarked(file),
            )),
            line: Vec::new(),
            number: 0,
            crc: 0,
            bytes_read: 0,
        })
    }

    fn header(&mut self) -> Outcome<Header> {
        #[derive(Deserialize)]
        struct Version {
            ottla_export: u32,
        }
        if !self.read()? || !self.line.starts_with(HEADER_START) {
            let failure = Failure::failed(format!("{} is not an exported topic", self.name));
            return Err(failure.hint(
                "decompress it first if it is compressed. `ottla produce --input json` reads the \
                 output of `consume -o json`, and the console's downloads",
            ));
        }
        self.check()?;
        if self.parse::<Version>()?.ottla_export > VERSION {
            return Err(self.failure("a newer version of Ottla has written this file"));
        }
        self.parse()
    }

    /// Returns the next line. The file must not end before its end line.
    pub(super) fn next(&mut self) -> Outcome<&[u8]> {
        if !self.read()? {
            return Err(self.failure("the file is truncated after this line"));
        }
        self.check()?;
        Ok(&self.line)
    }

    /// Returns a failure that names the current line.
    pub(super) fn failure(&self, reason: impl ToString) -> Failure {
        Failure::failed(reason.to_string())
            .context(format!("line {} of {}", self.number, self.name))
    }

    /// Reads the next line that is not empty. Returns false at the end of the file.
    fn read(&mut self) -> Outcome<bool> {
        loop {
            self.line.clear();
            let mut input = (&mut self.input).take(LINE_BYTES_MAX);
            let read = input.read_until(b'\n', &mut self.line);
            if matches!(read, Ok(0)) {
                return Ok(false);
            }
            self.number += 1;
            self.bytes_read += read.map_err(|error| self.failure(error))? as u64;
            if !self.line.trim_ascii().is_empty() {
                return Ok(true);
            }
        }
    }

    /// Checks and removes the line's checksum.
    fn check(&mut self) -> Outcome {
        let line = self.line.trim_ascii_end();
        let (json, found) = line.split_at(line.len().saturating_sub(CHECKSUM_BYTES));
        self.crc = crc32c::crc32c_append(self.crc, json);
        if found != checksum(self.crc) {
            return Err(self.failure(if self.line.ends_with(b"\n") {
                "the file is damaged: this line was changed, or the line before it is missing"
            } else {
                "the file is truncated in this line"
            }));
        }
        self.line.truncate(json.len());
        self.line.push(b'}');
        Ok(())
    }

    fn parse<T: DeserializeOwned>(&self) -> Outcome<T> {
        serde_json::from_slice(&self.line).map_err(|error| self.failure(error))
    }
}

#[cfg(test)]
mod tests {
    use ottla_record_text::InputRecord;

    use super::*;

    /// A file of layout 1, which every later release must read.
    const SAMPLE: &str = include_str!("../../testdata/orders.export.jsonl");

    fn open(bytes: &[u8]) -> Outcome<Archive> {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(bytes).unwrap();
        Archive::open(Path::new("f"), file, &|_| ())
    }

    fn error(bytes: &[u8]) -> String {
        open(bytes).err().expect("the file is refused").message
    }

    #[test]
    fn a_file_is_read_alike_however_it_was_saved() {
        let windows = SAMPLE.replace('\n', "\r\n");
        let units = [0xfeff].into_iter().chain(windows.encode_utf16());
        for bytes in [
            SAMPLE.into(),
            SAMPLE.trim_end().into(),
            SAMPLE.replace('\n', "\n\n").into_bytes(),
            format!("\u{feff}{windows}").into_bytes(),
            Vec::from_iter(units.flat_map(u16::to_le_bytes)),
        ] {
            let archive = open(&bytes).unwrap();
            assert_eq!((&*archive.header.topic, archive.records), ("orders", 2));
            assert_eq!(archive.header.configs["cleanup.policy"], "compact");
            assert_eq!(archive.schemas[0].ids(Part::Value), [Id::Number(1)]);
            let mut lines = archive.lines().unwrap();
            let record = InputRecord::parse(lines.next().unwrap()).unwrap();
            assert_eq!(record.key.unwrap().into_bytes().unwrap().unwrap(), "Köln");
        }
    }

    #[test]
    fn every_changed_byte_and_every_cut_is_found_in_its_line() {
        let sample = SAMPLE.trim_end().as_bytes();
        for at in HEADER_START.len() + 1..sample.len() {
            let line = 1 + sample[..at].iter().filter(|byte| **byte == b'\n').count();
            let mut changed = sample.to_vec();
            changed[at] ^= 0x40;
            let found = error(&changed);
            assert!(
                found.starts_with(&format!("line {line} of f:")),
                "{at}: {found}"
            );
            assert!(error(&sample[..at]).contains("truncated"), "{at}");
        }
    }

    #[test]
    fn a_missing_moved_or_added_line_is_found() {
        let lines = Vec::from_iter(SAMPLE.split_inclusive('\n'));
        for (order, line) in [
            (&[0, 2, 3, 4][..], 2),
            (&[0, 2, 1, 3, 4], 2),
            (&[0, 1, 1, 2, 3, 4], 3),
            (&[0, 1, 2, 3, 4, 0], 6),
        ] {
            let found = error(String::from_iter(order.iter().map(|at| lines[*at])).as_bytes());
            assert!(found.starts_with(&format!("line {line} of f:")), "{found}");
        }
    }
}

//! The history on disk: one JSON object per line, appended without a sync.
//!
//! # Invariant
//! The file is never trusted or needed. A line that cannot be read is skipped, and after a failed
//! write the whole file is replaced from memory.

use std::{
    borrow::Cow,
    fs::{self, File},
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use ottla_ledger::Tenant;

use crate::{Event, Events, pool::POOL_BYTES};

/// The name of the file in its directory.
pub const FILE_NAME: &str = "events.jsonl";
/// The maximum size of the file: twice the memory for events. The file is rewritten instead of
/// growing beyond this.
const FILE_BYTES_MAX: usize = 8 * POOL_BYTES;

#[derive(Serialize, Deserialize)]
struct Line<'a> {
    event: Cow<'a, Event>,
    tenant: Cow<'a, str>,
    /// See [`Events::trimmed_ms`].
    trimmed_ms: i64,
}

/// Copies a history to its file. All methods block.
pub struct EventFile {
    events: Events,
    path: PathBuf,
    /// The sequence number of the last event in the file.
    written: u64,
    /// The file's size, or `None` if it may end in a torn line.
    bytes: Option<usize>,
}

impl EventFile {
    /// Adds the readable events in `directory` to the history. Writes nothing.
    pub fn load(events: Events, directory: &Path) -> EventFile {
        let path = directory.join(FILE_NAME);
        let mut text = Vec::new();
        // Opening anything but a regular file could block.
        if path.is_file()
            && let Err(error) = File::open(&path)
                .and_then(|file| file.take(FILE_BYTES_MAX as u64).read_to_end(&mut text))
        {
            tracing::warn!(%error, "cannot read the history of events");
        }
        for line in text.split(|byte| *byte == b'\n') {
            if let Ok(line) = serde_json::from_slice::<Line<'_>>(line) {
                let tenant = Tenant::named(&line.tenant);
                events.restore(&tenant, line.event.into_owned(), line.trimmed_ms);
            }
        }
        EventFile {
            events,
            path,
            written: 0,
            bytes: None,
        }
    }

    /// Returns whether [`EventFile::save`] has nothing to write. It does not touch the disk.
    pub fn is_current(&self) -> bool {
        self.bytes.is_some() && self.events.after(self.written).is_empty()
    }

    /// Writes the events that the file lacks, and returns the number of bytes written.
    ///
    /// # Errors
    /// The file cannot be written. The next call tries again.
    pub fn save(&mut self) -> io::Result<usize> {
        if let Some(bytes) = self.bytes.take() {
            let (text, last) = self.lines_after(self.written)?;
            if bytes + text.len() <= FILE_BYTES_MAX {
                if !text.is_empty() {
                    let mut file = File::options().append(true).open(&self.path)?;
                    file.write_all(&text)?;
                }
                self.written = last;
                self.bytes = Some(bytes + text.len());
                return Ok(text.len());
            }
        }
        let (text, last) = self.lines_after(0)?;
        let temporary = self.path.with_extension("jsonl.tmp");
        let replaced = File::create(&temporary).and_then(|mut file| {
            file.write_all(&text)?;
            file.sync_data()?;
            fs::rename(&temporary, &self.path)
        });
        replaced.inspect_err(|_| drop(fs::remove_file(&temporary)))?;
        self.written = last;
        self.bytes = Some(text.len());
        Ok(text.len())
    }

    /// Encodes the events above a sequence number, and returns the last number too.
    fn lines_after(&self, mut last: u64) -> io::Result<(Vec<u8>, u64)> {
        let mut text = Vec::new();
        let trimmed_ms = self.events.trimmed_ms();
        for (sequence, tenant, event) in self.events.after(last) {
            let line = Line {
                event: Cow::Borrowed(&event),
                tenant: tenant.as_str().into(),
                trimmed_ms,
            };
            serde_json::to_writer(&mut text, &line)?;
            text.push(b'\n');
            last = sequence;
        }
        Ok((text, last))
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::BrokerId;

    use super::*;
    use crate::{Kind, Severity};

    fn start(directory: &Path) -> (Events, EventFile) {
        let events = Events::new(BrokerId(1));
        (events.clone(), EventFile::load(events, directory))
    }

    fn event(message: &str) -> Event {
        Event::of_node(Kind::Node, Severity::Info, 1, message.to_owned())
    }

    #[test]
    fn the_history_survives_a_torn_line_and_a_failed_write() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE_NAME);
        let (events, mut file) = start(directory.path());
        for message in ["first", "second", "torn"] {
            events.record(event(message));
            file.save().unwrap();
        }
        let text = fs::read(&path).unwrap();
        fs::write(&path, [b"\xff\0\n{}\n", &text[..text.len() - 9]].concat()).unwrap();

        let (restarted, mut file) = start(directory.path());
        assert_eq!(restarted.all(), events.all()[..2]);
        file.save().unwrap();
        fs::remove_file(&path).unwrap();
        restarted.record(event("third"));
        assert!(file.save().is_err());
        file.save().unwrap();
        assert_eq!(start(directory.path()).0.all(), restarted.all());
    }

    #[test]
    fn the_file_is_bounded_and_remembers_that_it_was_trimmed() {
        let directory = tempfile::tempdir().unwrap();
        let (events, mut file) = start(directory.path());
        for _ in 0..40 {
            (0..20).for_each(|_| events.record(event(&"\x1b".repeat(2_000))));
            file.save().unwrap();
            assert!(fs::metadata(&file.path).unwrap().len() <= FILE_BYTES_MAX as u64);
        }
        let (restarted, _) = start(directory.path());
        assert_eq!(restarted.all(), events.all());
        assert_eq!(restarted.trimmed_ms(), events.trimmed_ms());
    }
}

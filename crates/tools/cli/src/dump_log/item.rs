//! The items that `dump-log` prints, in text and JSON form.

use std::io::{self, Write};

use serde::Serialize;

use crate::{
    items::or_dash,
    text::{counted, one_line},
    time::show_timestamp,
};

#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Item<'a> {
    File {
        path: &'a str,
    },
    Batch(Batch),
    Record(Record),
    OffsetEntry {
        offset: i64,
        position: u32,
    },
    TimeEntry {
        timestamp: i64,
        offset: i64,
    },
    AbortedTransaction {
        producer_id: i64,
        first_offset: i64,
        last_offset: i64,
        last_stable_offset: i64,
    },
    Producer(Producer),
    CleanerMarks {
        purged: i64,
        clean: i64,
        touched: i64,
        next_delete_horizon: Option<i64>,
    },
    Epoch {
        epoch: i32,
        start_offset: i64,
    },
    Topic {
        topic_id: String,
    },
    /// A corruption or inconsistency, and its position in the file.
    Problem {
        position: u64,
        message: String,
    },
    Summary {
        path: &'a str,
        #[serde(flatten)]
        contents: Contents,
        problems: u64,
    },
}

#[derive(Debug, Serialize)]
pub(super) struct Batch {
    pub(super) position: u64,
    pub(super) base_offset: i64,
    pub(super) last_offset: i64,
    pub(super) records: i32,
    pub(super) size_bytes: usize,
    pub(super) leader_epoch: i32,
    pub(super) max_timestamp: i64,
    pub(super) timestamp_type: &'static str,
    pub(super) codec: String,
    pub(super) producer_id: Option<i64>,
    pub(super) producer_epoch: Option<i16>,
    pub(super) base_sequence: Option<i32>,
    pub(super) transactional: bool,
    pub(super) control: bool,
    /// Time after which compaction may remove the batch's tombstones, in epoch milliseconds
    /// (KIP-534).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) delete_horizon: Option<i64>,
    pub(super) crc: u32,
    pub(super) crc_ok: bool,
}

#[derive(Debug, Serialize)]
pub(super) struct Record {
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    pub(super) key: Option<String>,
    pub(super) value: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) headers: Vec<(String, Option<String>)>,
    /// Type of the control record, such as `commit` or `abort`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) control: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Producer {
    pub(super) producer_id: i64,
    pub(super) producer_epoch: i16,
    pub(super) last_sequence: i32,
    pub(super) last_offset: i64,
    pub(super) offset_delta: i32,
    pub(super) last_timestamp: i64,
    pub(super) coordinator_epoch: i32,
    pub(super) transaction_start_offset: Option<i64>,
}

/// Totals for one dumped file.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Contents {
    /// Number of batches, index entries, producers or leader epochs in the file.
    pub(super) items: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) records: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) first_offset: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last_offset: Option<i64>,
    /// Preallocated bytes at the end of the file that are still unused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) unused_bytes: Option<u64>,
}

impl Item<'_> {
    pub(super) fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        match self {
            Item::File { path } => writeln!(out, "{path}"),
            Item::Batch(batch) => batch.text(out),
            Item::Record(record) => record.text(out),
            Item::OffsetEntry { offset, position } => {
                writeln!(out, "  offset {offset} at {position}")
            }
            Item::TimeEntry { timestamp, offset } => {
                writeln!(
                    out,
                    "  {} up to offset {offset}",
                    show_timestamp(*timestamp)
                )
            }
            Item::AbortedTransaction {
                producer_id,
                first_offset,
                last_offset,
                last_stable_offset,
            } => writeln!(
                out,
                "  producer {producer_id} aborted {first_offset}..{last_offset}, last stable \
                 offset {last_stable_offset}"
            ),
            Item::Producer(producer) => producer.text(out),
            Item::CleanerMarks {
                purged,
                clean,
                touched,
                next_delete_horizon,
            } => writeln!(
                out,
                "  purged {purged}, clean {clean}, touched {touched}, next delete horizon {}",
                or_dash(next_delete_horizon.map(show_timestamp))
            ),
            Item::Epoch {
                epoch,
                start_offset,
            } => writeln!(out, "  epoch {epoch} from offset {start_offset}"),
            Item::Topic { topic_id } => writeln!(out, "  topic id {topic_id}"),
            Item::Problem { position, message } => {
                writeln!(out, "  DAMAGED at {position}: {}", one_line(message))
            }
            Item::Summary {
                contents, problems, ..
            } => {
                write!(out, "  {}", counted(contents.items, "item"))?;
                if let Some(records) = contents.records {
                    write!(out, ", {}", counted(records, "record"))?;
                }
                if let Some((first, last)) = contents.first_offset.zip(contents.last_offset) {
                    write!(out, ", offsets {first} to {last}")?;
                }
                if let Some(unused) = contents.unused_bytes {
                    write!(out, ", {unused} bytes not used yet")?;
                }
                match problems {
                    0 => writeln!(out, ", valid"),
                    _ => writeln!(out, ", {problems} PROBLEMS"),
                }
            }
        }
    }
}

impl Batch {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        write!(
            out,
            "  batch at {}: offsets {} to {}, {}, {} bytes, epoch {}, {} {}, {}",
            self.position,
            self.base_offset,
            self.last_offset,
            counted(self.records, "record"),
            self.size_bytes,
            self.leader_epoch,
            self.timestamp_type,
            show_timestamp(self.max_timestamp),
            self.codec,
        )?;
        if let Some(producer_id) = self.producer_id {
            write!(
                out,
                ", producer {producer_id} epoch {} sequence {}",
                or_dash(self.producer_epoch),
                or_dash(self.base_sequence)
            )?;
        }
        if self.transactional {
            write!(out, ", transactional")?;
        }
        if self.control {
            write!(out, ", control")?;
        }
        if let Some(horizon) = self.delete_horizon {
            write!(out, ", delete horizon {horizon}")?;
        }
        writeln!(out, ", crc {}", if self.crc_ok { "ok" } else { "WRONG" })
    }
}

impl Record {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let shown = |field: &Option<String>| match field {
            None => "null".to_owned(),
            Some(text) => format!("{:?}", one_line(text)),
        };
        write!(
            out,
            "    {} {} key {} value {}",
            self.offset,
            show_timestamp(self.timestamp),
            shown(&self.key),
            shown(&self.value)
        )?;
        for (key, value) in &self.headers {
            write!(out, " header {} {}", one_line(key), shown(value))?;
        }
        if let Some(control) = &self.control {
            write!(out, " {control}")?;
        }
        writeln!(out)
    }
}

impl Producer {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "  producer {} epoch {}: sequence {} at offset {} (the last of {}), {}, coordinator \
             epoch {}, transaction from {}",
            self.producer_id,
            self.producer_epoch,
            self.last_sequence,
            self.last_offset,
            i64::from(self.offset_delta) + 1,
            show_timestamp(self.last_timestamp),
            self.coordinator_epoch,
            or_dash(self.transaction_start_offset)
        )
    }
}

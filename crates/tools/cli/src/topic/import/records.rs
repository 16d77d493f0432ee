//! Reads the selected records of an exported topic.

use std::sync::Arc;

use ottla_client::{ProducerRecord, TopicPartition};
use ottla_record_text::{Field, InputRecord, TextError, Timestamp};
use ottla_records::{Header, Record};

use super::schemas::{ParsedSchemas, Renumbering, renumber};
use crate::{
    decode::Schemas,
    failure::Outcome,
    filter::Selector,
    topic::{
        archive::{Archive, Lines},
        transfer::Selection,
    },
};

/// One pass over the records of a file.
pub(super) struct Records<'a> {
    archive: &'a Archive,
    selection: &'a Selection,
    lines: Lines<'a>,
    selector: Selector,
    /// The topic's name in the file, for messages.
    source: Arc<str>,
    target: Arc<str>,
    /// The number of the file's records that have been read, selected or not.
    pub(super) read: u64,
}

impl<'a> Records<'a> {
    /// Starts after the first `done` records.
    pub(super) fn open(
        archive: &'a Archive,
        schemas: &ParsedSchemas,
        selection: &'a Selection,
        target: &str,
        done: u64,
    ) -> Outcome<Records<'a>> {
        let mut lines = archive.lines()?;
        for _ in 0..done {
            lines.next()?;
        }
        Ok(Records {
            archive,
            selection,
            lines,
            selector: selection.selector(Schemas::File(schemas.clone()))?,
            source: archive.header.topic.as_str().into(),
            target: target.into(),
            read: done,
        })
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.read >= self.archive.records
    }

    pub(super) fn bytes_read(&self) -> u64 {
        self.lines.bytes_read
    }

    pub(super) fn report_unjudged(&self) -> u64 {
        self.selector.report_unjudged()
    }

    /// Reads one record, and returns it if it is selected. Call this only before the end.
    pub(super) async fn next(
        &mut self,
        ids: Option<&Renumbering>,
    ) -> Outcome<Option<ProducerRecord>> {
        self.read += 1;
        let parsed = parse(self.lines.next()?, &self.target);
        let (offset, mut record) = parsed.map_err(|error| self.lines.failure(error))?;
        let partitions = 0..self.archive.header.partitions;
        let partition = record
            .partition
            .filter(|number| partitions.contains(number));
        let (Some(partition), Some(timestamp)) = (partition, record.timestamp) else {
            return Err(self
                .lines
                .failure("the record lacks a valid partition or timestamp"));
        };
        let chosen = &self.selection.partition;
        if !chosen.is_empty() && !chosen.contains(&partition) {
            return Ok(None);
        }
        let headers = record.headers.iter().map(|(key, value)| Header {
            key: key.as_bytes(),
            value: value.as_deref(),
        });
        let stored = Record {
            offset,
            timestamp,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: headers.collect(),
        };
        let source = TopicPartition::new(Arc::clone(&self.source), partition);
        if self.selector.select(&source, &stored).await?.is_none() {
            return Ok(None);
        }
        if let Some(changes) = ids.map(|ids| ids.changes(&stored)) {
            renumber(&mut record, changes);
        }
        Ok(Some(record))
    }
}

/// Returns a record for `topic`, and the offset that it had.
fn parse(line: &[u8], topic: &Arc<str>) -> Result<(i64, ProducerRecord), TextError> {
    let input = InputRecord::parse(line)?;
    let record = ProducerRecord {
        topic: Arc::clone(topic),
        partition: input.partition,
        timestamp: match input.timestamp {
            Some(Timestamp::Stored(millis)) => Some(millis),
            Some(Timestamp::Typed(_)) | None => None,
        },
        key: input.key.map_or(Ok(None), Field::into_bytes)?,
        value: input.value.into_bytes()?,
        headers: input.headers,
    };
    Ok((input.offset.unwrap_or_default(), record))
}

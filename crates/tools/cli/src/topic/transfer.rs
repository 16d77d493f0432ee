//! What `topic export`, `topic import` and `topic replay` share: the options that select records,
//! the offsets to read, the writer, and the summary.

use std::{collections::BTreeMap, sync::Arc};

use clap::Args;
use ottla_client::{ConsumerConfig, IsolationLevel, OffsetSpec, ProducerConfig, TopicPartition};
use ottla_replay::{Offsets, Place, WriteError, Writer};
use serde::Serialize;

use super::{offsets, select::partitions_of};
use crate::{
    arguments::Connection,
    batching::Compression,
    decode::Schemas,
    failure::{Exit, Failure, Outcome},
    filter::{FilterArguments, Moment, Selector, Unjudged},
    items::{TopicSlice, parse_partition},
    output::Columns,
    reader::{Reader, scan::Ranges},
    session::{Session, client_config},
};

const POLL_RECORDS_MAX: usize = 5000;

/// The options that select records.
#[derive(Debug, Args)]
pub(super) struct Selection {
    /// Only these partitions
    #[arg(long, short = 'p', value_name = "N", value_delimiter = ',', value_parser = parse_partition, help_heading = "Filters")]
    pub(super) partition: Vec<i32>,
    /// Only records from this time on, given as a timestamp or as an age such as `2h`
    #[arg(long, value_name = "TIME", help_heading = "Filters")]
    pub(super) since: Option<Moment>,
    #[command(flatten)]
    pub(super) filters: FilterArguments,
    /// Leave out and count records that a filter cannot decode, or that a replay cannot send,
    /// instead of stopping at the first
    #[arg(long, help_heading = "Filters")]
    pub(super) skip_invalid: bool,
}

/// The committed offsets of a topic at one moment.
pub(super) struct Extent {
    /// The offsets from the log's start, or from the first record of `--since`.
    pub(super) ranges: Ranges,
    pub(super) log_starts: BTreeMap<TopicPartition, i64>,
    /// The offsets after them, which open transactions hide.
    pub(super) unstable: Ranges,
}

impl Selection {
    pub(super) fn selector(&self, schemas: Schemas) -> Outcome<Selector> {
        let policy = if self.skip_invalid {
            Unjudged::Skip
        } else {
            Unjudged::Stop
        };
        let filter = self.filters.filter(self.since)?;
        Ok(Selector::new(filter, schemas, &[], policy))
    }

    /// Returns the selected partitions of `topic`. Fails if one does not exist.
    pub(super) async fn partitions(
        &self,
        session: &Session,
        topic: &str,
    ) -> Outcome<Vec<TopicPartition>> {
        let slice = TopicSlice {
            topic: topic.to_owned(),
            partitions: Some(self.partition.clone()).filter(|chosen| !chosen.is_empty()),
        };
        partitions_of(session, &[slice]).await
    }
}

impl Extent {
    pub(super) async fn of(
        session: &Session,
        partitions: &[TopicPartition],
        since: Option<Moment>,
    ) -> Outcome<Extent> {
        let isolation = IsolationLevel::ReadCommitted;
        let log_starts =
            query_offsets(session, partitions, OffsetSpec::Earliest, isolation).await?;
        let (ends, unstable) = ends_of(session, partitions, isolation).await?;
        let starts = match since.map(|since| OffsetSpec::Timestamp(since.millis)) {
            Some(spec) => query_offsets(session, partitions, spec, isolation).await?,
            None => log_starts.clone(),
        };
        let ranges = ends.into_iter().map(|(partition, end)| {
            // A look-up by time finds no offset if all records are older.
            let start = starts.get(&partition).map_or(end, |start| end.min(*start));
            (partition, start..end)
        });
        Ok(Extent {
            ranges: ranges.collect(),
            log_starts,
            unstable,
        })
    }
}

/// Returns the end offsets that a consumer sees, and the offsets that open transactions hide.
pub(crate) async fn ends_of(
    session: &Session,
    partitions: &[TopicPartition],
    isolation: IsolationLevel,
) -> Outcome<(BTreeMap<TopicPartition, i64>, Ranges)> {
    // The high watermarks come first. Otherwise records that arrive in between would count as hidden.
    let latest = OffsetSpec::Latest;
    let all = query_offsets(session, partitions, latest, IsolationLevel::ReadUncommitted).await?;
    if isolation == IsolationLevel::ReadUncommitted {
        return Ok((all, Ranges::new()));
    }
    let stable = query_offsets(session, partitions, latest, isolation).await?;
    let unstable = all.into_iter().filter_map(|(partition, end)| {
        let start = *stable.get(&partition)?;
        (start < end).then_some((partition, start..end))
    });
    let unstable = unstable.collect();
    Ok((stable, unstable))
}

/// Returns the offset of each partition that has one for `spec`.
pub(crate) async fn query_offsets(
    session: &Session,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
    isolation: IsolationLevel,
) -> Outcome<BTreeMap<TopicPartition, i64>> {
    let found = offsets::list(session, partitions, spec, isolation).await?;
    let known = found.into_iter();
    Ok(known
        .filter_map(|(partition, found)| Some((partition, found.offset?)))
        .collect())
}

/// Returns a reader of committed records that has no group.
pub(super) fn reader(connection: &Connection) -> Outcome<Reader> {
    let mut config = ConsumerConfig::new(client_config(connection)?);
    config.isolation = IsolationLevel::ReadCommitted;
    config.poll_records_max = POLL_RECORDS_MAX;
    Reader::reporting_gaps(config, false, OffsetSpec::Earliest)
}

/// Stops any other run of the job at `place`, and returns how far the job has got.
pub(super) async fn writer(
    session: &Session,
    connection: &Connection,
    place: &Place,
    compression: Compression,
) -> Outcome<(Writer, Offsets)> {
    let mut config = ProducerConfig::new(client_config(connection)?);
    config.compression = compression.codec();
    config.block_max = connection.timeout;
    config.delivery_timeout = connection.timeout;
    let opened = Writer::open(config, &session.admin, place).await;
    opened.map_err(|error| {
        Failure::from(error).context(format!("group and transactional id {place}"))
    })
}

impl From<WriteError> for Failure {
    fn from(error: WriteError) -> Failure {
        match error {
            WriteError::Place(error) => error.into(),
            WriteError::Transaction(error) => error.into(),
        }
    }
}

/// Adds to the failure of a job that it can be resumed.
pub(super) fn resumable(failure: Failure) -> Failure {
    let again = "the same command goes on where this run stopped, and repeats no committed record";
    match failure.hint.clone() {
        Some(hint) => failure.hint(format!("{hint}\n  {again}")),
        None => failure.hint(again),
    }
}

pub(super) fn interrupted() -> Failure {
    Failure::new(Exit::Interrupted, "interrupted")
}

/// The number of records of each partition. A partition of `None` is chosen by the key.
#[derive(Clone, Debug, Default)]
pub(super) struct Counts(BTreeMap<(Arc<str>, Option<i32>), u64>);

#[derive(Serialize)]
pub(super) struct Count<'a> {
    topic: &'a str,
    partition: Option<i32>,
    records: u64,
}

impl Counts {
    pub(super) fn add(&mut self, topic: &Arc<str>, partition: Option<i32>, records: u64) {
        *self.0.entry((Arc::clone(topic), partition)).or_default() += records;
    }

    pub(super) fn merge(&mut self, other: Counts) {
        for ((topic, partition), records) in other.0 {
            self.add(&topic, partition, records);
        }
    }

    pub(super) fn total(&self) -> u64 {
        self.0.values().sum()
    }

    pub(super) fn rows(&self) -> Vec<Count<'_>> {
        let rows = self.0.iter().map(|((topic, partition), records)| Count {
            topic,
            partition: *partition,
            records: *records,
        });
        rows.collect()
    }

    /// Prints a table, unless it would be empty.
    pub(super) fn print(&self) -> Outcome {
        if self.0.is_empty() {
            return Ok(());
        }
        let mut table = Columns::new(&["TOPIC", "PARTITION", "RECORDS"]);
        for row in self.rows() {
            let partition = row.partition.map_or("any".to_owned(), |n| n.to_string());
            table.row([row.topic.to_owned(), partition, row.records.to_string()]);
        }
        table.print()
    }
}

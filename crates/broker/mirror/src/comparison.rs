//! Compares the committed content of compacted partitions with the source's, before a planned promotion.
//!
//! A copy that was behind can have missed a tombstone or marker that the source has removed since.
//! Nothing in the fetched batches shows that, so both logs are read whole.

use std::{collections::BTreeMap, hash::RandomState};

use bytes::Bytes;
use tokio::time::Instant;

use ottla_client::TopicPartition;
use ottla_metadata::{Bounds, Image};
use ottla_records::batches;
use ottla_types::{Offset, PartitionId};

use crate::{
    context::{Context, MirrorError},
    member,
    protocol::Progress,
    source::{Partitions, Source, is_data},
    table::{KeyRange, Table, TableError},
    topics::COPY_AGAIN,
};

/// About 100 MiB for each of the two tables. A partition with more keys is read several times.
const ENTRIES_MAX: usize = 2 << 20;
const FETCH_BYTES: i32 = 1 << 20;

/// The comparisons of one promotion.
#[derive(Default)]
pub(crate) struct Comparisons {
    results: BTreeMap<PartitionId, Compared>,
    /// When the last one ended. The source may have changed while it ran.
    pub(crate) ended_at: Option<Instant>,
}

struct Compared {
    end: Offset,
    /// The offset of a record that counts on only one side.
    difference: Option<i64>,
}

/// One partition, up to the last cut.
pub(crate) struct Subject<'a> {
    id: PartitionId,
    pub(crate) partition: &'a TopicPartition,
    bounds: Bounds,
}

#[derive(Clone, Copy)]
enum Side {
    Copy,
    Source,
}

impl Comparisons {
    /// Returns the partitions that are still to be compared. Fails if one is known to differ.
    pub(crate) fn due<'a>(
        &self,
        image: &Image,
        all: &'a Partitions,
        progress: &BTreeMap<PartitionId, Progress>,
    ) -> Result<Vec<Subject<'a>>, MirrorError> {
        let mut due = Vec::new();
        for (&id, partition) in all
            .iter()
            .filter(|(_, partition)| is_data(&partition.topic))
        {
            let Some((bounds, own)) = image.mirror_bounds(id).zip(progress.get(&id)) else {
                return Err(MirrorError::Interrupted(format!(
                    "{partition} has no leader"
                )));
            };
            let uploaded = image.remote_log(id).unwrap_or_default();
            match self
                .results
                .get(&id)
                .filter(|compared| compared.end == bounds.end)
            {
                Some(Compared {
                    difference: Some(offset),
                    ..
                }) => {
                    return Err(MirrorError::Refused(format!(
                        "{partition} has missed a deletion or the end of a transaction, which shows at offset {offset}: {COPY_AGAIN}"
                    )));
                }
                None if own.touched.max(uploaded.touched) > bounds.start => due.push(Subject {
                    id,
                    partition,
                    bounds,
                }),
                Some(_) | None => {}
            }
        }
        Ok(due)
    }

    pub(crate) async fn compare(
        &mut self,
        cx: &Context,
        source: &Source,
        subject: &Subject<'_>,
    ) -> Result<(), MirrorError> {
        let mut difference = subject.difference(cx, source).await?;
        if difference.is_some() {
            // A tombstone can also expire between the reads of its value and of itself.
            difference = subject.difference(cx, source).await?;
        }
        self.results.insert(
            subject.id,
            Compared {
                end: subject.bounds.end,
                difference,
            },
        );
        self.ended_at = Some(cx.now());
        Ok(())
    }
}

impl Subject<'_> {
    async fn difference(&self, cx: &Context, source: &Source) -> Result<Option<i64>, MirrorError> {
        let (hasher, mut passes) = (RandomState::new(), vec![KeyRange::ALL]);
        while let Some(keys) = passes.pop() {
            let load = |side| {
                self.load(
                    cx,
                    source,
                    side,
                    Table::new(
                        &hasher,
                        keys,
                        self.bounds.start..self.bounds.end,
                        ENTRIES_MAX,
                    ),
                )
            };
            match futures::try_join!(load(Side::Copy), load(Side::Source))? {
                (Some(own), Some(theirs)) => {
                    if let Some(offset) = own.difference(&theirs) {
                        return Ok(Some(offset));
                    }
                }
                _ => passes.extend(keys.halves()),
            }
        }
        Ok(None)
    }

    /// Returns `None` if the keys do not fit.
    async fn load<'a>(
        &self,
        cx: &Context,
        source: &Source,
        side: Side,
        mut table: Table<'a, RandomState>,
    ) -> Result<Option<Table<'a, RandomState>>, MirrorError> {
        let (partition, mut next) = (self.partition, self.bounds.start);
        while next < self.bounds.end {
            let (bytes, before) = (self.read(cx, source, side, next).await?, next);
            for (header, batch) in batches(&bytes).map_while(Result::ok) {
                match table.apply(&header, batch) {
                    Ok(()) => next = header.next_offset(),
                    Err(TableError::Full) => return Ok(None),
                    Err(TableError::Batch(error)) => {
                        return Err(MirrorError::Refused(format!(
                            "cannot compare offset {next} of {partition}: {error}"
                        )));
                    }
                }
                // Decompression can take long, and the uploads share these threads.
                tokio::task::yield_now().await;
            }
            if next <= before {
                return Err(MirrorError::Interrupted(format!(
                    "cannot read offset {next} of {partition}"
                )));
            }
        }
        Ok(Some(table))
    }

    async fn read(
        &self,
        cx: &Context,
        source: &Source,
        side: Side,
        offset: Offset,
    ) -> Result<Bytes, MirrorError> {
        match side {
            Side::Copy => member::read_copy(cx, self.id, offset..self.bounds.end).await,
            Side::Source => {
                let topic = source.topic(&self.partition.topic).await?;
                Ok(source
                    .read(&topic, self.partition, offset, FETCH_BYTES)
                    .await?
                    .batches)
            }
        }
    }
}

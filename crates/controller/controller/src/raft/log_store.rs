//! openraft's log storage over the store's thread.

use std::{fmt::Debug, io, ops::Bound, ops::RangeBounds};

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogIdOptionExt, LogState, OptionalSend, RaftLogReader};

use ottla_types::Level;

use super::disk::Disk;
use super::layout;
use super::types::{Entry, LogId, TypeConfig, Vote};

/// The maximum size of the entries in one AppendEntries call, so that it meets its deadline on a
/// slow network.
const APPEND_BYTES_MAX: usize = 1 << 20;

#[derive(Clone)]
pub(crate) struct LogStore {
    disk: Disk,
}

impl LogStore {
    pub(crate) fn new(disk: Disk) -> LogStore {
        LogStore { disk }
    }

    async fn read(&self, range: impl RangeBounds<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        if start >= end {
            return Ok(Vec::new());
        }
        let job = move |store: &mut super::store::Store| store.entries(start, end, bytes_max);
        let values = self.disk.run(job).await?;
        let decoded = values.iter().map(|value| layout::decode_entry(value));
        decoded.collect::<Result<_, _>>().map_err(io::Error::other)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        self.read(range, usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.disk.run(|store| store.vote()).await?)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start..end, APPEND_BYTES_MAX).await
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let bounds = self.disk.run(|store| store.bounds()).await?;
        Ok(LogState {
            last_purged_log_id: bounds.purged,
            last_log_id: bounds.last,
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        Ok(self
            .disk
            .run_synced(move |store| store.save_vote(&vote))
            .await?)
    }

    async fn save_committed(&mut self, id: Option<LogId>) -> io::Result<()> {
        Ok(self
            .disk
            .run_synced(move |store| store.save_committed(id))
            .await?)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.disk.run(|store| store.committed()).await?)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut level = Level::V1;
        let encode = |entry: Entry| {
            if let EntryPayload::Normal(proposal) = &entry.payload {
                level = level.max(proposal.since());
            }
            (entry.log_id.index, layout::encode(&entry))
        };
        let entries: Vec<(u64, Vec<u8>)> = entries.into_iter().map(encode).collect();
        // A follower may store entries of a level before it has applied the finalization.
        let append = move |store: &mut super::store::Store| {
            store.raise_level(level)?;
            store.append(&entries)
        };
        let synced = self.disk.run_synced(append).await;
        callback.io_completed(synced.clone().map_err(io::Error::from));
        Ok(synced?)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let since = last.next_index();
        Ok(self.disk.run(move |store| store.truncate(since)).await?)
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        Ok(self.disk.run(move |store| store.purge(log_id)).await?)
    }
}

//! How one connection reads one partition.

use ottla_types::{MonotonicMs, Offset, PartitionId};

/// One partition of a fetch, with its result.
#[derive(Clone, Copy, Debug)]
pub struct Fetched {
    pub id: PartitionId,
    /// The fetch offset, or the first offset that a share consumer has acquired. `None` if it has
    /// acquired nothing.
    pub offset: Option<Offset>,
    pub has_records: bool,
    /// Whether the offset is the end of what the consumer may read.
    pub is_at_end: bool,
    pub is_out_of_range: bool,
    pub is_read_committed: bool,
    /// Whether some of the records belong to an aborted transaction.
    pub has_aborted: bool,
}

impl Fetched {
    /// A fetch that has no offset and no result.
    #[inline]
    pub fn without_offset(id: PartitionId) -> Fetched {
        Fetched {
            id,
            offset: None,
            has_records: false,
            is_at_end: false,
            is_out_of_range: false,
            is_read_committed: false,
            has_aborted: false,
        }
    }
}

/// A summary of one connection's fetches of one partition.
///
/// A fetch session leaves out a partition while its consumer is at the end. So an old `fetched_at`
/// means that the consumer has stopped only if the partition has long had records beyond `offset`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reading {
    /// The offset of the first fetch.
    pub(crate) first_offset: Offset,
    /// The time of the first fetch, if its offset was the end of the partition.
    pub(crate) began_at_end: Option<MonotonicMs>,
    /// When the connection was first sent records.
    pub(crate) served_at: Option<MonotonicMs>,
    /// The offset at which the connection began, or to which it last went back.
    pub(crate) restart_offset: Offset,
    /// How often it was sent the records at `restart_offset`.
    pub(crate) deliveries: u32,
    /// The offset and the time of the last fetch.
    pub(crate) offset: Offset,
    pub(crate) fetched_at: MonotonicMs,
    /// Whether the last fetch got records.
    pub(crate) has_records: bool,
    pub(crate) is_read_committed: bool,
    /// Whether the last records included aborted ones, which a consumer need not commit.
    pub(crate) has_aborted: bool,
    /// The last offset that was outside the log, and the time of that fetch.
    pub(crate) out_of_range: Option<(Offset, MonotonicMs)>,
}

impl Reading {
    pub(super) fn new(now: MonotonicMs, fetched: &Fetched) -> Reading {
        let offset = fetched.offset.unwrap_or_default();
        let mut reading = Reading {
            first_offset: offset,
            began_at_end: fetched.is_at_end.then_some(now),
            restart_offset: offset,
            is_read_committed: fetched.is_read_committed,
            offset,
            ..Reading::default()
        };
        reading.update(now, fetched);
        reading
    }

    #[inline]
    pub(super) fn update(&mut self, now: MonotonicMs, fetched: &Fetched) {
        self.fetched_at = now;
        // Most partitions of a wide fetch are as they were.
        let is_idle = !(self.has_records || fetched.has_records || fetched.is_out_of_range);
        match fetched.offset {
            Some(offset) if !(is_idle && offset == self.offset) => self.advance(offset, fetched),
            Some(_) | None => {}
        }
    }

    #[inline]
    fn advance(&mut self, offset: Offset, fetched: &Fetched) {
        let now = self.fetched_at;
        let goes_back = offset < self.offset || (offset == self.offset && self.has_records);
        if goes_back && offset != self.restart_offset {
            self.restart_offset = offset;
            self.deliveries = 0;
        }
        self.offset = offset;
        self.has_records = fetched.has_records;
        if fetched.has_records {
            self.served_at.get_or_insert(now);
            self.has_aborted = fetched.has_aborted;
            let is_restart = offset == self.restart_offset;
            self.deliveries = self.deliveries.saturating_add(is_restart.into());
        } else if fetched.is_out_of_range {
            self.out_of_range = Some((offset, now));
        }
    }

    /// Returns whether the last fetch asked for an offset outside the log.
    pub(crate) fn is_out_of_range(&self) -> bool {
        self.out_of_range == Some((self.offset, self.fetched_at))
    }
}

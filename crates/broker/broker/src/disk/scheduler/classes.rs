//! The table of everything that a disk does, apart from appends and the journal's writer.

use ottla_config::ThreadConfig;

/// A kind of blocking work on one disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// A sync of one log that a request waits for, the closing of a log, or a step of a move.
    Flush,
    /// A flush that is large enough to delay the other syncs.
    LargeFlush,
    /// A flush that no acknowledgement waits for, as after a segment roll.
    DeferredFlush,
    /// The journal's maintenance, the writeback of its segments, and saving the recent high watermarks.
    Journal,
    /// The creation, restoration or removal of logs.
    Directory,
    /// A further step of that, for a topic with many partitions.
    BulkDirectory,
    /// A read for a consumer or a follower that missed the page cache.
    Read,
    /// Checkpoints, strays, checks of the free space, and purges of deleted logs.
    Housekeeping,
    /// The removal of deleted segments.
    Deletion,
    /// A test write that measures the disk.
    Probe,
}

/// The threads that a class runs on. A backlog on one group of threads delays no other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Threads {
    Flush,
    Deferred,
    Journal,
    Directory,
    Read,
    Housekeeping,
    Probe,
}

/// What a job waits for before it queues for its threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    None,
    /// Its bytes must fit into the disk's congestion window, so that a small sync finds only a short
    /// queue at the device (docs/internals/storage.md#slow-work).
    Window,
    /// While acknowledgements wait for the disk, all such jobs together get a quarter of its time
    /// (docs/internals/storage.md#disk-scheduler).
    TimeShare,
}

/// One row of the table.
pub(super) struct Rule {
    pub(super) threads: Threads,
    pub(super) limit: Limit,
}

impl Class {
    pub(super) const ALL: [Class; 10] = [
        Class::Flush,
        Class::LargeFlush,
        Class::DeferredFlush,
        Class::Journal,
        Class::Directory,
        Class::BulkDirectory,
        Class::Read,
        Class::Housekeeping,
        Class::Deletion,
        Class::Probe,
    ];

    pub(super) const fn rule(self) -> Rule {
        let (threads, limit) = match self {
            Class::Flush => (Threads::Flush, Limit::None),
            Class::LargeFlush => (Threads::Flush, Limit::Window),
            Class::DeferredFlush => (Threads::Deferred, Limit::TimeShare),
            Class::Journal => (Threads::Journal, Limit::None),
            Class::Directory => (Threads::Directory, Limit::None),
            Class::BulkDirectory => (Threads::Directory, Limit::TimeShare),
            Class::Read => (Threads::Read, Limit::None),
            Class::Housekeeping => (Threads::Housekeeping, Limit::None),
            Class::Deletion => (Threads::Housekeeping, Limit::TimeShare),
            Class::Probe => (Threads::Probe, Limit::None),
        };
        Rule { threads, limit }
    }
}

impl Threads {
    pub(super) const ALL: [Threads; 7] = [
        Threads::Flush,
        Threads::Deferred,
        Threads::Journal,
        Threads::Directory,
        Threads::Read,
        Threads::Housekeeping,
        Threads::Probe,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Threads::Flush => "flush",
            Threads::Deferred => "deferred",
            Threads::Journal => "journal",
            Threads::Directory => "directory",
            Threads::Read => "read",
            Threads::Housekeeping => "io",
            Threads::Probe => "probe",
        }
    }

    pub(super) fn count(self, config: &ThreadConfig) -> usize {
        match self {
            Threads::Flush => config.flush_threads,
            Threads::Deferred | Threads::Probe => 1,
            // One each for the journal's maintenance, the writeback and the high watermarks.
            Threads::Journal => 3,
            Threads::Directory => config.flush_threads.div_ceil(2),
            Threads::Read => config.io_threads + 1,
            Threads::Housekeeping => config.io_threads,
        }
    }

    /// Returns how many of the threads one tenant may occupy. A tenant with slow reads leaves one.
    pub(super) fn per_tenant(self, config: &ThreadConfig) -> usize {
        self.count(config) - usize::from(self == Threads::Read)
    }

    /// Returns whether the jobs mostly wait for syncs.
    pub(super) fn syncs(self) -> bool {
        !matches!(self, Threads::Read | Threads::Housekeeping)
    }
}

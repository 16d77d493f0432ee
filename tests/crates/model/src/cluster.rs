//! The brokers of the modelled cluster, how they can crash, and what they then find.

use ottla_types::BrokerId;

/// Brokers in the order of the partition's assignment.
pub(crate) const BROKERS: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];

/// The data that a broker loses in a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Loss {
    /// The process is killed and loses no data.
    Nothing,
    /// Power fails, and only `kept` of the unflushed records survive.
    Unflushed { kept: usize },
    /// The disk is replaced with an empty one.
    Disk,
}

/// What a starting broker finds of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Found {
    Opened,
    /// There is no directory, and the disk shows that the log never had a record.
    Unwritten,
    /// The log cannot be opened until later.
    Unopened,
}

//! The durability that a replica must reach before it acknowledges records.

use serde::{Deserialize, Serialize};

/// The point at which a replica acknowledges records. `flush.messages=1` selects `Fsync`, any
/// larger value `PageCache`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FlushMode {
    /// Acknowledge after fsync (group commit). Survives a simultaneous power loss on all machines
    /// (guarantee `acked-records-survive`).
    #[default]
    #[serde(rename = "Ack")]
    Fsync,
    /// Acknowledge from the page cache and flush in the background, as Apache Kafka does by
    /// default.
    #[serde(rename = "Page")]
    PageCache,
}

impl FlushMode {
    /// Returns the mode that a value of `flush.messages` selects.
    pub fn of_flush_messages(count: u64) -> FlushMode {
        match count {
            0 | 1 => FlushMode::Fsync,
            _ => FlushMode::PageCache,
        }
    }
}

//! The queries and reports that brokers exchange.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use ottla_stats::{GroupLag, Lag, Rates, TopicStats};
use ottla_types::{Offset, PartitionId};

/// An offset in a partition.
pub(crate) type Position = (PartitionId, Offset);

/// A request for one broker's share of the statistics.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Query {
    /// The backlog behind each position.
    Backlogs(Vec<Position>),
    /// The throughput samples after this time in Unix milliseconds.
    Throughput(i64),
    /// The named topics, or all.
    Topics(Option<Vec<String>>),
    /// The last sample of every group, without partitions.
    Groups,
    /// A new measurement of these groups, with their history.
    GroupDetails(Vec<String>),
    /// The watermarks, and the last sample of every group with partitions.
    Offsets,
}

/// The response to a [`Query`]. Only the requested field is filled.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// One entry per position; `None` if the broker does not lead it or could not read it in time.
    pub(crate) backlogs: Vec<Option<Backlog>>,
    pub(crate) throughput: Vec<(i64, Rates)>,
    pub(crate) topics: BTreeMap<String, TopicStats>,
    pub(crate) groups: Vec<GroupRow>,
    pub(crate) offsets: Offsets,
}

/// A group's id and its [`GroupLag`] without partitions and history. A tuple is encoded without
/// field names, which would be most of a long list.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct GroupRow(
    String,
    String,
    String,
    usize,
    Vec<Arc<str>>,
    u64,
    f64,
    usize,
);

impl GroupRow {
    pub(crate) fn new(id: &str, group: &GroupLag) -> GroupRow {
        GroupRow(
            id.to_owned(),
            group.kind.clone(),
            group.state.clone(),
            group.members,
            group.topics.clone(),
            group.lag.records,
            group.lag.seconds,
            group.unknown_partitions,
        )
    }

    pub(crate) fn into_group(self) -> (String, GroupLag) {
        let GroupRow(id, kind, state, members, topics, records, seconds, unknown_partitions) = self;
        let group = GroupLag {
            kind,
            state,
            members,
            topics,
            lag: Lag { records, seconds },
            unknown_partitions,
            ..GroupLag::default()
        };
        (id, group)
    }
}

/// The records from a position to the end of its partition.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Backlog {
    pub(crate) high_watermark: Offset,
    /// The timestamp of the first batch with records, or `None` if there is none.
    pub(crate) timestamp: Option<i64>,
}

/// The offsets of partitions and groups, of one broker or of all.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Offsets {
    /// The log start offset and the high watermark on each partition's leader.
    pub watermarks: BTreeMap<PartitionId, (Offset, Offset)>,
    pub groups: BTreeMap<String, GroupLag>,
}

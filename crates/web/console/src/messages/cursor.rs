//! Offset ranges by partition, in the form `0:100-250,2:0-17`. Ends are exclusive.

use std::{collections::BTreeMap, fmt, ops::Range};

use serde::Deserialize;

/// The offset ranges that a request reads. A partition that is not listed is not read.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Cursor(pub(super) BTreeMap<i32, Range<i64>>);

/// The `cursor` parameter of a query string or a form.
#[derive(Deserialize)]
pub(super) struct Position {
    pub(super) cursor: Option<Cursor>,
}

impl Cursor {
    /// Returns the cursor of a single record.
    pub(super) fn at(partition: i32, offset: i64) -> Cursor {
        Cursor([(partition, offset..offset.saturating_add(1))].into())
    }

    /// Returns the number of offsets in all ranges. There may be fewer records, because of
    /// compaction and transaction markers.
    pub(super) fn offsets(&self) -> u64 {
        let ranges = self.0.values().filter(|range| !range.is_empty());
        ranges.fold(0, |sum, range| {
            range.end.abs_diff(range.start).saturating_add(sum)
        })
    }
}

/// A `cursor` parameter that cannot be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected partition:start-end")]
pub(super) struct MalformedCursor;

impl TryFrom<String> for Cursor {
    type Error = MalformedCursor;

    fn try_from(text: String) -> Result<Cursor, MalformedCursor> {
        let ranges = text.split_terminator(',').map(|entry| {
            let (partition, range) = entry.split_once(':')?;
            let (start, end) = range.split_once('-')?;
            Some((
                partition.parse().ok()?,
                start.parse().ok()?..end.parse().ok()?,
            ))
        });
        ranges
            .collect::<Option<_>>()
            .map(Cursor)
            .ok_or(MalformedCursor)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (partition, range) in self.0.iter().filter(|(_, range)| !range.is_empty()) {
            write!(f, "{separator}{partition}:{}-{}", range.start, range.end)?;
            separator = ",";
        }
        Ok(())
    }
}

//! Counts records by their identity, and finds the differences between two counts. Pure.

use std::{
    collections::HashMap,
    fmt,
    hash::{DefaultHasher, Hasher},
};

use ottla_client::TopicPartition;

use crate::error::{ChaosError, Result};

/// About 200 MiB.
const IDENTITIES_MAX: usize = 1_000_000;
const SHOWN_BYTES_MAX: usize = 80;

#[derive(Default)]
pub(crate) struct Tally {
    /// By the hash of the identity.
    entries: HashMap<u64, Entry>,
    pub(super) records: u64,
}

struct Entry {
    count: u64,
    /// How many of them the application has had time for.
    due: u64,
    first: Example,
}

/// One record, for a report.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Example {
    pub offset: i64,
    pub partition: TopicPartition,
    identity: String,
}

/// The records that differ in one way.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Records {
    pub count: u64,
    /// The one with the lowest offset.
    pub example: Option<Example>,
}

#[derive(Debug, Default)]
pub(crate) struct Difference {
    pub matched: u64,
    /// Of the expected records.
    pub missing: Records,
    pub repeated: Records,
    /// Of those that were found.
    pub unexpected: Records,
}

impl Tally {
    /// # Errors
    /// There are too many different identities.
    pub(super) fn add(
        &mut self,
        identity: &[u8],
        partition: &TopicPartition,
        offset: i64,
        is_due: bool,
    ) -> Result {
        if self.entries.len() >= IDENTITIES_MAX {
            return Err(ChaosError(format!(
                "more than {IDENTITIES_MAX} records cannot be compared: shorten the run, or send less"
            )));
        }
        let mut hasher = DefaultHasher::new();
        hasher.write(identity);
        let entry = self.entries.entry(hasher.finish()).or_insert_with(|| {
            let identity =
                String::from_utf8_lossy(&identity[..identity.len().min(SHOWN_BYTES_MAX)])
                    .into_owned();
            Entry {
                count: 0,
                due: 0,
                first: Example {
                    offset,
                    partition: partition.clone(),
                    identity,
                },
            }
        });
        entry.count += 1;
        entry.due += u64::from(is_due);
        self.records += 1;
        Ok(())
    }

    /// Returns how many records have the identity of an earlier one.
    pub(super) fn ambiguous(&self) -> u64 {
        self.records - self.entries.len() as u64
    }

    /// Compares these records, as the expected ones, with those that were `found`.
    pub(super) fn compare(&self, found: &Tally) -> Difference {
        let mut difference = Difference::default();
        for (hash, expected) in &self.entries {
            let count = found.entries.get(hash).map_or(0, |entry| entry.count);
            difference.matched += count.min(expected.count);
            difference
                .missing
                .add(expected.due.saturating_sub(count), &expected.first);
            difference
                .repeated
                .add(count.saturating_sub(expected.count), &expected.first);
        }
        for (_, entry) in found
            .entries
            .iter()
            .filter(|(hash, _)| !self.entries.contains_key(hash))
        {
            difference.unexpected.add(entry.count, &entry.first);
        }
        difference
    }
}

impl Records {
    fn add(&mut self, count: u64, example: &Example) {
        self.count += count;
        if count > 0 && self.example.as_ref().is_none_or(|known| example < known) {
            self.example = Some(example.clone());
        }
    }
}

impl Difference {
    /// Returns some record that differs.
    pub(super) fn example(&self) -> Option<&Example> {
        [&self.missing, &self.repeated, &self.unexpected]
            .into_iter()
            .find_map(|records| records.example.as_ref())
    }
}

impl fmt::Display for Example {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} at offset {}, `{}`",
            self.partition, self.offset, self.identity
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One record per letter. A capital is not due.
    fn tally(letters: &str) -> Tally {
        let mut tally = Tally::default();
        for (offset, letter) in (0..).zip(letters.bytes()) {
            tally
                .add(
                    &[letter],
                    &TopicPartition::new("t", 0),
                    offset,
                    letter.is_ascii_lowercase(),
                )
                .unwrap();
        }
        tally
    }

    #[test]
    fn equal_identities_are_counted_and_late_inputs_need_no_output() {
        let difference = tally("abbcdEF").compare(&tally("aabdEx"));
        assert_eq!(
            [
                difference.matched,
                difference.missing.count,
                difference.repeated.count,
                difference.unexpected.count
            ],
            [4, 2, 1, 1]
        );
        assert_eq!(
            difference.missing.example.unwrap().to_string(),
            "t-0 at offset 1, `b`"
        );
    }
}

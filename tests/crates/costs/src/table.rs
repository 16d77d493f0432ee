//! The baseline file: one line per hot path, with its name and instruction count.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context, Result};

/// Allowed deviation from the baseline, which covers variation between runs and codegen units.
const TOLERANCE_PERCENT: u64 = 8;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Table {
    costs: BTreeMap<String, u64>,
}

impl Table {
    pub(crate) fn set(&mut self, path: &str, instructions: u64) {
        self.costs.insert(path.to_owned(), instructions);
    }

    pub(crate) fn read(file: &Path) -> Result<Table> {
        let text = fs::read_to_string(file).with_context(|| format!("read {}", file.display()))?;
        Table::parse(&text).with_context(|| format!("{} is not a valid cost table", file.display()))
    }

    fn parse(text: &str) -> Option<Table> {
        let line = |line: &str| {
            let (path, instructions) = line.split_once('\t')?;
            Some((path.to_owned(), instructions.parse().ok()?))
        };
        let costs = text.lines().map(line).collect::<Option<_>>()?;
        Some(Table { costs })
    }

    pub(crate) fn write(&self, file: &Path) -> Result<()> {
        let line = |(path, instructions): (&String, &u64)| format!("{path}\t{instructions}\n");
        let text: String = self.costs.iter().map(line).collect();
        fs::write(file, text).with_context(|| format!("write {}", file.display()))
    }

    /// Describes each path that was added, removed or changed by more than the tolerance.
    pub(crate) fn changes(&self, now: &Table) -> Vec<String> {
        let mut changes = Vec::new();
        for (path, cost) in &now.costs {
            let Some(known) = self.costs.get(path) else {
                changes.push(format!("{path} is not in the table"));
                continue;
            };
            if cost.abs_diff(*known) * 100 > known * TOLERANCE_PERCENT {
                let word = if cost > known { "more" } else { "less" };
                let by = cost.abs_diff(*known) * 100 / known.max(&1);
                changes.push(format!("{path} takes {by} % {word}: {cost}, not {known}"));
            }
        }
        let gone = self
            .costs
            .keys()
            .filter(|path| !now.costs.contains_key(*path));
        changes.extend(gone.map(|path| format!("{path} is in the table and not counted")));
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cost_changes_beyond_the_tolerance_are_reported() {
        let before = Table::parse("a\t100\nb\t1000\nc\t1000\n").unwrap();
        let now = Table::parse("b\t1080\nc\t919\nd\t1\n").unwrap();
        assert_eq!(
            before.changes(&now),
            [
                "c takes 8 % less: 919, not 1000",
                "d is not in the table",
                "a is in the table and not counted",
            ]
        );
        assert!(Table::parse("a 100\n").is_none());
    }
}

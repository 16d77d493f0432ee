//! `group reset-offsets`: changes a group's committed offsets.

use std::{collections::BTreeMap, time::Duration};

use clap::Args;
use ottla_client::{CommittedOffset, IsolationLevel, ListedOffset, OffsetSpec, TopicPartition};
use serde::Serialize;

use crate::{
    arguments::Format,
    clock::wall_clock_ms,
    failure::{Exit, Failure, Outcome},
    items::{TopicSlice, or_dash},
    output::{Columns, print_json},
    session::Session,
    time::{parse_duration, parse_timestamp},
    topic::{offsets_of, partitions_of},
};

const EXAMPLES: &str = "\
Examples:
  ottla group reset-offsets billing --topic orders --to-earliest
      preview the new offsets without applying them
  ottla group reset-offsets billing --topic orders:0,1 --to-offset 1000 --execute
  ottla group reset-offsets billing --all-topics --to-datetime 2026-01-31T10:00:00Z --execute
  ottla group reset-offsets billing --all-topics --by-duration 2h --execute
  ottla group reset-offsets billing --all-topics --shift-by -100 --execute

The group must have no members: stop them first.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(group = clap::ArgGroup::new("to").required(true))]
#[command(group = clap::ArgGroup::new("of").required(true).multiple(true))]
pub(crate) struct ResetArguments {
    /// Group id; the group need not exist yet
    #[arg(value_name = "GROUP")]
    group: String,
    /// Topic or partitions to reset, as TOPIC or TOPIC:0,1 (repeatable)
    #[arg(long = "topic", value_name = "TOPIC[:PARTITIONS]", group = "of")]
    slices: Vec<TopicSlice>,
    /// Reset all partitions for which the group has a committed offset
    #[arg(long, group = "of")]
    all_topics: bool,
    /// Reset to the earliest offset
    #[arg(long, group = "to")]
    to_earliest: bool,
    /// Reset to the latest offset
    #[arg(long, group = "to")]
    to_latest: bool,
    /// Keep the committed offset, or use the latest offset if there is none
    #[arg(long, group = "to")]
    to_current: bool,
    /// Reset to this offset
    #[arg(long, value_name = "OFFSET", group = "to", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// Reset to the first record at or after this time
    #[arg(long, value_name = "TIME", group = "to", value_parser = parse_timestamp)]
    to_datetime: Option<i64>,
    /// Reset to the first record that is no older than this
    #[arg(long, value_name = "DURATION", group = "to", value_parser = parse_duration)]
    by_duration: Option<Duration>,
    /// Move the committed offset by N, backwards if negative
    #[arg(long, value_name = "N", group = "to", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// Apply the reset instead of previewing it
    #[arg(long)]
    execute: bool,
}

/// The position to which offsets are reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Earliest,
    Latest,
    Current,
    Offset(i64),
    Time(i64),
    Shift(i64),
}

impl ResetArguments {
    fn target(&self) -> Target {
        let by_duration = self.by_duration.map(|ago| {
            let ago = i64::try_from(ago.as_millis()).unwrap_or(i64::MAX);
            Target::Time(wall_clock_ms().saturating_sub(ago).max(0))
        });
        let options = [
            self.to_earliest.then_some(Target::Earliest),
            self.to_current.then_some(Target::Current),
            self.to_offset.map(Target::Offset),
            self.to_datetime.map(Target::Time),
            by_duration,
            self.shift_by.map(Target::Shift),
        ];
        let given = options.into_iter().flatten().next();
        given.unwrap_or(Target::Latest) // clap requires one target, so this is `--to-latest`.
    }
}

/// The offsets of one partition from which its new committed offset is computed.
#[derive(Clone, Copy, Debug)]
struct PartitionOffsets {
    current: Option<i64>,
    earliest: i64,
    latest: i64,
    by_time: Option<i64>,
}

/// Returns the new committed offset, with a note if it was clamped or a fallback was used.
fn new_offset(
    target: Target,
    known: PartitionOffsets,
) -> Result<(i64, Option<&'static str>), &'static str> {
    let wanted = match target {
        Target::Earliest => known.earliest,
        Target::Latest => known.latest,
        Target::Offset(offset) => offset,
        Target::Time(_) => match known.by_time {
            Some(offset) => offset,
            None => return Ok((known.latest, Some("no newer record: using latest"))),
        },
        Target::Current => match known.current {
            Some(offset) => offset,
            None => return Ok((known.latest, Some("no committed offset: using latest"))),
        },
        Target::Shift(by) => match known.current {
            Some(offset) => offset.saturating_add(by),
            None => return Err("no committed offset to shift"),
        },
    };
    if wanted < known.earliest {
        return Ok((known.earliest, Some("out of range: using earliest")));
    }
    if wanted > known.latest {
        return Ok((known.latest, Some("out of range: using latest")));
    }
    Ok((wanted, None))
}

#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    current_offset: Option<i64>,
    new_offset: Option<i64>,
    note: Option<&'static str>,
    error: Option<String>,
}

#[derive(Serialize)]
struct Reset<'a> {
    group: &'a str,
    executed: bool,
    partitions: &'a [Row],
}

pub(crate) async fn run(session: &Session, arguments: &ResetArguments) -> Outcome {
    let target = arguments.target();
    let known = known(session, arguments, target).await?;
    if known.is_empty() {
        return Err(Failure::not_found("the group has no offsets")
            .hint("select partitions with --topic TOPIC"));
    }
    let mut offsets = BTreeMap::new();
    let mut rows = Vec::new();
    for (partition, known) in &known {
        let decided = new_offset(target, *known);
        if let Ok((offset, _)) = decided {
            offsets.insert(partition.clone(), CommittedOffset::new(offset));
        }
        rows.push(Row {
            topic: partition.topic.to_string(),
            partition: partition.partition,
            current_offset: known.current,
            new_offset: decided.ok().map(|(offset, _)| offset),
            note: decided.ok().and_then(|(_, note)| note),
            error: decided.err().map(str::to_owned),
        });
    }
    if arguments.execute && !offsets.is_empty() {
        execute(session, &arguments.group, &offsets, &mut rows).await?;
    }
    show(session, arguments, &rows)?;
    let failed = rows.iter().filter(|row| row.error.is_some()).count();
    match failed {
        0 => Ok(()),
        _ if failed == rows.len() => {
            Err(Failure::failed("no offset was reset").hint("see the ERROR column"))
        }
        _ => Err(Failure::new(
            Exit::Partial,
            format!("{failed} of {} partitions were not reset", rows.len()),
        )),
    }
}

async fn known(
    session: &Session,
    arguments: &ResetArguments,
    target: Target,
) -> Outcome<BTreeMap<TopicPartition, PartitionOffsets>> {
    let committed = session.admin.group_offsets(&arguments.group, None).await?;
    let mut partitions = partitions_of(session, &arguments.slices).await?;
    if arguments.all_topics {
        partitions.extend(committed.keys().cloned());
        partitions.sort_unstable();
        partitions.dedup();
    }
    let isolation = IsolationLevel::ReadUncommitted;
    let earliest = offsets_of(session, &partitions, OffsetSpec::Earliest, isolation).await?;
    let latest = offsets_of(session, &partitions, OffsetSpec::Latest, isolation).await?;
    let by_time = match target {
        Target::Time(timestamp) => {
            offsets_of(
                session,
                &partitions,
                OffsetSpec::Timestamp(timestamp),
                isolation,
            )
            .await?
        }
        _ => BTreeMap::new(),
    };
    let at = |offsets: &BTreeMap<TopicPartition, ListedOffset>, partition: &TopicPartition| {
        offsets.get(partition).and_then(|found| found.offset)
    };
    let known = partitions.into_iter().map(|partition| {
        let known = PartitionOffsets {
            current: committed.get(&partition).map(|committed| committed.offset),
            earliest: at(&earliest, &partition).unwrap_or(0),
            latest: at(&latest, &partition).unwrap_or(0),
            by_time: at(&by_time, &partition),
        };
        (partition, known)
    });
    Ok(known.collect())
}

async fn execute(
    session: &Session,
    group: &str,
    offsets: &BTreeMap<TopicPartition, CommittedOffset>,
    rows: &mut [Row],
) -> Outcome {
    let results = session
        .admin
        .alter_group_offsets(group, offsets)
        .await
        .map_err(|error| Failure::from(error).context(format!("group {group}")))?;
    for row in rows {
        let partition = TopicPartition::new(row.topic.as_str(), row.partition);
        if let Some(Err(rejection)) = results.get(&partition) {
            row.error = Some(rejection.to_string());
        }
    }
    Ok(())
}

fn show(session: &Session, arguments: &ResetArguments, rows: &[Row]) -> Outcome {
    if session.format == Format::Json {
        return print_json(&Reset {
            group: &arguments.group,
            executed: arguments.execute,
            partitions: rows,
        });
    }
    let mut columns = Columns::new(&["TOPIC", "PARTITION#", "CURRENT#", "NEW#", "NOTE", "ERROR"]);
    for row in rows {
        columns.row([
            row.topic.clone(),
            row.partition.to_string(),
            or_dash(row.current_offset),
            or_dash(row.new_offset),
            row.note.unwrap_or_default().to_owned(),
            row.error.clone().unwrap_or_default(),
        ]);
    }
    columns.print()?;
    if !arguments.execute {
        eprintln!("nothing was changed: add --execute to apply the reset");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const OFFSETS: PartitionOffsets = PartitionOffsets {
        current: Some(50),
        earliest: 10,
        latest: 100,
        by_time: Some(70),
    };

    #[test]
    fn every_target_resolves_to_an_offset_in_range() {
        let plain = |target| new_offset(target, OFFSETS).unwrap();
        assert_eq!(plain(Target::Earliest), (10, None));
        assert_eq!(plain(Target::Latest), (100, None));
        assert_eq!(plain(Target::Current), (50, None));
        assert_eq!(plain(Target::Offset(42)), (42, None));
        assert_eq!(plain(Target::Time(1)), (70, None));
        assert_eq!(plain(Target::Shift(-20)), (30, None));
        assert_eq!(plain(Target::Offset(5)).0, 10);
        assert_eq!(plain(Target::Shift(1000)).0, 100);
        assert_eq!(plain(Target::Shift(i64::MIN)).0, 10);
    }

    #[test]
    fn without_a_commit_shift_fails_and_other_targets_use_latest() {
        let known = PartitionOffsets {
            current: None,
            by_time: None,
            ..OFFSETS
        };
        assert_eq!(new_offset(Target::Current, known).unwrap().0, 100);
        assert_eq!(new_offset(Target::Time(1), known).unwrap().0, 100);
        assert!(new_offset(Target::Shift(1), known).is_err());
    }
}

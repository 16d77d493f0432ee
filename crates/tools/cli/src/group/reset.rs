//! `group reset-offsets`: changes a group's committed offsets.

use std::{collections::BTreeMap, time::Duration};

use clap::Args;
use ottla_client::{
    AdminError, CommittedOffset, ErrorCode, GroupType, ResetTarget, TopicPartition,
};
use serde::Serialize;

use super::lookup::{group_type, share_offsets};
use crate::{
    arguments::Format,
    clock::wall_clock_ms,
    failure::{Exit, Failure, Outcome},
    items::{TopicSlice, or_dash},
    output::{Columns, print_json},
    session::Session,
    text::counted,
    time::{parse_duration, parse_timestamp},
    topic::partitions_of,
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
    /// If the group does not exist, create it as a share group
    #[arg(long)]
    share: bool,
    /// Apply the reset instead of previewing it
    #[arg(long)]
    execute: bool,
}

impl ResetArguments {
    fn target(&self) -> ResetTarget {
        let by_duration = self.by_duration.map(|ago| {
            let ago = i64::try_from(ago.as_millis()).unwrap_or(i64::MAX);
            ResetTarget::Time(wall_clock_ms().saturating_sub(ago).max(0))
        });
        let options = [
            self.to_earliest.then_some(ResetTarget::Earliest),
            self.to_current.then_some(ResetTarget::Current),
            self.to_offset.map(ResetTarget::Offset),
            self.to_datetime.map(ResetTarget::Time),
            by_duration,
            self.shift_by.map(ResetTarget::Shift),
        ];
        let given = options.into_iter().flatten().next();
        given.unwrap_or(ResetTarget::Latest) // clap requires one target, so this is `--to-latest`.
    }
}

#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    /// The offset before the reset.
    current_offset: Option<i64>,
    new_offset: Option<i64>,
    /// The number of offsets by which the group moves forward.
    skipped: Option<i64>,
    /// The number of offsets by which the group moves back.
    repeated: Option<i64>,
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
    let group = &arguments.group;
    let existing = group_type(session, group).await?;
    let is_share = existing.map_or(arguments.share, |kind| kind == GroupType::Share);
    if let Some(kind) = existing.filter(|_| arguments.share && !is_share) {
        let message = format!("{group} is a {kind} group, not a share group");
        return Err(Failure::failed(message).hint("omit --share, or delete the group first"));
    }
    let current = selected(session, arguments, is_share).await?;
    if current.is_empty() {
        return Err(Failure::not_found("the group has no offsets")
            .hint("select partitions with --topic TOPIC"));
    }
    let mut offsets = BTreeMap::new();
    let mut rows = Vec::new();
    let plan = session.admin.plan_reset(&current, arguments.target()).await;
    for planned in plan.map_err(|(partition, error)| Failure::from(error).context(partition))? {
        let partition = planned.partition;
        let decided = planned.outcome;
        if let Ok((offset, _)) = decided {
            offsets.insert(partition.clone(), CommittedOffset::new(offset));
        }
        let new_offset = decided.ok().map(|(offset, _)| offset);
        let known = new_offset.zip(planned.current);
        let shift = known.map(|(new, current)| new.saturating_sub(current));
        rows.push(Row {
            topic: partition.topic.to_string(),
            partition: partition.partition,
            current_offset: planned.current,
            new_offset,
            skipped: shift.map(|shift| shift.max(0)),
            repeated: shift.map(|shift| shift.saturating_neg().max(0)),
            note: decided.ok().and_then(|(_, note)| note),
            error: decided.err().map(str::to_owned),
        });
    }
    if arguments.execute && !offsets.is_empty() {
        execute(session, group, is_share, &offsets, &mut rows).await?;
    }
    show(session, arguments, &rows)?;
    if existing.is_none() && !is_share && session.format != Format::Json {
        eprintln!("{group} is a new group for consumers; share consumers need --share");
    }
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

/// Returns the selected partitions with their committed offsets.
async fn selected(
    session: &Session,
    arguments: &ResetArguments,
    is_share: bool,
) -> Outcome<BTreeMap<TopicPartition, Option<i64>>> {
    let committed = if is_share {
        share_offsets(session, &arguments.group).await?.offsets
    } else {
        session.admin.group_offsets(&arguments.group, None).await?
    };
    let mut partitions = partitions_of(session, &arguments.slices).await?;
    if arguments.all_topics {
        partitions.extend(committed.keys().cloned());
        partitions.sort_unstable();
        partitions.dedup();
    }
    let current = partitions.into_iter().map(|partition| {
        let offset = committed.get(&partition).map(|committed| committed.offset);
        (partition, offset)
    });
    Ok(current.collect())
}

async fn execute(
    session: &Session,
    group: &str,
    is_share: bool,
    offsets: &BTreeMap<TopicPartition, CommittedOffset>,
    rows: &mut [Row],
) -> Outcome {
    let results = if is_share {
        let starts = offsets
            .iter()
            .map(|(partition, start)| (partition.clone(), start.offset));
        session
            .admin
            .alter_share_group_offsets(group, &starts.collect())
            .await
    } else {
        session.admin.alter_group_offsets(group, offsets).await
    };
    let results = results.map_err(|error| match error {
        // This is how a coordinator rejects the commit of a non-member while the group has members.
        AdminError::Rejected(rejection) if rejection.code == ErrorCode::UnknownMemberId => {
            let message = format!("group {group} has members, so no offset was reset");
            let hint = format!("stop them first: `ottla group members {group}` shows them");
            Failure::failed(message).hint(hint)
        }
        error => Failure::from(error).context(format!("group {group}")),
    })?;
    for row in rows {
        let partition = TopicPartition::new(row.topic.as_str(), row.partition);
        if let Some(Err(rejection)) = results.get(&partition) {
            row.error = Some(rejection.to_string());
            row.skipped = None;
            row.repeated = None;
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
    let mut columns = Columns::new(&[
        "TOPIC",
        "PARTITION#",
        "CURRENT#",
        "NEW#",
        "SKIPPED#",
        "REPEATED#",
        "NOTE",
        "ERROR",
    ]);
    for row in rows {
        columns.row([
            row.topic.clone(),
            row.partition.to_string(),
            or_dash(row.current_offset),
            or_dash(row.new_offset),
            or_dash(row.skipped),
            or_dash(row.repeated),
            row.note.unwrap_or_default().to_owned(),
            row.error.clone().unwrap_or_default(),
        ]);
    }
    columns.print()?;
    let reset = rows.iter().filter(|row| row.error.is_none()).count();
    if !arguments.execute {
        eprintln!("nothing was changed: add --execute to apply the reset");
    } else if reset > 0 {
        let reset = counted(reset, "partition");
        eprintln!("reset {reset}; CURRENT is the offset before the reset");
    }
    Ok(())
}

//! `kafka-consumer-groups --reset-offsets`.

use std::collections::BTreeMap;

use ottla_client::{
    BrokerError, CommittedOffset, ErrorCode, GroupState, PlannedReset, ResetTarget, TopicPartition,
};

use super::{
    lookup::{consumer_group, slices},
    reset_file::{self, Offsets},
};
use crate::{
    clock::wall_clock_ms,
    failure::Exit,
    items::TopicSlice,
    scripts::{
        error::{Error, Result},
        java::{say, table},
        options::Options,
    },
    session::Session,
    time::{parse_duration, parse_timestamp},
    topic::partitions_of,
};

pub(super) const TARGETS: [&str; 8] = [
    "to-earliest",
    "to-latest",
    "to-current",
    "to-offset",
    "to-datetime",
    "by-duration",
    "shift-by",
    "from-file",
];

enum Target {
    /// The same target for the partitions of `--topic` or `--all-topics`.
    Selected(ResetTarget),
    /// The target offsets of each group, from `--from-file`.
    File(BTreeMap<String, Offsets>),
}

pub(super) async fn run(options: &Options, session: &Session, groups: &[String]) -> Result {
    let target = target(options)?;
    if !options.has("dry-run") && !options.has("execute") {
        eprintln!("WARN: No action will be performed as the --execute option is missing.");
    }
    // Plan every group first, so that a mistake in the command changes no offsets.
    let mut idle = Vec::new();
    let mut result = Ok(());
    let names = Vec::from_iter(groups.iter().map(String::as_str));
    for (group, described) in session.admin.describe_groups(&names).await {
        let state = consumer_group(&group, described)?.map(|group| group.state);
        let refusal = match (
            &target,
            state.filter(|state| *state != GroupState::Empty && *state != GroupState::Dead),
        ) {
            (_, Some(state)) => {
                format!(
                    "Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
                )
            }
            (Target::File(plans), None) if !plans.contains_key(&group) => {
                format!("No reset plan for group {group} found")
            }
            _ => {
                idle.push(group);
                continue;
            }
        };
        say(&format!("\nError: {refusal}"))?;
        result = Err(Error::Reported(Exit::Failed));
    }
    let mut rows = Vec::new();
    for (group, offsets) in idle
        .iter()
        .zip(plan(options, session, &idle, &target).await?)
    {
        if options.has("execute")
            && let Err(error) = commit(session, group, &offsets).await
        {
            if !rows.is_empty() {
                print(options, groups, &rows)?;
                eprintln!("The groups above were reset. The reset of '{group}' failed.");
            }
            return Err(error);
        }
        rows.extend(offsets.iter().map(|(key, new)| {
            vec![
                group.clone(),
                key.topic.to_string(),
                key.partition.to_string(),
                new.offset.to_string(),
            ]
        }));
    }
    print(options, groups, &rows)?;
    result
}

async fn commit(
    session: &Session,
    group: &str,
    offsets: &BTreeMap<TopicPartition, CommittedOffset>,
) -> Result {
    if !offsets.is_empty() {
        let results = session.admin.alter_group_offsets(group, offsets).await?;
        results.into_values().collect::<Result<(), BrokerError>>()?;
    }
    Ok(())
}

/// Prints rows of group, topic, partition and offset.
fn print(options: &Options, groups: &[String], rows: &[Vec<String>]) -> Result {
    if options.has("export") {
        let first = usize::from(options.values("group").len() == 1);
        let lines = rows.iter().map(|row| reset_file::line(&row[first..]));
        say(&String::from_iter(lines))?;
    } else if groups.is_empty() {
        say("")?;
    } else {
        let longest = groups
            .iter()
            .map(|group| group.chars().count())
            .fold(15, usize::max);
        let columns = [
            ("GROUP", longest),
            ("TOPIC", 15),
            ("PARTITION", 10),
            ("NEW-OFFSET", 0),
        ];
        say(&format!("\n{}", table(&columns, &["TOPIC"], rows)))?;
    }
    Ok(())
}

fn target(options: &Options) -> Result<Target> {
    let option = options.one_of(&TARGETS)?;
    let text = options.value(option).unwrap_or_default();
    if option == "from-file" {
        let file = ottla_text::read_file(text).map_err(|error| error.to_string());
        let plans = file.and_then(|file| reset_file::parse(&file, &options.values("group")));
        let plans = plans.map_err(|error| Error::Usage(format!("{text}: {error}")))?;
        return Ok(Target::File(plans));
    }
    options.only_with(&[option], &["topic", "all-topics"])?;
    let invalid = || Error::Usage(format!("Cannot parse argument '{text}' of option {option}"));
    Ok(Target::Selected(match option {
        "to-earliest" => ResetTarget::Earliest,
        "to-latest" => ResetTarget::Latest,
        "to-current" => ResetTarget::Current,
        "to-offset" => ResetTarget::Offset(text.parse().map_err(|_| invalid())?),
        "shift-by" => ResetTarget::Shift(text.parse().map_err(|_| invalid())?),
        // Negative timestamps have special meanings in ListOffsets.
        "to-datetime" if text.contains('T') => {
            ResetTarget::Time(parse_timestamp(text).map_err(|_| invalid())?.max(0))
        }
        "by-duration" if text.starts_with(['P', 'p']) => {
            let ago = parse_duration(text).map_err(|_| invalid())?;
            let ago = i64::try_from(ago.as_millis()).unwrap_or(i64::MAX);
            ResetTarget::Time(wall_clock_ms().saturating_sub(ago).max(0))
        }
        _ => return Err(invalid()),
    }))
}

/// Returns the new offsets of each group.
async fn plan(
    options: &Options,
    session: &Session,
    groups: &[String],
    target: &Target,
) -> Result<Vec<BTreeMap<TopicPartition, CommittedOffset>>> {
    if groups.is_empty() {
        return Ok(Vec::new());
    }
    let (current, reset) = match target {
        // Treat the file's offsets as the current offsets, which `Current` clamps to the log's
        // range.
        Target::File(plans) => {
            let offsets = Vec::from_iter(groups.iter().map(|group| plans[group].clone()));
            existing(session, &Vec::from_iter(offsets.iter().flat_map(slices_of))).await?;
            (offsets, ResetTarget::Current)
        }
        Target::Selected(reset) => (selected(options, session, groups).await?, *reset),
    };
    let current = Vec::from_iter(&current);
    let plans = session.admin.plan_resets(&current, reset).await;
    let plans = plans.map_err(|(_, error)| error)?.into_iter();
    plans.map(|plan| new_offsets(plan, target)).collect()
}

/// Returns the offsets to commit for one group, and prints the plan's warnings.
fn new_offsets(
    plan: Vec<PlannedReset>,
    target: &Target,
) -> Result<BTreeMap<TopicPartition, CommittedOffset>> {
    let keeps_current = matches!(target, Target::Selected(ResetTarget::Current));
    let is_time = matches!(target, Target::Selected(ResetTarget::Time(_)));
    let mut offsets = BTreeMap::new();
    for planned in plan {
        let TopicPartition { topic, partition } = &planned.partition;
        let offset = match (planned.current.filter(|_| keeps_current), planned.outcome) {
            // `--to-current` keeps the committed offset even if it is out of range.
            (Some(offset), _) | (None, Ok((offset, None))) => offset,
            (None, Ok((offset, Some(_)))) if is_time => {
                say(&format!(
                    "\nWarn: Partition {partition} from topic {topic} is empty. Falling back to latest known offset."
                ))?;
                offset
            }
            (None, Ok((offset, Some(note)))) => {
                eprintln!("WARN: {topic}-{partition}: {note}");
                offset
            }
            (None, Err(reason)) => {
                return Err(Error::Usage(format!("{topic}-{partition}: {reason}")));
            }
        };
        offsets.insert(planned.partition, CommittedOffset::new(offset));
    }
    Ok(offsets)
}

/// Returns each group's selected partitions with their committed offsets.
async fn selected(options: &Options, session: &Session, groups: &[String]) -> Result<Vec<Offsets>> {
    let names = Vec::from_iter(groups.iter().map(String::as_str));
    let all = session.admin.offsets_of_groups(&names).await;
    let mut named = None;
    if !options.has("all-topics") {
        named = Some(existing(session, &slices(options)?).await?);
    }
    let selected = groups.iter().map(|group| {
        let committed = all[group].as_ref().map_err(Clone::clone)?;
        let partitions = named
            .clone()
            .unwrap_or_else(|| committed.keys().cloned().collect());
        let offset = |key: &TopicPartition| committed.get(key).map(|committed| committed.offset);
        Ok(partitions
            .iter()
            .map(|key| (key.clone(), offset(key)))
            .collect())
    });
    selected.collect()
}

/// Checks that the selected topics and partitions exist, and returns the partitions.
async fn existing(session: &Session, slices: &[TopicSlice]) -> Result<Vec<TopicPartition>> {
    let partitions = partitions_of(session, slices).await;
    partitions.map_err(|failure| match failure.exit {
        Exit::NotFound => Error::of_code(ErrorCode::UnknownTopicOrPartition, failure.message),
        _ => failure.into(),
    })
}

fn slices_of(offsets: &Offsets) -> Vec<TopicSlice> {
    let keys = Vec::from_iter(offsets.keys());
    let topics = keys.chunk_by(|left, right| left.topic == right.topic);
    Vec::from_iter(topics.map(|keys| TopicSlice {
        topic: keys[0].topic.to_string(),
        partitions: Some(keys.iter().map(|key| key.partition).collect()),
    }))
}

//! `group describe` and `group members`: committed offsets, lag, assignments and the diagnosis.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use ottla_client::{
    BlockingTransaction, GroupDescription, GroupMember, GroupState, OffsetSpec, TopicPartition,
};
use serde::Serialize;

use super::{
    diagnosis::Diagnosis,
    lookup::{
        ByPartition, Stored, existing, log_ends, require_existing, stored_offsets, topics_of,
    },
};
use crate::{
    arguments::Format,
    failure::Outcome,
    items::or_dash,
    offset_range::known_offsets,
    output::{Columns, print, print_json},
    session::Session,
    text::one_line,
    time::show_timestamp,
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ottla group describe billing\n  \
    ottla group describe billing shipping -o json")]
pub(crate) struct DescribeArguments {
    /// Groups to describe
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ottla group members billing")]
pub(crate) struct MembersArguments {
    /// Group id
    #[arg(value_name = "GROUP")]
    group: String,
}

#[derive(Default, Serialize)]
struct Described {
    group: String,
    state: String,
    r#type: String,
    protocol_type: String,
    assignor: String,
    members: usize,
    /// The group's total lag, or `None` if the lag of any partition is unknown.
    total_lag: Option<i64>,
    /// The total lag of the partitions whose lag is known.
    known_lag: i64,
    unknown_lag_partitions: usize,
    partitions: Vec<Row>,
    blocking_transactions: Vec<Blocking>,
    /// `None` if the cluster has no diagnoses, as with Apache Kafka.
    diagnosis: Option<Diagnosis>,
}

/// An open transaction at which the group's `read_committed` consumers stop.
#[derive(Serialize)]
struct Blocking {
    transactional_id: Option<String>,
    start_time_ms: Option<i64>,
    /// The last stable offset by `TOPIC:PARTITION`.
    partitions: BTreeMap<String, i64>,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    committed_offset: Option<i64>,
    log_end_offset: Option<i64>,
    lag: Option<i64>,
    metadata: Option<String>,
    member_id: Option<String>,
    instance_id: Option<String>,
    client_id: Option<String>,
    host: Option<String>,
}

pub(crate) async fn run(session: &Session, arguments: &DescribeArguments) -> Outcome {
    let mut seen = BTreeSet::new();
    let names = arguments.groups.iter().map(String::as_str);
    let names = Vec::from_iter(names.filter(|name| seen.insert(*name)));
    let (results, mut diagnoses) = tokio::join!(
        describe_all(session, &names),
        Diagnosis::of(session, &names)
    );
    let mut described = Vec::new();
    for (group, result) in names.iter().zip(results?) {
        let diagnosis = diagnoses.remove(*group);
        described.push(match (result, diagnosis) {
            (Ok(group), diagnosis) => Described { diagnosis, ..group },
            // A consumer can be stuck before it has created its group.
            (Err(_), Some(diagnosis)) if !diagnosis.group_exists => Described {
                group: (*group).to_owned(),
                state: GroupState::Dead.to_string(),
                diagnosis: Some(diagnosis),
                ..Described::default()
            },
            (Err(failure), _) => return Err(failure),
        });
    }
    if session.format == Format::Json {
        return print_json(&described);
    }
    for (index, group) in described.iter().enumerate() {
        let gap = if index > 0 { "\n" } else { "" };
        if let Some(diagnosis) = group
            .diagnosis
            .as_ref()
            .filter(|diagnosis| !diagnosis.group_exists)
        {
            let name = one_line(&group.group);
            print(&format!("{gap}{name}  does not exist yet\n{diagnosis}"))?;
            continue;
        }
        print(&format!(
            "{gap}{}  {}, {} member{}, total lag {}{}, {} protocol\n",
            one_line(&group.group),
            group.state,
            group.members,
            if group.members == 1 { "" } else { "s" },
            match group.total_lag {
                Some(lag) => lag.to_string(),
                None => format!("at least {}", group.known_lag),
            },
            if group.assignor.is_empty() {
                String::new()
            } else {
                format!(", assignor {}", one_line(&group.assignor))
            },
            group.r#type
        ))?;
        let mut columns = Columns::new(&[
            "TOPIC",
            "PARTITION#",
            "COMMITTED#",
            "END#",
            "LAG#",
            "MEMBER",
            "HOST",
            "CLIENT",
        ]);
        for row in &group.partitions {
            columns.row([
                row.topic.clone(),
                row.partition.to_string(),
                or_dash(row.committed_offset),
                or_dash(row.log_end_offset),
                or_dash(row.lag),
                or_dash(row.instance_id.as_ref().or(row.member_id.as_ref())),
                or_dash(row.host.as_ref()),
                or_dash(row.client_id.as_ref()),
            ]);
        }
        columns.print()?;
        print(&notes(group))?;
        if let Some(diagnosis) = &group.diagnosis {
            print(&diagnosis.to_string())?;
        }
    }
    Ok(())
}

/// Explains unknown lag and blocking transactions, one line each.
fn notes(group: &Described) -> String {
    let mut notes = String::new();
    let unknown = group.partitions.iter().filter(|row| row.lag.is_none());
    let (uncommitted, unavailable): (Vec<&Row>, Vec<&Row>) =
        unknown.partition(|row| row.committed_offset.is_none() && row.log_end_offset.is_some());
    for (rows, reason) in [
        (uncommitted, "no committed offset"),
        (unavailable, "no response from a leader"),
    ] {
        if !rows.is_empty() {
            let count = rows.len();
            let all = group.partitions.len();
            notes += &format!("the lag of {count} of {all} partitions is unknown: {reason}\n");
        }
    }
    for blocking in &group.blocking_transactions {
        let stops = blocking.partitions.iter();
        let stops: Vec<_> = stops.map(|(name, at)| format!("{name} at {at}")).collect();
        let owner = blocking.transactional_id.as_deref().map(one_line);
        let since = blocking.start_time_ms.map(show_timestamp);
        notes += &format!(
            "a transaction{} is open{} and blocks read_committed consumers in {}; \
             see `ottla transaction list --open`\n",
            owner.map(|id| format!(" of {id}")).unwrap_or_default(),
            since.map(|at| format!(" since {at}")).unwrap_or_default(),
            stops.join(", ")
        );
    }
    notes
}

/// A group, with the partitions that it reads.
struct Group<'a> {
    name: &'a str,
    description: GroupDescription,
    stored: Stored,
    partitions: BTreeSet<TopicPartition>,
}

/// What the leaders say about the partitions of all groups.
struct Logs {
    ends: ByPartition<i64>,
    /// Only of partitions for which some group has no committed offset.
    starts: ByPartition<i64>,
}

/// Returns a result for each of `names`, which must differ.
async fn describe_all(session: &Session, names: &[&str]) -> Outcome<Vec<Outcome<Described>>> {
    let mut descriptions = session.admin.describe_groups(names).await;
    let mut stored = stored_offsets(session, &descriptions).await;
    let groups = names.iter().filter_map(|name| {
        let description = require_existing(name, descriptions.remove(*name)?);
        let stored = stored.remove(*name)?;
        Some(description.and_then(|description| {
            let stored = stored?;
            let assigned = description
                .members
                .iter()
                .flat_map(|member| &member.assignment);
            Ok(Group {
                name,
                partitions: stored.offsets.keys().chain(assigned).cloned().collect(),
                description,
                stored,
            })
        }))
    });
    let mut groups: Vec<Outcome<Group<'_>>> = groups.collect();
    let logs = read_logs(session, &mut groups).await?;
    let groups = groups.into_iter();
    let mut described = Vec::from_iter(groups.map(|group| Ok(describe(group?, &logs))));
    add_blocking_transactions(session, &mut described).await;
    Ok(described)
}

/// Also adds to each group that subscribes the other partitions of its topics. Consumers that assign
/// partitions manually, and so have no protocol type, may read only some.
async fn read_logs(session: &Session, groups: &mut [Outcome<Group<'_>>]) -> Outcome<Logs> {
    let partitions = groups.iter().flatten().flat_map(|group| &group.partitions);
    let metadata = topics_of(session, partitions).await?;
    for group in groups.iter_mut().flatten() {
        if group.description.protocol_type.is_empty() {
            continue;
        }
        for name in BTreeSet::from_iter(group.partitions.iter().map(|key| key.topic.clone())) {
            let topic = metadata.topics.get(&name).into_iter();
            let indexes = topic.flat_map(|topic| topic.partitions.keys());
            let all = indexes.map(|index| TopicPartition::new(name.clone(), *index));
            group.partitions.extend(all);
        }
    }
    let partitions = groups.iter().flatten().flat_map(|group| &group.partitions);
    let ends = log_ends(session, &metadata, partitions).await;
    let uncommitted = groups.iter().flatten().flat_map(|group| {
        let known = group.partitions.iter().filter(|key| ends.contains_key(key));
        known.filter(|key| !group.stored.offsets.contains_key(key))
    });
    let uncommitted = Vec::from_iter(uncommitted.cloned());
    let starts = known_offsets(session, &uncommitted, OffsetSpec::Earliest).await;
    Ok(Logs { ends, starts })
}

fn describe(group: Group<'_>, Logs { ends, starts }: &Logs) -> Described {
    let Group {
        name,
        description: group,
        stored,
        partitions,
    } = group;
    let readers = readers(&group);
    let rows: Vec<Row> = partitions
        .iter()
        .map(|partition| {
            let reader = readers.get(partition);
            let offset = stored.offsets.get(partition);
            let end = ends.get(partition).copied();
            let lag = end.and_then(|end| match offset {
                Some(offset) => Some(end.saturating_sub(offset.offset).max(0)),
                // Without a committed offset, the lag is known only for an empty partition: it is
                // 0.
                None => (*starts.get(partition)? >= end).then_some(0),
            });
            Row {
                topic: partition.topic.to_string(),
                partition: partition.partition,
                committed_offset: offset.map(|offset| offset.offset),
                log_end_offset: end,
                lag: stored.share_lags.get(partition).copied().unwrap_or(lag),
                metadata: offset
                    .map(|offset| offset.metadata.clone())
                    .filter(|metadata| !metadata.is_empty()),
                member_id: reader.map(|member| member.member_id.clone()),
                instance_id: reader.and_then(|member| member.instance_id.clone()),
                client_id: reader.map(|member| member.client_id.clone()),
                host: reader.map(|member| member.client_host.clone()),
            }
        })
        .collect();
    let lags = rows.iter().filter_map(|row| row.lag);
    let unknown_lag_partitions = rows.len() - lags.clone().count();
    let known_lag = lags.fold(0, i64::saturating_add);
    // During a first rebalance, brokers do not report what the members subscribe to.
    let is_joining =
        rows.is_empty() && !group.members.is_empty() && group.state != GroupState::Stable;
    Described {
        group: name.to_owned(),
        state: group.state.to_string(),
        r#type: group.kind.to_string(),
        protocol_type: group.protocol_type,
        assignor: group.protocol,
        members: group.members.len(),
        total_lag: (unknown_lag_partitions == 0 && !is_joining).then_some(known_lag),
        known_lag,
        unknown_lag_partitions,
        blocking_transactions: Vec::new(),
        partitions: rows,
        diagnosis: None,
    }
}

/// Maps each assigned partition to its member. If several members of a share group have the same
/// partition, only one member is returned.
fn readers(group: &GroupDescription) -> BTreeMap<&TopicPartition, &GroupMember> {
    let mut readers = BTreeMap::new();
    for member in &group.members {
        readers.extend(member.assignment.iter().map(|key| (key, member)));
    }
    readers
}

/// Returns the committed offset of each partition in which a group has not reached the end.
fn behind(group: &Described) -> impl Iterator<Item = (TopicPartition, Option<i64>)> {
    let rows = group.partitions.iter();
    let behind = rows.filter(|row| row.log_end_offset.is_some() && row.lag != Some(0));
    behind.map(|row| {
        let partition = TopicPartition::new(row.topic.as_str(), row.partition);
        (partition, row.committed_offset)
    })
}

async fn add_blocking_transactions(session: &Session, groups: &mut [Outcome<Described>]) {
    // A transaction blocks some group if it blocks the one that is furthest behind.
    let mut lowest = ByPartition::new();
    for (partition, offset) in groups.iter().flatten().flat_map(behind) {
        let lowest = lowest.entry(partition).or_insert(offset);
        *lowest = offset.min(*lowest);
    }
    let found = session.admin.blocking_transactions(lowest).await;
    for group in groups.iter_mut().flatten().filter(|_| !found.is_empty()) {
        let committed = ByPartition::from_iter(behind(group));
        let blocking = found.iter().filter_map(|found| blocking(found, &committed));
        group.blocking_transactions = blocking.collect();
    }
}

/// Returns where a transaction blocks the group with these offsets, if anywhere.
fn blocking(found: &BlockingTransaction, committed: &ByPartition<Option<i64>>) -> Option<Blocking> {
    let stops = found.partitions.iter().filter(|(key, range)| {
        committed
            .get(key)
            .is_some_and(|offset| *offset <= Some(range.start))
    });
    let stops = stops.map(|(key, range)| (format!("{}:{}", key.topic, key.partition), range.start));
    let partitions = BTreeMap::from_iter(stops);
    (!partitions.is_empty()).then(|| Blocking {
        transactional_id: found.transactional_id.clone(),
        start_time_ms: found.start_time_ms,
        partitions,
    })
}

#[derive(Serialize)]
struct Member {
    member_id: String,
    instance_id: Option<String>,
    client_id: String,
    host: String,
    assignment: BTreeMap<String, Vec<i32>>,
}

pub(crate) async fn members(session: &Session, arguments: &MembersArguments) -> Outcome {
    let group = existing(session, &arguments.group).await?;
    let rows: Vec<Member> = group
        .members
        .into_iter()
        .map(|member| {
            let mut assignment: BTreeMap<String, Vec<i32>> = BTreeMap::new();
            for partition in member.assignment {
                let numbers = assignment.entry(partition.topic.to_string()).or_default();
                numbers.push(partition.partition);
            }
            Member {
                member_id: member.member_id,
                instance_id: member.instance_id,
                client_id: member.client_id,
                host: member.client_host,
                assignment,
            }
        })
        .collect();
    if session.format == Format::Json {
        return print_json(&rows);
    }
    let mut columns = Columns::new(&["MEMBER", "INSTANCE", "CLIENT", "HOST", "PARTITIONS"]);
    for row in rows {
        let assignment = row.assignment.iter().map(|(topic, numbers)| {
            let numbers: Vec<String> = numbers.iter().map(ToString::to_string).collect();
            format!("{topic}:{}", numbers.join(","))
        });
        let assignment: Vec<String> = assignment.collect();
        columns.row([
            row.member_id,
            or_dash(row.instance_id),
            row.client_id,
            row.host,
            if assignment.is_empty() {
                "-".to_owned()
            } else {
                assignment.join(" ")
            },
        ]);
    }
    columns.print()
}

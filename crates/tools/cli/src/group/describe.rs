//! `group describe` and `group members`: committed offsets, lag, assignments and the diagnosis.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use ottla_client::{
    AdminError, CommittedOffset, ErrorCode, GroupDescription, GroupMember, GroupState, GroupType,
    OffsetSpec, TopicPartition,
};
use serde::Serialize;

use super::diagnosis::Diagnosis;
use crate::{
    arguments::Format,
    failure::{Failure, Outcome},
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
    let mut described = Vec::new();
    for group in &arguments.groups {
        let (result, diagnosis) =
            tokio::join!(describe(session, group), Diagnosis::of(session, group));
        described.push(match (result, diagnosis) {
            (Ok(group), diagnosis) => Described { diagnosis, ..group },
            // A consumer can be stuck before it has created its group.
            (Err(_), Some(diagnosis)) if !diagnosis.group_exists => Described {
                group: group.clone(),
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

/// Describes a group, or fails if it does not exist. Brokers report an unknown group as `Dead`.
pub(crate) async fn existing(session: &Session, name: &str) -> Outcome<GroupDescription> {
    let described = session.admin.describe_group(name).await;
    let described =
        described.map_err(|error| Failure::from(error).context(format!("group {name}")))?;
    if described.state == GroupState::Dead && described.members.is_empty() {
        return Err(Failure::not_found(format!("there is no group {name}"))
            .hint("`ottla group list` lists the groups"));
    }
    Ok(described)
}

/// Returns the type of a group, or `None` if it does not exist.
pub(crate) async fn group_type(session: &Session, name: &str) -> Outcome<Option<GroupType>> {
    match session.admin.describe_group(name).await {
        Err(AdminError::Rejected(error)) if error.code == ErrorCode::GroupIdNotFound => Ok(None),
        described => Ok(Some(described?.kind)),
    }
}

type ByPartition<T> = BTreeMap<TopicPartition, T>;

/// Returns a group's committed offsets, or a share group's start offsets and lags.
pub(crate) async fn stored_offsets(
    session: &Session,
    name: &str,
    is_share: bool,
) -> Outcome<(ByPartition<CommittedOffset>, ByPartition<Option<i64>>)> {
    if !is_share {
        return Ok((
            session.admin.group_offsets(name, None).await?,
            BTreeMap::new(),
        ));
    }
    let rows = session
        .admin
        .share_group_offsets(name)
        .await?
        .into_iter()
        .map(|row| {
            let partition = TopicPartition::new(row.topic.as_str(), row.partition);
            (
                (partition.clone(), CommittedOffset::new(row.start_offset)),
                (partition, row.lag),
            )
        });
    Ok(rows.unzip())
}

async fn describe(session: &Session, name: &str) -> Outcome<Described> {
    let group = existing(session, name).await?;
    let (committed, share_lags) =
        stored_offsets(session, name, group.kind == GroupType::Share).await?;
    let readers = readers(&group);
    let mut partitions: BTreeSet<TopicPartition> = committed
        .keys()
        .chain(readers.keys().copied())
        .cloned()
        .collect();
    // Consumers that assign partitions manually (no protocol type) may read only some partitions of
    // a topic, so list a topic's other partitions only for groups that subscribe.
    let reads_whole_topics = !group.protocol_type.is_empty();
    let led = resolve(session, &mut partitions, reads_whole_topics).await?;
    let ends = known_offsets(session, &led, OffsetSpec::Latest).await;
    let uncommitted = ends.keys().filter(|key| !committed.contains_key(key));
    let uncommitted = Vec::from_iter(uncommitted.cloned());
    let starts = known_offsets(session, &uncommitted, OffsetSpec::Earliest).await;
    let rows: Vec<Row> = partitions
        .iter()
        .map(|partition| {
            let reader = readers.get(partition);
            let offset = committed.get(partition);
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
                lag: share_lags.get(partition).copied().unwrap_or(lag),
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
    Ok(Described {
        group: name.to_owned(),
        state: group.state.to_string(),
        r#type: group.kind.to_string(),
        protocol_type: group.protocol_type,
        assignor: group.protocol,
        members: group.members.len(),
        total_lag: (unknown_lag_partitions == 0 && !is_joining).then_some(known_lag),
        known_lag,
        unknown_lag_partitions,
        blocking_transactions: blocking_transactions(session, &rows).await,
        partitions: rows,
        diagnosis: None,
    })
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

/// Returns the `partitions` that have a leader. With `whole_topics`, first extends `partitions`
/// with all other partitions of their topics.
pub(crate) async fn resolve(
    session: &Session,
    partitions: &mut BTreeSet<TopicPartition>,
    whole_topics: bool,
) -> Outcome<Vec<TopicPartition>> {
    let names: BTreeSet<&str> = partitions
        .iter()
        .map(|partition| &*partition.topic)
        .collect();
    let names: Vec<&str> = names.into_iter().collect();
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let metadata = session.admin.describe_topics(Some(&names)).await?;
    for (name, topic) in metadata.topics.iter().filter(|_| whole_topics) {
        let indexes = topic.partitions.keys();
        partitions.extend(indexes.map(|index| TopicPartition::new(&**name, *index)));
    }
    let led = partitions
        .iter()
        .filter(|partition| metadata.leader(partition).is_some());
    Ok(led.cloned().collect())
}

async fn blocking_transactions(session: &Session, rows: &[Row]) -> Vec<Blocking> {
    let behind = rows
        .iter()
        .filter(|row| row.log_end_offset.is_some() && row.lag != Some(0));
    let committed = behind.map(|row| {
        let partition = TopicPartition::new(row.topic.as_str(), row.partition);
        (partition, row.committed_offset)
    });
    let found = session.admin.blocking_transactions(committed.collect());
    let blocking = found.await.into_iter().map(|found| Blocking {
        transactional_id: found.transactional_id,
        start_time_ms: found.start_time_ms,
        partitions: found
            .partitions
            .iter()
            .map(|(key, range)| (format!("{}:{}", key.topic, key.partition), range.start))
            .collect(),
    });
    blocking.collect()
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

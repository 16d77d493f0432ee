//! `group describe` and `group members`: committed offsets, lag and assignments.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use ottla_client::{
    AdminError, CommittedOffset, ErrorCode, GroupDescription, GroupMember, IsolationLevel,
    OffsetSpec, TopicPartition,
};
use serde::Serialize;

use crate::{
    arguments::Format,
    failure::{Failure, Outcome},
    items::or_dash,
    output::{Columns, print, print_json},
    session::Session,
    text::one_line,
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

#[derive(Serialize)]
struct Described {
    group: String,
    state: String,
    r#type: String,
    protocol_type: String,
    assignor: String,
    members: usize,
    total_lag: i64,
    partitions: Vec<Row>,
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
        described.push(describe(session, group).await?);
    }
    if session.format == Format::Json {
        return print_json(&described);
    }
    for (index, group) in described.iter().enumerate() {
        let gap = if index > 0 { "\n" } else { "" };
        print(&format!(
            "{gap}{}  {}, {} members, total lag {}{}, {} protocol\n",
            one_line(&group.group),
            group.state,
            group.members,
            group.total_lag,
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
    }
    Ok(())
}

/// Describes a group, or fails if it does not exist. Brokers report an unknown group as `Dead`.
pub(crate) async fn existing(session: &Session, name: &str) -> Outcome<GroupDescription> {
    let described = session.admin.describe_group(name).await;
    let described =
        described.map_err(|error| Failure::from(error).context(format!("group {name}")))?;
    if described.state == "Dead" && described.members.is_empty() {
        return Err(Failure::not_found(format!("there is no group {name}"))
            .hint("`ottla group list` lists the groups"));
    }
    Ok(described)
}

/// Returns the type of a group, such as "share", or `None` if it does not exist.
pub(crate) async fn group_type(session: &Session, name: &str) -> Outcome<Option<String>> {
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
    let (committed, share_lags) = stored_offsets(session, name, group.kind == "share").await?;
    let mut readers: BTreeMap<&TopicPartition, &GroupMember> = BTreeMap::new();
    for member in &group.members {
        readers.extend(
            member
                .assignment
                .iter()
                .map(|partition| (partition, member)),
        );
    }
    let partitions: BTreeSet<TopicPartition> = committed
        .keys()
        .chain(readers.keys().copied())
        .cloned()
        .collect();
    let ends = ends(session, &partitions).await?;
    let rows: Vec<Row> = partitions
        .iter()
        .map(|partition| {
            let reader = readers.get(partition);
            let offset = committed.get(partition);
            let end = ends.get(partition).copied();
            let lag = offset
                .zip(end)
                .map(|(offset, end)| end.saturating_sub(offset.offset).max(0));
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
    Ok(Described {
        group: name.to_owned(),
        state: group.state,
        r#type: group.kind,
        protocol_type: group.protocol_type,
        assignor: group.protocol,
        members: group.members.len(),
        total_lag: rows
            .iter()
            .filter_map(|row| row.lag)
            .fold(0, i64::saturating_add),
        partitions: rows,
    })
}

/// Returns the latest offsets of the partitions that still exist and have a leader.
async fn ends(
    session: &Session,
    partitions: &BTreeSet<TopicPartition>,
) -> Outcome<BTreeMap<TopicPartition, i64>> {
    let names: BTreeSet<&str> = partitions
        .iter()
        .map(|partition| &*partition.topic)
        .collect();
    let names: Vec<&str> = names.into_iter().collect();
    if names.is_empty() {
        return Ok(BTreeMap::new());
    }
    let metadata = session.admin.describe_topics(Some(&names)).await?;
    let wanted = partitions
        .iter()
        .filter(|partition| metadata.leader(partition).is_some())
        .map(|partition| (partition.clone(), OffsetSpec::Latest))
        .collect();
    let isolation = IsolationLevel::ReadUncommitted;
    let responses = session.admin.list_offsets(wanted, isolation).await;
    let ends = responses
        .into_iter()
        .filter_map(|(partition, response)| Some((partition, response.ok()?.offset?)));
    Ok(ends.collect())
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
            match assignment.is_empty() {
                true => "-".to_owned(),
                false => assignment.join(" "),
            },
        ]);
    }
    columns.print()
}

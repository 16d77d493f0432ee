//! `kafka-consumer-groups --describe`.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use ottla_client::{
    AdminError, BrokerError, CommittedOffset, ErrorCode, GroupDescription, GroupMember,
    GroupResults, GroupState, GroupType, TopicPartition,
};

use super::lookup::{consumer_group, failure_text};
use crate::{
    group::lookup::{ByPartition, log_ends, topics_of},
    items::or_dash,
    scripts::{
        error::{Error, Exception, Result},
        java::{Column, say, table},
        options::Options,
    },
    session::Session,
};

/// The columns that widen to their longest cell.
const GROWING: [&str; 7] = [
    "GROUP",
    "TOPIC",
    "CONSUMER-ID",
    "GROUP-INSTANCE-ID",
    "HOST",
    "COORDINATOR (ID)",
    "CURRENT-ASSIGNMENT",
];

pub(super) async fn run(options: &Options, session: &Session, names: &[String]) -> Result {
    let mut groups = Vec::new();
    let names = Vec::from_iter(names.iter().map(String::as_str));
    for (name, described) in session.admin.describe_groups(&names).await {
        let Some(group) = consumer_group(&name, described)? else {
            // Exit with 0 like Kafka's tool, because users' scripts poll until a group exists.
            let code = ErrorCode::GroupIdNotFound;
            let message = Some(format!("Group {name} not found."));
            let error = Exception::from(AdminError::Rejected(BrokerError { code, message }));
            return say(&failure_text(&error.to_string()));
        };
        groups.push((name, group));
    }
    let is_verbose = options.has("verbose");
    let shows_lag = !options.has("members") && !options.has("state");
    let offsets = Offsets::of(session, if shows_lag { &groups } else { &[] }).await?;
    for (name, group) in &groups {
        if is_verbose
            && (options.has("members") || options.has("state"))
            && group.kind != GroupType::Classic
        {
            return Err(Error::usage(
                "Option --verbose is not supported with --members or --state for a group of the consumer protocol.",
            ));
        }
        match group.state.known() {
            Some(GroupState::Stable) => {}
            Some(GroupState::Empty) => {
                eprintln!("\nConsumer group '{name}' has no active members.")
            }
            Some(GroupState::Dead) => {
                say(&format!("\nError: Consumer group '{name}' does not exist."))?;
                continue;
            }
            _ => eprintln!("\nWarning: Consumer group '{name}' is rebalancing."),
        }
        if options.has("members") {
            members(name, group, is_verbose)?;
        } else if options.has("state") {
            state(session, name, group, is_verbose).await?;
        } else {
            lag(name, group, &offsets, is_verbose)?;
        }
    }
    Ok(())
}

/// Prints a table without the columns named in `hidden`.
fn print(columns: &[Column], hidden: &[&str], growing: &[&str], rows: Vec<Vec<String>>) -> Result {
    let is_shown = |column: &Column| !hidden.contains(&column.0);
    let rows = rows.into_iter().map(|row| {
        let cells = row
            .into_iter()
            .zip(columns)
            .filter(|(_, column)| is_shown(column));
        cells.map(|(cell, _)| cell).collect()
    });
    let shown = Vec::from_iter(columns.iter().copied().filter(is_shown));
    say(&format!(
        "\n{}",
        table(&shown, growing, &Vec::from_iter(rows))
    ))
}

/// The committed offsets of groups, and the ends of the partitions that they read.
struct Offsets {
    committed: GroupResults<ByPartition<CommittedOffset>>,
    ends: ByPartition<i64>,
}

impl Offsets {
    async fn of(session: &Session, groups: &[(String, GroupDescription)]) -> Result<Offsets> {
        let names = Vec::from_iter(groups.iter().map(|(name, _)| name.as_str()));
        let committed = session.admin.offsets_of_groups(&names).await;
        let members = groups.iter().flat_map(|(_, group)| &group.members);
        let assigned = members.flat_map(|member| &member.assignment);
        let partitions = assigned.chain(committed.values().flatten().flat_map(BTreeMap::keys));
        let metadata = topics_of(session, partitions.clone()).await?;
        let ends = log_ends(session, &metadata, partitions).await;
        Ok(Offsets { committed, ends })
    }
}

fn lag(name: &str, group: &GroupDescription, offsets: &Offsets, is_verbose: bool) -> Result {
    let committed = offsets.committed[name].as_ref().map_err(Clone::clone)?;
    let mut members = Vec::from_iter(&group.members);
    members.sort_by_key(|member| Reverse(member.assignment.len()));
    let mut owned: Vec<(&TopicPartition, Option<&GroupMember>)> = Vec::new();
    for member in members {
        owned.extend(
            BTreeSet::from_iter(&member.assignment)
                .into_iter()
                .map(|key| (key, Some(member))),
        );
    }
    let mut partitions = BTreeSet::from_iter(owned.iter().map(|(key, _)| (*key).clone()));
    owned.extend(
        committed
            .keys()
            .filter(|key| partitions.insert((*key).clone()))
            .map(|key| (key, None)),
    );
    if owned.is_empty() {
        return Ok(());
    }
    let rows = owned.into_iter().map(|(key, member)| {
        let committed = committed.get(key);
        let end = offsets.ends.get(key);
        let offset = committed.map(|committed| committed.offset);
        vec![
            name.to_owned(),
            key.topic.to_string(),
            key.partition.to_string(),
            or_dash(committed.and_then(|committed| committed.leader_epoch)),
            or_dash(offset),
            or_dash(end),
            or_dash(
                end.zip(offset)
                    .map(|(end, offset)| end.saturating_sub(offset)),
            ),
            or_dash(member.map(|member| &member.member_id)),
            or_dash(member.map(|member| &member.client_host)),
            or_dash(member.map(|member| &member.client_id)),
        ]
    });
    let columns = [
        ("GROUP", 15),
        ("TOPIC", 15),
        ("PARTITION", 10),
        ("LEADER-EPOCH", 15),
        ("CURRENT-OFFSET", 15),
        ("LOG-END-OFFSET", 15),
        ("LAG", 15),
        ("CONSUMER-ID", 15),
        ("HOST", 15),
        ("CLIENT-ID", 0),
    ];
    let hidden: &[&str] = if is_verbose { &[] } else { &["LEADER-EPOCH"] };
    print(&columns, hidden, &GROWING, rows.collect())
}

fn members(name: &str, group: &GroupDescription, is_verbose: bool) -> Result {
    let rows = group.members.iter().map(|member| {
        vec![
            name.to_owned(),
            member.member_id.clone(),
            member.instance_id.clone().unwrap_or_default(),
            member.client_host.clone(),
            member.client_id.clone(),
            member.assignment.len().to_string(),
            String::new(),
            "-".to_owned(),
            assignment(&member.assignment),
            "-".to_owned(),
            "-".to_owned(),
        ]
    });
    let columns = [
        ("GROUP", 15),
        ("CONSUMER-ID", 15),
        ("GROUP-INSTANCE-ID", 17),
        ("HOST", 15),
        ("CLIENT-ID", 15),
        ("#PARTITIONS", 15),
        // An empty column, because Kafka ends each line with a space unless `--verbose` is given.
        ("", 0),
        ("CURRENT-EPOCH", 15),
        ("CURRENT-ASSIGNMENT", 20),
        ("TARGET-EPOCH", 15),
        ("TARGET-ASSIGNMENT", 20),
    ];
    let mut hidden = if is_verbose {
        vec![""]
    } else {
        vec![
            "CURRENT-EPOCH",
            "CURRENT-ASSIGNMENT",
            "TARGET-EPOCH",
            "TARGET-ASSIGNMENT",
        ]
    };
    if group
        .members
        .iter()
        .all(|member| member.instance_id.is_none())
    {
        hidden.push("GROUP-INSTANCE-ID");
    }
    print(
        &columns,
        &hidden,
        &[&GROWING[..], &["CLIENT-ID"]].concat(),
        rows.collect(),
    )
}

/// Formats partitions as `a:0,1;b:0`.
fn assignment(partitions: &[TopicPartition]) -> String {
    let mut topics = BTreeMap::<&str, Vec<String>>::new();
    for key in BTreeSet::from_iter(partitions) {
        topics
            .entry(&key.topic)
            .or_default()
            .push(key.partition.to_string());
    }
    let mut topics = Vec::from_iter(
        topics
            .iter()
            .map(|(name, numbers)| format!("{name}:{}", numbers.join(","))),
    );
    topics.sort();
    or_dash((!topics.is_empty()).then(|| topics.join(";")))
}

async fn state(
    session: &Session,
    name: &str,
    group: &GroupDescription,
    is_verbose: bool,
) -> Result {
    let id = session.admin.group_coordinator(name).await?;
    let brokers = session.admin.describe_topics(Some(&[])).await?.brokers;
    let address = or_dash(
        brokers
            .get(&id)
            .map(|node| format!("{}:{}", node.host, node.port)),
    );
    let row = vec![
        name.to_owned(),
        format!("{address}  ({id})"),
        or_dash(Some(&group.protocol).filter(|protocol| !protocol.is_empty())),
        group.state.to_string(),
        "-".to_owned(),
        "-".to_owned(),
        group.members.len().to_string(),
    ];
    let columns = [
        ("GROUP", 15),
        ("COORDINATOR (ID)", 25),
        ("ASSIGNMENT-STRATEGY", 20),
        ("STATE", 20),
        ("GROUP-EPOCH", 15),
        ("TARGET-ASSIGNMENT-EPOCH", 25),
        ("#MEMBERS", 0),
    ];
    let hidden: &[&str] = if is_verbose {
        &[]
    } else {
        &["GROUP-EPOCH", "TARGET-ASSIGNMENT-EPOCH"]
    };
    print(&columns, hidden, &GROWING, vec![row])
}

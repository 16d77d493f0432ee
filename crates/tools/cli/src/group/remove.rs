//! `group delete`, `group delete-offsets` and `group remove-member`.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use ottla_client::{CommittedOffset, GroupType, MemberToRemove, TopicPartition};
use serde_json::{Value, json};

use super::lookup::{existing, group_type, stored_offsets};
use crate::{
    confirm::Confirm,
    failure::{Failure, Outcome},
    items::{TopicSlice, show_slices},
    output::{Details, Report},
    pattern::Selection,
    session::Session,
    text::counted,
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ottla group delete billing shipping\n  \
    ottla group delete 'test-*'\n      list the matching groups, and ask for confirmation")]
pub(crate) struct DeleteArguments {
    /// Group ids, globs or '/regexes/'
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    #[command(flatten)]
    confirm: Confirm,
}

pub(crate) async fn delete(session: &Session, arguments: &DeleteArguments) -> Outcome {
    let list = async || Ok(session.admin.list_groups().await?.into_keys().collect());
    let selection = Selection::expand(&arguments.groups, list).await?;
    selection.require_matches("group")?;
    let action = format!(
        "delete {} with all committed offsets",
        selection.preview("group")
    );
    arguments.confirm.require(&action)?;
    let mut report = Report::new(session.format);
    let names = Vec::from_iter(selection.names.iter().map(String::as_str));
    let offsets = offsets_for_report(session, &names).await;
    let mut results = session.admin.delete_groups(&names).await;
    for (group, result) in names.iter().filter_map(|name| results.remove_entry(*name)) {
        let result = result.map(|()| details(offsets.get(&group)));
        report.add_detailed(group, "deleted", result);
    }
    report.end()
}

type Offsets = BTreeMap<TopicPartition, CommittedOffset>;

/// Returns the offsets of groups of any type. Omits a group if they cannot be read.
async fn offsets_for_report(session: &Session, names: &[&str]) -> BTreeMap<String, Offsets> {
    let session = session.for_report();
    let groups = session.admin.describe_groups(names).await;
    let stored = stored_offsets(&session, &groups).await.into_iter();
    let known = stored.filter_map(|(name, stored)| Some((name, stored.ok()?.offsets)));
    known.collect()
}

/// Reports deleted offsets with their values, so that they can be set again.
fn details(deleted: Option<&Offsets>) -> Details {
    let rows = || deleted.into_iter().flatten();
    let lines = rows().map(|(partition, old)| format!("{partition}: was at {}", old.offset));
    let partitions = rows().map(|(partition, old)| to_json(partition, Some(old.offset)));
    Details {
        summary: match deleted {
            Some(deleted) => counted(deleted.len(), "offset"),
            None => "its offsets could not be read".to_owned(),
        },
        lines: lines.collect(),
        fields: json!({"partitions": deleted.map(|_| Vec::from_iter(partitions))}),
    }
}

fn to_json(partition: &TopicPartition, old_offset: Option<i64>) -> Value {
    json!({
        "topic": &*partition.topic,
        "partition": partition.partition,
        "old_offset": old_offset,
    })
}

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  ottla group delete-offsets billing orders\n  \
    ottla group delete-offsets billing orders:0,1"
)]
pub(crate) struct DeleteOffsetsArguments {
    /// Group id
    #[arg(value_name = "GROUP")]
    group: String,
    /// Topics or partitions, as TOPIC or TOPIC:0,1
    #[arg(required = true, value_name = "TOPIC[:PARTITIONS]")]
    slices: Vec<TopicSlice>,
    #[command(flatten)]
    confirm: Confirm,
}

pub(crate) async fn offsets(session: &Session, arguments: &DeleteOffsetsArguments) -> Outcome {
    let group = arguments.group.as_str();
    let action = format!(
        "delete the offsets of {group} for {}",
        show_slices(&arguments.slices)
    );
    arguments.confirm.require(&action)?;
    if group_type(session, group).await? == Some(GroupType::Share) {
        return share_offsets(session, arguments).await;
    }
    // Select partitions from the committed offsets rather than from metadata, so that offsets of
    // deleted topics can be removed too.
    let committed = session.admin.group_offsets(group, None).await?;
    let mut partitions = BTreeSet::new();
    for slice in &arguments.slices {
        match &slice.partitions {
            Some(numbers) => partitions.extend(
                numbers
                    .iter()
                    .map(|number| TopicPartition::new(slice.topic.as_str(), *number)),
            ),
            None => partitions.extend(
                committed
                    .keys()
                    .filter(|partition| *partition.topic == *slice.topic)
                    .cloned(),
            ),
        }
    }
    if partitions.is_empty() {
        return Err(
            Failure::not_found(format!("{group} has no offsets for these topics"))
                .hint(format!("`ottla group describe {group}` shows its offsets")),
        );
    }
    let partitions: Vec<TopicPartition> = partitions.into_iter().collect();
    let results = session
        .admin
        .delete_group_offsets(group, &partitions)
        .await
        .map_err(|error| Failure::from(error).context(format!("group {group}")))?;
    let mut report = Report::new(session.format);
    for (partition, result) in results {
        let old = committed.get(&partition).map(|old| old.offset);
        let details = Details {
            summary: old.map_or("there was none".to_owned(), |old| format!("was at {old}")),
            lines: Vec::new(),
            fields: to_json(&partition, old),
        };
        let result = result.map(|()| details);
        report.add_detailed(partition.to_string(), "offset deleted", result);
    }
    for slice in &arguments.slices {
        if !partitions
            .iter()
            .any(|partition| *partition.topic == *slice.topic)
        {
            let failure = Failure::not_found(format!("{group} has no offsets for this topic"));
            report.add(&slice.topic, "", Err(failure));
        }
    }
    report.end()
}

async fn share_offsets(session: &Session, arguments: &DeleteOffsetsArguments) -> Outcome {
    if arguments
        .slices
        .iter()
        .any(|slice| slice.partitions.is_some())
    {
        return Err(
            Failure::failed("a share group's offsets are deleted for whole topics")
                .hint("omit the partition numbers"),
        );
    }
    let topics: Vec<&str> = arguments
        .slices
        .iter()
        .map(|slice| slice.topic.as_str())
        .collect();
    let mut report = Report::new(session.format);
    let group = &arguments.group;
    let stored = offsets_for_report(session, &[group]).await.remove(group);
    let results = session
        .admin
        .delete_share_group_offsets(group, &topics)
        .await;
    for (topic, result) in
        results.map_err(|error| Failure::from(error).context(format!("group {group}")))?
    {
        let mut deleted = stored.clone();
        if let Some(deleted) = &mut deleted {
            deleted.retain(|partition, _| *partition.topic == *topic);
        }
        let result = result.map(|()| details(deleted.as_ref()));
        report.add_detailed(topic, "offsets deleted", result);
    }
    report.end()
}

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  ottla group remove-member billing --instance billing-1\n  \
    ottla group remove-member billing --all"
)]
#[command(group = clap::ArgGroup::new("who").required(true).multiple(true))]
pub(crate) struct RemoveArguments {
    /// Group id
    #[arg(value_name = "GROUP")]
    group: String,
    /// Remove the member with this member id (repeatable)
    #[arg(long = "member", value_name = "ID", group = "who")]
    members: Vec<String>,
    /// Remove the static member with this group.instance.id (repeatable)
    #[arg(long = "instance", value_name = "ID", group = "who")]
    instances: Vec<String>,
    /// Remove all members
    #[arg(long, group = "who")]
    all: bool,
    /// Reason to send to the group coordinator
    #[arg(long, value_name = "TEXT", default_value = "removed by an operator")]
    reason: String,
}

pub(crate) async fn members(session: &Session, arguments: RemoveArguments) -> Outcome {
    let group = arguments.group.as_str();
    let mut wanted: BTreeSet<MemberToRemove> = BTreeSet::new();
    wanted.extend(arguments.members.into_iter().map(MemberToRemove::Member));
    wanted.extend(
        arguments
            .instances
            .into_iter()
            .map(MemberToRemove::Instance),
    );
    if arguments.all {
        let described = existing(session, group).await?;
        if described.members.is_empty() {
            return Err(Failure::not_found(format!("{group} has no members")));
        }
        wanted.extend(
            described
                .members
                .into_iter()
                .map(|member| match member.instance_id {
                    Some(instance) => MemberToRemove::Instance(instance),
                    None => MemberToRemove::Member(member.member_id),
                }),
        );
    }
    let wanted: Vec<MemberToRemove> = wanted.into_iter().collect();
    let results = session
        .admin
        .remove_members(group, &wanted, &arguments.reason)
        .await
        .map_err(|error| Failure::from(error).context(format!("group {group}")))?;
    let mut report = Report::new(session.format);
    for (member, result) in results {
        let name = match member {
            MemberToRemove::Member(id) => id,
            MemberToRemove::Instance(id) => id,
        };
        // Here UNKNOWN_MEMBER_ID only means that the member is already gone.
        let result = result.map_err(|rejection| match rejection.code {
            ottla_client::ErrorCode::UnknownMemberId => Failure::not_found("not in the group"),
            _ => rejection.into(),
        });
        report.add(name, "removed", result);
    }
    report.end()
}

//! Describes controller commands for the audit log.
//!
//! Commands can hold secrets, so each description selects its fields. Broker config values are
//! omitted unless the key is known and not sensitive.

use ottla_config::dynamic_key;
use ottla_events::Subject;
use ottla_metadata::{
    AlterConfigOp, BalanceCommand, BrokerFlag, Command, ConfigAlteration, ConfigResource,
    CopiedAccess, Deletion, Image, ImportTarget, MirrorChange, MirrorCommand, MirrorOptions,
    QuorumCommand, QuotaAlteration, ScramChange, TopicRef,
};

/// Returns one description per item of a command, in the order of its results.
pub(crate) fn describe(command: &Command, image: &Image) -> Vec<String> {
    fn each<T>(items: &[T], describe: impl Fn(&T) -> String) -> Vec<String> {
        items.iter().map(describe).collect()
    }
    match command {
        Command::CreateTopics { topics, .. } => each(topics, |topic| {
            let configs = topic.configs.iter();
            let configs = configs.map(|(key, value)| format!(", {key}={}", quoted(value)));
            format!("create topic {}{}", topic.name, String::from_iter(configs))
        }),
        Command::DeleteTopics { topics } => each(topics, |item| match &item.topic {
            TopicRef::Name(name) => format!("delete topic {name}"),
            TopicRef::Id(id) => format!(
                "delete topic {} with id {id}",
                image.topic_name(*id).unwrap_or("?")
            ),
        }),
        Command::UndeleteTopic(deletion, _) => {
            vec![format!("undelete {}", deleted(image, deletion))]
        }
        Command::PurgeTopics(all) => each(all, |one| format!("purge {}", deleted(image, one))),
        Command::CreatePartitions { topics, .. } => each(topics, |topic| {
            format!("grow topic {} to {} partitions", topic.name, topic.count)
        }),
        Command::ImportStrays { target, .. } => {
            let name = match target {
                ImportTarget::Topic(topic) => &topic.name,
                ImportTarget::Partitions(topic) => &topic.name,
            };
            vec![format!("import stray partitions into topic {name}")]
        }
        Command::AlterConfigs { alterations, .. } => each(alterations, configs),
        Command::CreateAcls(acls) => each(acls, |acl| format!("create ACL {acl}")),
        Command::DeleteAcls(filters) => each(filters, |filter| {
            format!("delete the ACLs that match a filter: {filter:?}")
        }),
        Command::AlterQuotas(alterations) => each(alterations, quotas),
        Command::AlterScram { changes, .. } => each(changes, |(user, change)| {
            let verb = if matches!(change, ScramChange::Delete(_)) {
                "delete"
            } else {
                "set"
            };
            format!("{verb} a SCRAM credential of user {user}")
        }),
        Command::AlterPartitionReassignments { reassignments, .. } => each(reassignments, |item| {
            let topic = &item.topic;
            let partition = item.partition;
            match &item.replicas {
                Some(replicas) => format!(
                    "reassign {topic}-{partition} to {}",
                    each(replicas, ToString::to_string).join(",")
                ),
                None => format!("cancel the reassignment of {topic}-{partition}"),
            }
        }),
        Command::ElectLeaders { request } => vec![format!("elect leaders: {request:?}")],
        Command::UpdateFeatures { levels, .. } => {
            let levels = levels
                .iter()
                .map(|(name, level)| format!(" {name}={level}"));
            vec![format!("finalize{}", String::from_iter(levels))]
        }
        Command::Mirror(MirrorCommand { name, change, .. }) => vec![match change {
            MirrorChange::Create(options) => {
                format!("create mirror {name}: {}", mirror_options(options))
            }
            MirrorChange::SetOptions(options) => {
                format!("alter mirror {name}: {}", mirror_options(options))
            }
            MirrorChange::SetState(state) => format!("set mirror {name} to {state:?}"),
            MirrorChange::AcceptGaps => format!("accept the gaps of mirror {name}"),
            MirrorChange::Delete(_) => format!("delete mirror {name}"),
            _ => format!("alter mirror {name}"),
        }],
        Command::UnregisterBroker { broker_id } => vec![format!("unregister broker {broker_id}")],
        Command::Balance(BalanceCommand::SetFlag {
            broker_id,
            flag,
            is_set,
        }) => vec![match (flag, is_set) {
            (BrokerFlag::Maintenance, true) => {
                format!("begin the maintenance of broker {broker_id}")
            }
            (BrokerFlag::Maintenance, false) => {
                format!("end the maintenance of broker {broker_id}")
            }
            (_, true) => format!("decommission broker {broker_id}"),
            (_, false) => format!("cancel the decommission of broker {broker_id}"),
        }],
        Command::Balance(BalanceCommand::SetReplicationFactor {
            topic_id, factor, ..
        }) => {
            let name = image.topic_name(*topic_id).unwrap_or("?");
            vec![format!(
                "set the replication factor of topic {name} to {factor}"
            )]
        }
        Command::Balance(BalanceCommand::ForceDecommission(broker_id)) => {
            vec![format!(
                "decommission broker {broker_id}, lowering replication factors as needed"
            )]
        }
        Command::Balance(BalanceCommand::Adopt(topics)) => {
            vec![format!("hand {} topics over to the balancer", topics.len())]
        }
        Command::Quorum(QuorumCommand::AddVoter {
            node_id, address, ..
        }) => vec![format!("add voter {node_id} at {address}")],
        Command::Quorum(QuorumCommand::RemoveVoter { node_id, .. }) => {
            vec![format!("remove voter {node_id}")]
        }
        Command::Quorum(QuorumCommand::Unregister(node_id)) => {
            vec![format!("unregister controller {node_id}")]
        }
        _ => vec!["change the cluster metadata".to_owned()],
    }
}

/// Returns the resource that each item of a command changes. The list is empty if the command is
/// about the whole cluster.
pub(crate) fn subjects(command: &Command, image: &Image) -> Vec<Subject> {
    fn each<T>(items: &[T], subject: impl Fn(&T) -> Subject) -> Vec<Subject> {
        items.iter().map(subject).collect()
    }
    let topic = |name: &str| Subject::Topic(name.to_owned());
    let soft_deleted = |deletion: &Deletion| {
        image
            .soft_deleted(*deletion)
            .map_or(Subject::Cluster, |deleted| topic(&deleted.name))
    };
    match command {
        Command::CreateTopics { topics, .. } => each(topics, |request| topic(&request.name)),
        Command::CreatePartitions { topics, .. } => each(topics, |request| topic(&request.name)),
        Command::DeleteTopics { topics } => each(topics, |request| match &request.topic {
            TopicRef::Name(name) => topic(name),
            TopicRef::Id(id) => image.topic_name(*id).map_or(Subject::Cluster, topic),
        }),
        Command::UndeleteTopic(deletion, _) => vec![soft_deleted(deletion)],
        Command::PurgeTopics(all) => each(all, soft_deleted),
        Command::ImportStrays { target, .. } => vec![match target {
            ImportTarget::Topic(request) => topic(&request.name),
            ImportTarget::Partitions(request) => topic(&request.name),
        }],
        Command::AlterConfigs { alterations, .. } => {
            each(alterations, |alteration| match &alteration.resource {
                ConfigResource::Topic(name) => topic(name),
                ConfigResource::Group(id) => Subject::Group(id.clone()),
                _ => Subject::Cluster,
            })
        }
        Command::AlterPartitionReassignments { reassignments, .. } => {
            each(reassignments, |reassignment| topic(&reassignment.topic))
        }
        Command::Balance(BalanceCommand::SetReplicationFactor { topic_id, .. }) => {
            Vec::from_iter(image.topic_name(*topic_id).map(topic))
        }
        _ => Vec::new(),
    }
}

/// Describes a mirror's options for the audit log. The values of its client properties are hidden,
/// except those that determine where and how the credentials are sent.
fn mirror_options(options: &MirrorOptions) -> String {
    let access = match options.access() {
        CopiedAccess::Nothing => "none",
        CopiedAccess::TopicAcls => "the ACLs of its topics",
        CopiedAccess::Everything => "all",
    };
    let mut items = vec![
        quoted(&options.bootstrap.join(",")),
        format!("controllers={}", quoted(&options.controllers.join(","))),
        format!(
            "topics={}",
            quoted(options.topics.as_deref().unwrap_or(".*"))
        ),
        format!("copied access={access}"),
        format!("throttle={}", options.throttle.unwrap_or(0)),
    ];
    for (key, value) in &options.properties {
        const PUBLIC: [&str; 5] = [
            ".identification.algorithm",
            "security.protocol",
            "sasl.mechanism",
            ".location",
            ".endpoint.url",
        ];
        let is_public = PUBLIC.iter().any(|suffix| key.ends_with(suffix));
        let shown = if is_public { &value.0[..] } else { b"[hidden]" };
        // Omit keys without a dot. They may be lines of a private key that were parsed as config
        // keys because a continuation backslash was missing.
        if key.contains('.') {
            items.push(quoted(&format!("{key}={}", String::from_utf8_lossy(shown))));
        }
    }
    items.join(", ")
}

fn deleted(image: &Image, deletion: &Deletion) -> String {
    let name = image
        .soft_deleted(*deletion)
        .map_or("?", |topic| &topic.name);
    format!("topic {name} with id {}", deletion.topic_id)
}

fn configs(ConfigAlteration { resource, ops }: &ConfigAlteration) -> String {
    let ops = ops
        .iter()
        .filter(|(key, _)| key != ottla_metadata::GROUP_CONFIG_OWNER);
    let changes = ops.map(|(key, op)| {
        let (sign, value) = match op {
            AlterConfigOp::Delete => return format!("delete {}", quoted(key)),
            AlterConfigOp::Set(value) => ("=", value),
            AlterConfigOp::Append { value, .. } => ("+=", value),
            AlterConfigOp::Subtract { value, .. } => ("-=", value),
        };
        let is_public = matches!(
            resource,
            ConfigResource::Topic(_) | ConfigResource::Group(_) | ConfigResource::ClientMetrics(_)
        ) || dynamic_key(key).is_some_and(|key| !key.is_sensitive());
        let value = if is_public { value } else { "[hidden]" };
        format!("{}{sign}{}", quoted(key), quoted(value))
    });
    let resource = match resource {
        ConfigResource::Topic(name) => format!("topic {name}"),
        ConfigResource::Group(id) => format!("group {id:?}"),
        ConfigResource::ClientMetrics(name) => format!("subscription {name:?}"),
        ConfigResource::Broker(id) => format!("broker {id}"),
        ConfigResource::ClusterDefault => "all brokers".to_owned(),
        other => format!("{other:?}"),
    };
    format!(
        "alter configs of {resource}: {}",
        Vec::from_iter(changes).join(", ")
    )
}

/// Quotes text that contains `, `, which could otherwise be mistaken for several items of a list.
fn quoted(text: &str) -> String {
    if text.contains(", ") {
        format!("{text:?}")
    } else {
        text.to_owned()
    }
}

fn quotas(QuotaAlteration { entity, values }: &QuotaAlteration) -> String {
    let changes = values.iter().map(|(kind, value)| match value {
        Some(value) => format!("{}={}", kind.name(), value.get()),
        None => format!("delete {}", kind.name()),
    });
    format!(
        "alter quotas of {entity}: {}",
        Vec::from_iter(changes).join(", ")
    )
}

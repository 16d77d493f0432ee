//! Reads the source's configs, ACLs and quotas, and leaves out what cannot work here.
//!
//! Each ACL is narrowed to the topics that are copied, so that a mirror of one topic grants nothing
//! on the others. Group ACLs are not narrowed to the source's current groups, because the metadata
//! would change with every new group.

use std::{collections::BTreeMap, sync::Arc};

use ottla_access::{
    Acl, Operation, PatternType, Permission, QuotaEntity, QuotaError, QuotaKind, ResourceType,
};
use ottla_broker::ClusterConfigs;
use ottla_client::{AdminError, ConfigEntry, ConfigResource as Resource, RequestError};
use ottla_config::{
    DEAD_LETTER_CREATION, DEAD_LETTER_PREFIX, DEAD_LETTER_TOPIC, GroupSettings,
    REMOTE_STORAGE_ENABLE, ServerConfig, check_group_config, check_topic_config, group_key,
    is_copied, is_less_durable,
};
use ottla_metadata::{ConfigResource, CopiedAccess, Image, Setting, SettingValue, Settings};
use ottla_types::validate_topic_name;

use crate::{
    context::{Context, MirrorError},
    durability::{Treatment, WeakSettings},
    enforcement::source_acls,
    source::{Listing, Source, is_data},
};

/// Values of `config_source` in Kafka's DescribeConfigs response.
const OF_TOPIC: i8 = 1;
pub(crate) const BY_DEFAULT: i8 = 5;
const OF_GROUP: i8 = 8;
const RESOURCES_PER_REQUEST: usize = 200;
/// The replication factor of a copy, if the cluster has enough brokers and no higher default.
const REPLICAS: usize = 3;
/// The maximum number of ACLs after narrowing them to the copied topics. A prefixed or wildcard ACL
/// becomes one ACL for each topic that it matches.
const NARROWED_ACLS_MAX: usize = 100_000;

type Configs = BTreeMap<String, String>;

/// The properties of this cluster that decide which of the source's settings it needs. The default
/// value stands for an unknown cluster, as in a survey.
#[derive(Default)]
pub(crate) struct Target {
    defaults: Configs,
    cluster_configs: Configs,
    lacks_bucket: bool,
    server: Option<Arc<ServerConfig>>,
    image: Option<Arc<Image>>,
}

impl Target {
    pub(crate) fn of(cx: &Context) -> Target {
        let image = cx.broker.image();
        let cluster = image.configs_of(&ConfigResource::ClusterDefault);
        // A copy on fewer brokers may get more replicas later, so a `min.insync.replicas` that is
        // stored now must be durable enough for those.
        let entries = ClusterConfigs::new(&image, &cx.server)
            .describe_topic(None, REPLICAS)
            .into_iter();
        Target {
            defaults: entries
                .filter_map(|entry| Some((entry.name, entry.value?)))
                .collect(),
            cluster_configs: cluster.cloned().unwrap_or_default(),
            lacks_bucket: cx.server.remote.is_none(),
            server: Some(Arc::clone(&cx.server)),
            image: Some(image),
        }
    }

    /// Returns `default.replication.factor` if it is higher than a copy's usual replication factor.
    pub(crate) fn replication_factor(&self) -> Option<i16> {
        let dynamic = self.cluster_configs.get("default.replication.factor");
        let dynamic = dynamic.and_then(|value| value.trim().parse().ok());
        let factor = dynamic.or(self.server.as_ref()?.topics.default_replication_factor)?;
        (usize::try_from(factor).ok()? > REPLICAS).then_some(factor)
    }

    /// Returns notices for the source's topics that have fewer replicas than a new copy gets.
    pub(crate) fn replication_notices(&self, listing: &Listing) -> Vec<String> {
        let brokers = self.image.as_ref().map(|image| image.brokers.len());
        let wanted = match self.replication_factor() {
            Some(factor) => factor.unsigned_abs().into(),
            None => REPLICAS.min(brokers.unwrap_or(REPLICAS)),
        };
        let mut weak = WeakSettings::default();
        for (name, topic) in listing.topics.iter().filter(|(name, _)| is_data(name)) {
            let counts = topic.partitions.values().map(|each| each.replicas.len());
            if let Some(count) = counts.min().filter(|count| *count < wanted) {
                let setting = format!("the replication factor {count}");
                weak.add(Treatment::NotCopied, setting, name);
            }
        }
        weak.notices().collect()
    }

    /// Returns what happens to a config of `topic` that is less durable than this cluster's
    /// default, or `None` for any other config.
    fn treatment(&self, topic: &str, key: &str, value: &str) -> Option<Treatment> {
        let default = self.defaults.get(key).map(String::as_str);
        is_less_durable(key, value, default).then(|| {
            let resource = ConfigResource::Topic(topic.to_owned());
            let image = self.image.as_ref();
            match image.and_then(|image| image.configs_of(&resource)?.get(key)) {
                Some(stored) if stored == value => Treatment::Kept,
                _ => Treatment::NotCopied,
            }
        })
    }

    /// Returns what this cluster lacks to write dead letters to `topic`, if the mirror copies
    /// `topics`. `None` if nothing is missing.
    fn dead_letter_obstacle(&self, topic: &str, topics: &[&str]) -> Option<String> {
        let (prefix, creates) = self.server.as_ref().map_or(("dlq.", false), |server| {
            let own = GroupSettings::new(None, None, Some(&self.cluster_configs), server);
            (own.text(DEAD_LETTER_PREFIX), own.flag(DEAD_LETTER_CREATION))
        });
        if !topic.starts_with(prefix) {
            return Some(format!("{DEAD_LETTER_PREFIX} to admit topic {topic}"));
        }
        (!creates && !topics.contains(&topic))
            .then(|| format!("topic {topic}, which is not copied, or {DEAD_LETTER_CREATION}=true"))
    }

    fn needs(&self, key: &str, entry: &ConfigEntry) -> bool {
        let differs = match self.defaults.get(key) {
            Some(own) => entry.value.as_ref() != Some(own),
            None => entry.source != BY_DEFAULT,
        };
        is_copied(key, entry.source == OF_TOPIC, differs)
    }
}

/// Returns all of the source's settings except the SCRAM users, and a notice for each setting that
/// is left out. Configs are read for `topics`. ACLs are read for `copies`, which also includes
/// topics that are yet to be copied, or that the source no longer has.
pub(crate) async fn read(
    source: &Source,
    target: &Target,
    topics: &[&str],
    copies: &[&str],
) -> Result<(Settings, Vec<String>), MirrorError> {
    let topics = Vec::from_iter(topics.iter().copied().filter(|topic| is_data(topic)));
    let (configs, mut notices) = topic_configs(source, target, &topics).await?;
    let mut settings = Settings::new();
    for (topic, configs) in configs {
        add_configs(&mut settings, &ConfigResource::Topic(topic), configs);
    }
    read_groups(source, target, &topics, &mut settings, &mut notices).await?;
    settings.extend(copied_acls(source, copies, &mut notices).await?);
    match source.options.access() {
        CopiedAccess::Nothing => {}
        CopiedAccess::TopicAcls => {
            if source
                .client
                .quotas()
                .await
                .is_ok_and(|quotas| !quotas.is_empty())
            {
                notices.push("the quotas are not copied without --all-access".to_owned());
            }
        }
        CopiedAccess::Everything => read_quotas(source, &mut settings, &mut notices).await?,
    }
    Ok((settings, notices))
}

fn add_configs(settings: &mut Settings, resource: &ConfigResource, configs: Configs) {
    let setting = |(key, value)| {
        (
            Setting::Config(resource.clone(), key),
            SettingValue::Config(value),
        )
    };
    settings.extend(configs.into_iter().map(setting));
}

pub(crate) async fn topic_configs(
    source: &Source,
    target: &Target,
    topics: &[&str],
) -> Result<(BTreeMap<String, Configs>, Vec<String>), MirrorError> {
    let resources = Vec::from_iter(
        topics
            .iter()
            .map(|topic| Resource::Topic((*topic).to_owned())),
    );
    let mut all = BTreeMap::new();
    let mut notices = Vec::new();
    let mut weak = WeakSettings::default();
    for (topic, entries) in describe(source, &resources).await? {
        let mut configs = Configs::new();
        let mut skip =
            |reason: &str| notices.push(format!("not copied for the topic {topic}: {reason}"));
        for (key, entry) in entries
            .into_iter()
            .filter(|(key, entry)| target.needs(key, entry))
        {
            let Some(value) = entry.value else { continue };
            let is_tiering = key.starts_with("remote.") || key.starts_with("local.retention.");
            match check_topic_config(&key, &value) {
                Ok(()) if is_tiering && target.lacks_bucket => {
                    if key == REMOTE_STORAGE_ENABLE && value == "true" {
                        skip("tiering, because this cluster has no bucket");
                    }
                }
                Ok(()) => {
                    let treatment = target.treatment(&topic, &key, &value);
                    if let Some(treatment) = treatment {
                        weak.add(treatment, format!("{key}={value}"), &topic);
                    }
                    if treatment != Some(Treatment::NotCopied) {
                        configs.insert(key, value);
                    }
                }
                Err(error) => skip(&error.to_string()),
            }
        }
        all.insert(topic, configs);
    }
    Ok((all, weak.notices().chain(notices).collect()))
}

/// Returns the configs of topics or groups, by name.
pub(crate) async fn describe(
    source: &Source,
    resources: &[Resource],
) -> Result<Vec<(String, BTreeMap<String, ConfigEntry>)>, MirrorError> {
    let mut all = Vec::new();
    for part in resources.chunks(RESOURCES_PER_REQUEST) {
        let described = source.client.describe_configs_of(part).await;
        for (resource, result) in
            described.map_err(|error| MirrorError::of_source("describe configs", &error))?
        {
            if let Resource::Topic(name) | Resource::Group(name) = resource {
                let action = format!("describe the configs of {name}");
                all.push((
                    name,
                    result.map_err(|error| MirrorError::of_source(&action, &error.into()))?,
                ));
            }
        }
    }
    Ok(all)
}

async fn read_groups(
    source: &Source,
    target: &Target,
    topics: &[&str],
    settings: &mut Settings,
    notices: &mut Vec<String>,
) -> Result<(), MirrorError> {
    let mut resources = match source.client.list_config_resources().await {
        Err(AdminError::Request(RequestError::UnsupportedVersion { .. })) => return Ok(()),
        Err(AdminError::Rejected(error)) if !error.code.is_retriable() => {
            notices.push(format!("group configs are not copied: {error}"));
            return Ok(());
        }
        listed => {
            listed.map_err(|error| MirrorError::of_source("list the group configs", &error))?
        }
    };
    if resources
        .iter()
        .any(|resource| matches!(resource, Resource::ClientMetrics(_)))
    {
        notices.push("subscriptions to client metrics are not copied".to_owned());
    }
    resources.retain(|resource| matches!(resource, Resource::Group(_)));
    for (group, entries) in describe(source, &resources).await? {
        let mut configs = Configs::new();
        for (key, entry) in entries
            .into_iter()
            .filter(|(_, entry)| entry.source == OF_GROUP)
        {
            let Some(value) = entry.value else { continue };
            let checked = match (&target.server, group_key(&key)) {
                (Some(server), _) => {
                    check_group_config(&key, &value, server).map_err(|error| error.to_string())
                }
                (None, Some(known)) => known.check(&value).map_err(|error| error.to_string()),
                (None, None) => Err(format!("{key}: unknown group config")),
            };
            match checked {
                Ok(()) => drop(configs.insert(key, value)),
                Err(reason) => notices.push(format!("not copied for the group {group}: {reason}")),
            }
        }
        let dead = configs
            .get(DEAD_LETTER_TOPIC)
            .filter(|topic| !topic.is_empty());
        if let Some(obstacle) = dead.and_then(|topic| target.dead_letter_obstacle(topic, topics)) {
            notices.push(format!(
                "the dead letters of the group {group} need {obstacle}"
            ));
        }
        add_configs(settings, &ConfigResource::Group(group), configs);
    }
    Ok(())
}

/// Returns the ACL that stops all producers of a topic, except super users.
fn write_block(topic: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        resource_name: topic.to_owned(),
        pattern_type: PatternType::Literal,
        principal: "User:*".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Write,
        permission: Permission::Deny,
    }
}

/// Returns the ACLs that this cluster should have for a mirror of `topics`.
pub(crate) async fn copied_acls(
    source: &Source,
    topics: &[&str],
    notices: &mut Vec<String>,
) -> Result<Settings, MirrorError> {
    let acls = match source.options.access() {
        CopiedAccess::Nothing => Vec::new(),
        CopiedAccess::TopicAcls => narrow(&read_acls(source, notices).await?, topics, notices)?,
        CopiedAccess::Everything => read_acls(source, notices).await?,
    };
    Ok(acls
        .into_iter()
        .map(|acl| (Setting::Acl(acl), SettingValue::Acl))
        .collect())
}

/// Returns ACLs that have the same effect on `topics`, and none on any other resource.
fn narrow(
    acls: &[Acl],
    topics: &[&str],
    notices: &mut Vec<String>,
) -> Result<Vec<Acl>, MirrorError> {
    // The names come from the source, and in an ACL the invalid name `*` would cover every topic.
    let mut topics = topics.to_vec();
    topics.retain(|topic| is_data(topic) && validate_topic_name(topic).is_ok());
    let mut narrowed = Vec::new();
    let mut reaching_further = 0;
    for acl in acls {
        let is_covered =
            |topic: &&&str| acl.resource_type == ResourceType::Topic && acl.covers(topic);
        narrowed.extend(topics.iter().filter(is_covered).map(|topic| Acl {
            resource_name: (*topic).to_owned(),
            pattern_type: PatternType::Literal,
            ..acl.clone()
        }));
        reaching_further += usize::from(narrowed.last() != Some(acl));
        if narrowed.len() > NARROWED_ACLS_MAX {
            return Err(MirrorError::Refused(format!(
                "the copied topics would need over {NARROWED_ACLS_MAX} ACLs: use --all-access"
            )));
        }
    }
    if reaching_further > 0 {
        notices.push(format!(
            "only rights on the copied topics are copied, and none on groups, transactional ids, \
             other topics or the cluster ({reaching_further} of the ACLs): --all-access copies them"
        ));
    }
    Ok(narrowed)
}

async fn read_acls(source: &Source, notices: &mut Vec<String>) -> Result<Vec<Acl>, MirrorError> {
    let mut usable = Vec::new();
    for acl in source_acls(source).await?.unwrap_or_default() {
        // Do not copy an ACL that denies all writes: operators use it to stop the producers on the
        // source, which then move to this cluster.
        let is_block = acl == write_block(&acl.resource_name);
        match acl.validate().and(acl.check_host()) {
            Ok(()) if is_block => {
                notices.push(format!("the ACL {acl} is not copied: it stops all writers"))
            }
            Ok(()) => usable.push(acl),
            Err(reason) => notices.push(format!("the ACL {acl} is not copied: {reason}")),
        }
    }
    Ok(usable)
}

async fn read_quotas(
    source: &Source,
    settings: &mut Settings,
    notices: &mut Vec<String>,
) -> Result<(), MirrorError> {
    let quotas = source.client.quotas().await;
    for (parts, values) in
        quotas.map_err(|error| MirrorError::of_source("list the quotas", &error))?
    {
        let parts = Vec::from_iter(
            parts
                .iter()
                .map(|(entity_type, name)| (entity_type.as_str(), name.as_deref())),
        );
        for (key, value) in values {
            let parse = || {
                let entity = QuotaEntity::from_components(&parts)?;
                let kind = key.parse::<QuotaKind>()?;
                Ok::<_, QuotaError>((
                    Setting::Quota(entity, kind),
                    SettingValue::Quota(kind.value(value)?),
                ))
            };
            match parse() {
                Ok((setting, value)) => drop(settings.insert(setting, value)),
                Err(reason) => notices.push(format!(
                    "the quota {key} of {parts:?} is not copied: {reason}"
                )),
            }
        }
    }
    Ok(())
}

/// Describes a setting that has another value here than on the source.
pub(crate) fn differs(image: &Image, setting: &Setting) -> Option<String> {
    let what = match setting {
        Setting::Config(ConfigResource::Topic(topic), key) => {
            image.mirrored.get(image.topic_ids.get(topic)?)?;
            format!("{key} of the topic {topic}")
        }
        Setting::Config(ConfigResource::Group(group), key) => format!("{key} of the group {group}"),
        Setting::Config(..) => return None,
        Setting::Acl(acl) => format!("the ACL {acl}"),
        Setting::Quota(entity, _) => format!("a quota of {entity}"),
        Setting::User(name) => format!("the password of {name}"),
    };
    Some(format!(
        "{what} differs from the source's, and is not overwritten"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_cannot_keep_a_wildcard_acl_by_listing_a_topic_of_that_name() {
        let narrowed = narrow(&[write_block("*")], &["*", "orders"], &mut Vec::new());
        assert_eq!(narrowed.unwrap(), [write_block("orders")]);
    }
}

//! `kafka-topics`.

mod describe;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_client::{AdminError, BrokerError, BrokerId, ErrorCode, NewTopic, Topic};

use super::{
    connection::Settings,
    error::{Error, Result},
    java::{say, split, topic_filter},
    options::Options,
    script::{Main, Script, Syntax},
};
use crate::session::Session;

pub(super) const SCRIPT: Script = Script {
    name: "kafka-topics",
    about: "Create, list, describe, grow or delete topics.",
    syntax: Syntax::Options,
    options: "\
bootstrap-server <HOSTS> | The brokers to connect to.
command-config <FILE> | Client properties, such as those for TLS and SASL.
create | Create a topic.
list | List topics.
describe | Describe topics and their partitions.
alter | Add partitions.
delete | Delete topics.
topic <TOPIC> | The topic. Except with --create, it is a regular expression.
topic-id <ID> | Describe the topic with this id.
partitions <N> | The number of partitions.
replication-factor <N> | The number of replicas.
replica-assignment <LIST> | With --create, the brokers of each partition, such as 1:2,2:3.
config <KEY=VALUE>... | A config of the new topic.
if-exists | Succeed if no topic matches.
if-not-exists | Succeed if the topic exists.
exclude-internal | Leave out internal topics.
under-replicated-partitions | Describe only partitions with a replica that is out of sync.
unavailable-partitions | Describe only partitions without a leader.
under-min-isr-partitions | Describe only partitions with fewer than min.insync.replicas in sync.
at-min-isr-partitions | Describe only partitions with exactly min.insync.replicas in sync.
topics-with-overrides | Describe only topics that have configs, without their partitions.
delete-config <KEY>... | Not supported: use kafka-configs.
partition-size-limit-per-response <N> | Not supported: a response has up to 2000 partitions.
",
    main: Main::Client(|options| Box::pin(run(options))),
    failure_text: Some(|error| format!("Error while executing topic command : {}", error.message)),
};

async fn run(options: &Options) -> Result {
    let action = check(options)?;
    let settings = Settings::for_admin(options)?;
    if action == "create" {
        return create(options, &settings).await;
    }
    let count = options.number("partitions")?;
    let session = settings.connect().await?;
    let topics = select(options, &session).await?;
    let names = Vec::from_iter(topics.keys().map(|name| &**name));
    let results = match (action, count) {
        ("list", _) => return say(&names.join("\n")),
        _ if names.is_empty() => return Ok(()),
        ("describe", _) => return describe::run(options, &session, &topics).await,
        ("delete", _) => session.admin.delete_topics(&names).await?,
        (_, Some(count)) => {
            let counts = names.iter().map(|name| ((*name).to_owned(), count));
            session
                .admin
                .create_partitions(&counts.collect(), false)
                .await?
        }
        (_, None) => return options.required("partitions").map(drop),
    };
    Ok(results.into_values().collect::<Result<(), BrokerError>>()?)
}

/// Checks the combination of options, and returns the action.
fn check(options: &Options) -> Result<&'static str> {
    let action = options.one_of(&["list", "describe", "create", "alter", "delete"])?;
    if action == "alter" {
        if options.has("config") {
            return Err(Error::usage(
                "To alter topic configurations, use kafka-configs.",
            ));
        }
        if options.has("replica-assignment") {
            return Err(Error::usage(
                "Option --replica-assignment is not supported with --alter: add the partitions, \
                 then use `ottla topic reassign`.",
            ));
        }
        options.required("partitions")?;
    }
    options.only_with(&["create", "alter", "delete"], &["topic"])?;
    options.only_with(
        &[
            "config",
            "replication-factor",
            "replica-assignment",
            "if-not-exists",
        ],
        &["create"],
    )?;
    options.only_with(&["partitions"], &["create", "alter"])?;
    options.only_with(&["if-exists"], &["alter", "delete", "describe"])?;
    options.only_with(&["if-exists"], &["topic", "topic-id"])?;
    options.only_with(&["exclude-internal"], &["list", "describe"])?;
    options.only_with(&["topic-id", "topics-with-overrides"], &["describe"])?;
    options.only_with(&describe::REPORTS, &["describe"])?;
    options.forbid("topics-with-overrides", &describe::REPORTS)?;
    options.forbid("replica-assignment", &["partitions", "replication-factor"])?;
    Ok(action)
}

/// Returns the topics that `--topic` or `--topic-id` selects, or else all topics. Fails if the
/// option matches no topic, except with `--list` or `--if-exists`.
async fn select(options: &Options, session: &Session) -> Result<BTreeMap<Arc<str>, Topic>> {
    let mut topics = session.admin.describe_topics(None).await?.topics;
    topics.retain(|_, topic| !(topic.is_internal && options.has("exclude-internal")));
    let wanted = match (options.value("topic-id"), options.value("topic")) {
        (Some(id), _) => {
            topics.retain(|_, topic| topic.id.is_some_and(|own| own.to_string() == id));
            format!("TopicId '{id}'")
        }
        (None, Some(text)) => {
            let filter = topic_filter(text)?;
            topics.retain(|name, _| filter.matches(name));
            format!("Topic '{text}'")
        }
        (None, None) => return Ok(topics),
    };
    if topics.is_empty() && !options.has("list") && !options.has("if-exists") {
        return Err(Error::failed(format!(
            "{wanted} does not exist as expected"
        )));
    }
    Ok(topics)
}

async fn create(options: &Options, settings: &Settings) -> Result {
    let name = options.required("topic")?;
    let mut topic = NewTopic::new(name);
    let integer = |option| {
        options.number::<i32>(option).map_err(|error| match error {
            Error::Usage(message) => Error::failed(message),
            other => other,
        })
    };
    topic.partitions = integer("partitions")?;
    let factor = integer("replication-factor")?;
    if let Some(list) = options
        .value("replica-assignment")
        .filter(|list| !list.is_empty())
    {
        topic.assignments = assignments(list)?;
    }
    for pair in options.values("config") {
        let [key, value] = split(pair.trim(), '=')[..] else {
            return Err(Error::failed(
                "requirement failed: Invalid topic config: all configs to be added must be in the format \"key=val\".",
            ));
        };
        topic = topic.config(key.trim(), value.trim());
    }
    if name.contains(['.', '_']) {
        say(
            "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') \
             could collide. To avoid issues it is best to use either, but not both.",
        )?;
    }
    if let Some(factor) = factor {
        let valid = i16::try_from(factor).ok().filter(|factor| *factor >= 1);
        let invalid =
            || Error::failed("The replication factor must be between 1 and 32767 inclusive");
        topic.replication_factor = Some(valid.ok_or_else(invalid)?);
    }
    if topic.partitions.is_some_and(|count| count < 1) {
        return Err(Error::failed("The partitions must be greater than 0"));
    }
    match settings.connect().await?.admin.create_topic(topic).await {
        Ok(()) => say(&format!("Created topic {name}.")),
        Err(AdminError::Rejected(error))
            if error.code == ErrorCode::TopicAlreadyExists && options.has("if-not-exists") =>
        {
            Ok(())
        }
        Err(error) => Err(error.into()),
    }
}

/// Parses `1:2,2:3`, the replicas of partitions 0 and 1.
fn assignments(list: &str) -> Result<BTreeMap<i32, Vec<BrokerId>>> {
    let mut assignments = BTreeMap::<i32, Vec<BrokerId>>::new();
    for (partition, text) in (0..).zip(split(list, ',')) {
        let mut replicas = Vec::new();
        let mut repeated = BTreeSet::new();
        for id in split(text, ':').into_iter().map(str::trim) {
            let invalid = |_| Error::failed(format!("For input string: \"{id}\""));
            let broker = BrokerId(id.parse().map_err(invalid)?);
            if replicas.contains(&broker) {
                repeated.insert(id);
            }
            replicas.push(broker);
        }
        if !repeated.is_empty() {
            let ids = Vec::from_iter(repeated).join(",");
            return Err(Error::failed(format!(
                "Partition replica lists may not contain duplicate entries: {ids}"
            )));
        }
        if assignments
            .get(&0)
            .is_some_and(|first| first.len() != replicas.len())
        {
            let ids = Vec::from_iter(replicas.iter().map(BrokerId::to_string)).join(", ");
            return Err(Error::failed(format!(
                "Partition {partition} has different replication factor: [{ids}]"
            )));
        }
        assignments.insert(partition, replicas);
    }
    Ok(assignments)
}

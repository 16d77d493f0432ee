//! Builds the console consumer's configuration from its options and properties.

use ottla_client::{Assignor, ConsumerConfig, IsolationLevel, OffsetReset};
use uuid::Uuid;

use crate::scripts::{
    connection::Settings,
    error::{Error, Result},
    options::Options,
};

const KEYS: [&str; 18] = [
    "allow.auto.create.topics",
    "auto.offset.reset",
    "client.rack",
    "enable.auto.commit",
    "exclude.internal.topics",
    "fetch.max.bytes",
    "fetch.max.wait.ms",
    "fetch.min.bytes",
    "group.id",
    "group.instance.id",
    "group.protocol",
    "heartbeat.interval.ms",
    "isolation.level",
    "max.partition.fetch.bytes",
    "max.poll.interval.ms",
    "max.poll.records",
    "partition.assignment.strategy",
    "session.timeout.ms",
];

pub(super) struct Setup {
    pub(super) settings: Settings,
    pub(super) consumer: ConsumerConfig,
    /// Whether to commit the printed records.
    pub(super) commits: bool,
    /// Whether `--include` matches internal topics.
    pub(super) includes_internal: bool,
}

pub(super) fn read(options: &Options) -> Result<Setup> {
    let isolation = options
        .value("isolation-level")
        .map(|level| ("isolation.level", level));
    let settings = Settings::load(options, "console-consumer", &KEYS, isolation.as_slice())?;
    let group = match (options.value("group"), settings.get("group.id")) {
        (Some(option), Some(property)) if option != property => {
            return Err(Error::Usage(format!(
                "The group ids '{option}' and '{property}' do not match."
            )));
        }
        (option, property) => option.or(property),
    };
    let mut consumer = consumer_config(&settings, options.has("from-beginning"))?;
    consumer.group_id = match (group, options.has("partition")) {
        (Some(_), true) => {
            return Err(Error::usage(
                "Options group and partition cannot be specified together.",
            ));
        }
        (Some(group), false) => Some(group.to_owned()),
        (None, true) => None,
        // Use 32 random bits, so that two consumers are very unlikely to share a group by chance.
        (None, false) => Some(format!("console-consumer-{}", Uuid::new_v4().as_fields().0)),
    };
    let mut commits = group.is_some();
    let mut excludes_internal = true;
    settings.set("enable.auto.commit", &mut commits)?;
    settings.set("exclude.internal.topics", &mut excludes_internal)?;
    Ok(Setup {
        commits: commits && consumer.group_id.is_some(),
        includes_internal: !excludes_internal,
        settings,
        consumer,
    })
}

fn consumer_config(settings: &Settings, from_beginning: bool) -> Result<ConsumerConfig> {
    let mut config = ConsumerConfig::new(settings.client.clone());
    config.auto_commit = None;
    config.create_missing_topics = true;
    config.rack = settings.get("client.rack").map(str::to_owned);
    config.group_instance_id = settings.get("group.instance.id").map(str::to_owned);
    config.offset_reset = match (settings.get("auto.offset.reset"), from_beginning) {
        (Some("earliest"), _) | (None, true) => OffsetReset::Earliest,
        (Some(other), true) => {
            return Err(Error::Usage(format!(
                "Can't simultaneously specify --from-beginning and 'auto.offset.reset={other}', please remove one option"
            )));
        }
        (Some("latest") | None, false) => OffsetReset::Latest,
        (Some("none"), false) => OffsetReset::None,
        (Some(_), false) => return Err(settings.invalid("auto.offset.reset")),
    };
    config.isolation = match settings.get("isolation.level") {
        Some("read_uncommitted") | None => IsolationLevel::ReadUncommitted,
        Some("read_committed") => IsolationLevel::ReadCommitted,
        Some(_) => return Err(settings.invalid("isolation.level")),
    };
    if settings
        .get("group.protocol")
        .is_some_and(|name| !name.eq_ignore_ascii_case("classic"))
    {
        return Err(settings.invalid("group.protocol"));
    }
    if let Some(classes) = settings.get("partition.assignment.strategy") {
        let assignor = |class: &str| match class
            .trim()
            .strip_prefix("org.apache.kafka.clients.consumer.")
        {
            Some("RangeAssignor") => Ok(Assignor::Range),
            Some("RoundRobinAssignor") => Ok(Assignor::RoundRobin),
            Some("CooperativeStickyAssignor") => Ok(Assignor::CooperativeSticky),
            _ => Err(settings.invalid("partition.assignment.strategy")),
        };
        config.assignors = classes.split(',').map(assignor).collect::<Result<_>>()?;
    }
    settings.set(
        "allow.auto.create.topics",
        &mut config.create_missing_topics,
    )?;
    settings.set("fetch.max.bytes", &mut config.fetch_bytes_max)?;
    settings.set("fetch.min.bytes", &mut config.fetch_bytes_min)?;
    settings.set("max.partition.fetch.bytes", &mut config.partition_bytes_max)?;
    settings.set("max.poll.records", &mut config.poll_records_max)?;
    settings.set_millis("fetch.max.wait.ms", &mut config.fetch_wait_max)?;
    settings.set_millis("heartbeat.interval.ms", &mut config.heartbeat_interval)?;
    settings.set_millis("max.poll.interval.ms", &mut config.max_poll_interval)?;
    settings.set_millis("session.timeout.ms", &mut config.session_timeout)?;
    Ok(config)
}

//! `kafka-get-offsets`.

use std::{collections::BTreeMap, ops::Range};

use ottla_client::{IsolationLevel, OffsetSpec, TopicPartition};
use ottla_text::TimeError;

use super::{
    connection::Settings,
    error::{Error, Exception, Result},
    java::{say, split, topic_filter},
    options::Options,
    script::{Main, Script, Syntax},
};
use crate::{failure::Exit, pattern::Pattern};

pub(super) const SCRIPT: Script = Script {
    name: "kafka-get-offsets",
    about: "Print an offset of each partition, as TOPIC:PARTITION:OFFSET.",
    syntax: Syntax::Options,
    options: "\
bootstrap-server,broker-list <HOSTS> | The brokers to connect to.
command-config <FILE> | Client properties, such as those for TLS and SASL.
topic <REGEX> | The topics; by default all.
partitions <LIST> | Comma-separated partition numbers; by default all.
topic-partitions <LIST> | Comma-separated REGEX, REGEX:N or REGEX:FROM-TO, where TO is exclusive.
time <TIME> | latest (the default), earliest, max-timestamp, earliest-local, latest-tiered, or Unix milliseconds.
exclude-internal-topics | Leave out internal topics.
",
    main: Main::Client(|options| Box::pin(run(options))),
    failure_text: None,
};

const ALL_PARTITIONS: Range<i32> = 0..i32::MAX;

struct Rule {
    topics: Pattern,
    partitions: Range<i32>,
}

async fn run(options: &Options) -> Result {
    let rules = rules(options)?;
    let spec = spec(options.value("time").unwrap_or("latest"))?;
    let admin = Settings::for_admin(options)?.connect().await?.admin;
    let mut wanted = BTreeMap::new();
    for (name, topic) in admin.describe_topics(None).await?.topics {
        if topic.is_internal && options.has("exclude-internal-topics") {
            continue;
        }
        for rule in rules.iter().filter(|rule| rule.topics.matches(&name)) {
            let numbers = topic
                .partitions
                .keys()
                .filter(|number| rule.partitions.contains(number));
            wanted.extend(numbers.map(|number| (TopicPartition::new(&*name, *number), spec)));
        }
    }
    if wanted.is_empty() {
        return Err(Error::failed(
            "Error occurred: Could not match any topic-partitions with the specified filters",
        ));
    }
    let mut listed = Vec::from_iter(
        admin
            .list_offsets(wanted, IsolationLevel::ReadUncommitted)
            .await,
    );
    // Kafka sorts the partition numbers as text.
    listed.sort_by_cached_key(|(key, _)| format!("{}-{}", key.topic, key.partition));
    let mut result = Ok(());
    for (TopicPartition { topic, partition }, listed) in listed {
        match listed.map(|listed| listed.offset) {
            Ok(Some(offset)) => say(&format!("{topic}:{partition}:{offset}"))?,
            Ok(None) => {}
            Err(error) => {
                let error = Exception::from(error);
                eprintln!(
                    "Skip getting offsets for topic-partition {topic}-{partition} due to error: {error}"
                );
                result = Err(Error::Reported(Exit::Failed));
            }
        }
    }
    result
}

fn spec(time: &str) -> Result<OffsetSpec> {
    Ok(match time {
        "latest" | "-1" => OffsetSpec::Latest,
        "earliest" | "-2" => OffsetSpec::Earliest,
        "max-timestamp" | "-3" => OffsetSpec::MaxTimestamp,
        "earliest-local" | "-4" => OffsetSpec::EarliestLocal,
        "latest-tiered" | "-5" => OffsetSpec::LatestTiered,
        _ => match time.parse() {
            Ok(timestamp) if timestamp >= 0 => match ottla_text::parse_time(time) {
                Err(error @ TimeError::WrongUnit { .. }) => {
                    return Err(Error::Usage(error.to_string()));
                }
                // Scripts for Kafka pass numbers such as 1 for "the first record".
                Ok(_) | Err(_) => OffsetSpec::Timestamp(timestamp),
            },
            _ => {
                return Err(Error::Usage(format!(
                    "Malformed or unsupported time argument {time}."
                )));
            }
        },
    })
}

fn rules(options: &Options) -> Result<Vec<Rule>> {
    options.forbid("topic-partitions", &["topic", "partitions"])?;
    let number = |text: &str| {
        let invalid = |_| Error::Usage(format!("'{text}' is not a partition number"));
        text.parse::<i32>().map_err(invalid)
    };
    let one = |text: &str| number(text).map(|number| number..number.saturating_add(1));
    let mut rules = Vec::new();
    if let Some(list) = options.value("topic-partitions") {
        for rule in split(list, ',') {
            let (topics, range) = rule.split_once(':').unwrap_or((rule, ""));
            let bound = |text: &str, default| {
                if text.is_empty() {
                    Ok(default)
                } else {
                    number(text)
                }
            };
            let partitions = match range.split_once('-') {
                Some((from, to)) => bound(from, 0)?..bound(to, i32::MAX)?,
                None if range.is_empty() => ALL_PARTITIONS,
                None => one(range)?,
            };
            let topics = topic_filter(if topics.is_empty() { ".*" } else { topics })?;
            rules.push(Rule { topics, partitions });
        }
        return Ok(rules);
    }
    let topics = topic_filter(options.value("topic").unwrap_or(".*"))?;
    for text in split(options.value("partitions").unwrap_or_default(), ',') {
        let partitions = if text.is_empty() {
            ALL_PARTITIONS
        } else {
            one(text)?
        };
        rules.push(Rule {
            topics: topics.clone(),
            partitions,
        });
    }
    Ok(rules)
}

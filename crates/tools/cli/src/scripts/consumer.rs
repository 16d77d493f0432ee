//! `kafka-console-consumer`.

mod config;
mod formatter;

use std::{collections::BTreeMap, time::Duration};

use ottla_client::{
    Admin, AdminError, CommittedOffset, Consumer, ConsumerRecord, OffsetSpec, RebalanceEvent,
    TopicPartition,
};
use tokio::{io::AsyncWriteExt as _, time::Instant};

use self::formatter::Formatter;
use super::{
    error::{Error, Result},
    java::regex,
    options::Options,
    script::{Main, Script, Syntax},
};
use crate::{
    failure::{Exit, Failure},
    pattern::Pattern,
    reader::{Reader, failure},
    signals::Signals,
    terminal::escape_for,
};

pub(super) const SCRIPT: Script = Script {
    name: "kafka-console-consumer",
    about: "Print the records of a topic.",
    syntax: Syntax::Options,
    options: "\
bootstrap-server <HOSTS> | The brokers to connect to.
topic <TOPIC> | The topic to consume.
include,whitelist <REGEX> | Consume all topics that match.
from-beginning | Start at the earliest offset where the group has no committed offset.
group <GROUP> | Join this group, and commit the printed records.
partition <N> | Consume only this partition, without a group.
offset <OFFSET> | With --partition, where to start: a number, earliest or latest (the default).
max-messages <N> | Exit after this many records.
timeout-ms <MS> | Exit when no record has arrived for this long.
isolation-level <LEVEL> | read_uncommitted (the default) or read_committed.
command-config,consumer.config <FILE> | Consumer properties, such as those for TLS and SASL.
command-property,consumer-property <KEY=VALUE>... | A consumer property.
formatter-property,property <KEY=VALUE>... | print.timestamp, print.partition, print.offset, print.epoch, print.headers, print.key, print.value, key.separator, line.separator, headers.separator, null.literal, key.deserializer, value.deserializer or headers.deserializer.
formatter-config <FILE> | A file with formatter properties.
formatter <CLASS> | Only Kafka's DefaultMessageFormatter.
key-deserializer <CLASS> | Kafka's deserializer for strings, UUIDs, booleans, numbers or byte arrays.
value-deserializer <CLASS> | Like --key-deserializer, for values.
skip-message-on-error | Skip a record that cannot be deserialized, instead of exiting.
enable-systest-events | Not supported.
",
    main: Main::Client(|options| Box::pin(run(options))),
    failure_text: None,
};

/// How often `--include` looks for new topics.
const MATCH_INTERVAL: Duration = Duration::from_secs(5);

async fn run(options: &Options) -> Result {
    options.one_of(&["topic", "include"])?;
    options.only_with(&["partition"], &["topic"])?;
    options.only_with(&["offset"], &["partition"])?;
    options.forbid("offset", &["from-beginning"])?;
    let formatter = Formatter::new(options)?;
    let limit = options
        .number::<i64>("max-messages")?
        .filter(|count| *count != -1);
    let idle_ms = options
        .number::<i64>("timeout-ms")?
        .and_then(|millis| u64::try_from(millis).ok());
    let idle_max = idle_ms.map(Duration::from_millis);
    let pattern = options.value("include").map(regex).transpose()?;
    let setup = config::read(options)?;
    let consumer =
        Consumer::new(setup.consumer).map_err(|error| Error::Usage(error.to_string()))?;
    let mut reader = Reader::new(consumer, setup.commits);
    if let Some(topic) = options.value("topic") {
        begin(&mut reader, topic, options).await?;
    }
    let api_timeout = setup.settings.api_timeout;
    let patience = idle_max.map_or(api_timeout, |idle| {
        idle.max(Duration::from_secs(1)).min(api_timeout)
    });
    let admin = setup.settings.connect_within(patience).await?.admin;
    let mut signals = Signals::new()?;
    let mut console = Console {
        reader,
        formatter,
        matcher: pattern.map(|pattern| Matcher {
            admin: admin.timeout(MATCH_INTERVAL),
            pattern,
            includes_internal: setup.includes_internal,
            topics: Vec::new(),
            due: Instant::now(),
        }),
        resume: (!setup.commits).then(BTreeMap::new),
        processed: 0,
        limit: limit.map_or(u64::MAX, |count| u64::try_from(count).unwrap_or(0)),
        skips_errors: options.has("skip-message-on-error"),
    };
    let read = tokio::select! {
        biased;
        () = signals.next() => Err(Error::Reported(Exit::Interrupted)),
        read = console.all(idle_max) => read,
    };
    let ended = tokio::select! {
        ended = console.reader.end() => ended,
        () = signals.next() => Err(Failure::already_reported(Exit::Interrupted)),
    };
    eprintln!("Processed a total of {} messages", console.processed);
    match read {
        Err(Error::Failed(_)) => read,
        _ => ended.map_err(Error::from).and(read),
    }
}

async fn begin(reader: &mut Reader, topic: &str, options: &Options) -> Result {
    let Some(number) = options.number("partition")? else {
        return Ok(reader.subscribe(&[topic.to_owned()]).await?);
    };
    let partition = TopicPartition::new(topic, number);
    let consumer = &mut reader.consumer;
    consumer.assign([partition.clone()]).await;
    let default = if options.has("from-beginning") {
        "earliest"
    } else {
        "latest"
    };
    let offset = options
        .value("offset")
        .unwrap_or(default)
        .to_ascii_lowercase();
    let sought = match (offset.as_str(), offset.parse()) {
        ("earliest", _) => consumer.seek_to(&partition, OffsetSpec::Earliest),
        ("latest", _) => consumer.seek_to(&partition, OffsetSpec::Latest),
        (_, Ok(offset)) if offset >= 0 => consumer.seek(&partition, offset),
        _ => {
            return Err(Error::Usage(format!(
                "The provided offset value '{offset}' is incorrect. Valid values are 'earliest', \
                 'latest', or a non-negative long."
            )));
        }
    };
    Ok(sought.map_err(failure)?)
}

/// The topics that `--include` matches.
struct Matcher {
    admin: Admin,
    pattern: Pattern,
    includes_internal: bool,
    topics: Vec<String>,
    due: Instant,
}

impl Matcher {
    /// Returns the matching topics if they have changed. Looks at most once per [`MATCH_INTERVAL`].
    async fn changed(&mut self) -> Result<Option<&[String]>> {
        if Instant::now() < self.due {
            return Ok(None);
        }
        let listed = self.admin.describe_topics(None).await;
        self.due = Instant::now() + MATCH_INTERVAL;
        let mut topics = match listed {
            // Keep the current topics during an outage, instead of exiting.
            Err(AdminError::TimedOut(_)) => return Ok(None),
            listed => listed?.topics,
        };
        topics.retain(|name, topic| {
            self.pattern.matches(name) && (self.includes_internal || !topic.is_internal)
        });
        let topics = Vec::from_iter(topics.keys().map(ToString::to_string));
        let is_changed = std::mem::replace(&mut self.topics, topics) != self.topics;
        Ok(is_changed.then_some(&self.topics[..]))
    }
}

struct Console {
    reader: Reader,
    formatter: Formatter,
    matcher: Option<Matcher>,
    /// The positions to resume from when a rebalance assigns a partition again. `None` if offsets
    /// are committed, because the consumer then resumes from the committed offsets.
    resume: Option<BTreeMap<TopicPartition, CommittedOffset>>,
    processed: u64,
    limit: u64,
    skips_errors: bool,
}

impl Console {
    async fn all(&mut self, idle_max: Option<Duration>) -> Result {
        let mut last_record = Instant::now();
        while self.processed < self.limit {
            if let Some(resume) = &mut self.resume {
                resume.extend(self.reader.consumer.positions());
            }
            if let Some(matcher) = &mut self.matcher
                && let Some(topics) = matcher.changed().await?
            {
                self.reader.subscribe(topics).await?;
            }
            let polled = self.reader.poll().await?;
            self.print(&polled.records).await?;
            self.reader
                .finish_poll(&polled, self.processed < self.limit)
                .await?;
            self.resume_assigned(&polled.events)?;
            if !polled.records.is_empty() {
                last_record = Instant::now();
            } else if idle_max.is_some_and(|idle| last_record.elapsed() > idle) {
                eprintln!(
                    "Error processing message, terminating consumer process: \n\
                     org.apache.kafka.common.errors.TimeoutException"
                );
                break;
            }
        }
        Ok(())
    }

    fn resume_assigned(&mut self, events: &[RebalanceEvent]) -> Result {
        let assigned = self.reader.consumer.assignment();
        for event in events {
            let (RebalanceEvent::Assigned(partitions), Some(resume)) = (event, &self.resume) else {
                continue;
            };
            for partition in partitions
                .iter()
                .filter(|partition| assigned.contains(partition))
            {
                if let Some(position) = resume.get(partition) {
                    self.reader
                        .consumer
                        .seek(partition, position.offset)
                        .map_err(failure)?;
                }
            }
        }
        Ok(())
    }

    /// Prints records up to the limit, or up to the first one that cannot be deserialized.
    async fn print(&mut self, records: &[ConsumerRecord]) -> Result {
        let remaining = usize::try_from(self.limit - self.processed).unwrap_or(usize::MAX);
        let mut bytes = Vec::new();
        let mut count = 0;
        let mut result = Ok(());
        for record in records.iter().take(remaining) {
            match self.formatter.line(record) {
                Ok(line) => bytes.extend(line),
                Err(failure) if self.skips_errors => {
                    eprintln!("Error processing message, skipping this message: {failure}");
                }
                Err(failure) => {
                    result = Err(failure.into());
                    break;
                }
            }
            count += 1;
        }
        let bytes = escape_for(&std::io::stdout(), &bytes);
        // Tokio's stdout writes on another thread, so Ctrl-C still works while the pipe is full.
        let mut out = tokio::io::stdout();
        out.write_all(&bytes).await.map_err(Failure::from)?;
        out.flush().await.map_err(Failure::from)?;
        self.reader.mark_printed(&records[..count]);
        self.processed += count as u64;
        result
    }
}

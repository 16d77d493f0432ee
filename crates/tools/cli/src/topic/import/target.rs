//! The topic that an import writes to: its configs, and what they would do to the file's records.

use std::collections::BTreeMap;

use ottla_client::{AdminError, ConfigChange, ConfigResource, ErrorCode, NewTopic};
use ottla_config::{is_copied, is_durability_key, is_less_durable};

use crate::{
    failure::{Exit, Failure, Outcome},
    session::Session,
    text::{counted, show_bytes},
    time::show_timestamp,
    topic::{
        archive::{Configs, Header},
        select,
    },
};

const UNLIMITED: &str = "9223372036854775807";

/// The configs that a new topic gets only after its records. `None` removes the key.
pub(super) type Deferred = BTreeMap<String, Option<String>>;

/// What a check of the selected records has found.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The lowest and the highest timestamp.
    pub(super) times: Option<(i64, i64)>,
    pub(super) partition_bytes: BTreeMap<i32, u64>,
    /// The size of the largest key and value together.
    pub(super) record_bytes_max: u64,
}

pub(super) struct Target {
    name: String,
    /// The topic to create, or `None` if it exists.
    new: Option<NewTopic>,
    /// The topic's configs, once the import has ended.
    effective: Configs,
    /// The file's configs that a new topic does not get, with the reasons.
    omitted: Configs,
}

impl Target {
    /// Looks at the topic, or plans its creation. Changes nothing.
    pub(super) async fn plan(
        session: &Session,
        name: &str,
        header: &Header,
        overrides: &Configs,
    ) -> Outcome<Target> {
        match select::named(session, &[name]).await {
            Ok(topics) => {
                let partitions = topics.values().map(|topic| topic.partitions.len()).sum();
                Target::existing(session, name, partitions, header, overrides).await
            }
            Err(failure) if failure.exit == Exit::NotFound => {
                let planned = Target::new(session, name, header, overrides).await;
                planned.map_err(|error| Failure::from(error).context(format!("create {name}")))
            }
            Err(failure) => Err(failure),
        }
    }

    async fn existing(
        session: &Session,
        name: &str,
        partitions: usize,
        header: &Header,
        overrides: &Configs,
    ) -> Outcome<Target> {
        if i32::try_from(partitions).is_ok_and(|count| count < header.partitions) {
            let wanted = header.partitions;
            let partitions = counted(partitions, "partition");
            return Err(
                Failure::failed(format!("{name} has {partitions}, and the file {wanted}")).hint(
                    format!("`ottla topic alter {name} --partitions {wanted}` adds them"),
                ),
            );
        }
        let effective = configs_of(session, name).await?;
        if let Some((key, value)) = overrides
            .iter()
            .find(|(key, value)| effective.get(*key) != Some(value))
        {
            return Err(Failure::usage(format!(
                "{name} exists, and --config applies only to a new topic"
            ))
            .hint(format!(
                "`ottla config set topic/{name} {key}={value}` changes it"
            )));
        }
        Ok(Target {
            name: name.to_owned(),
            new: None,
            effective,
            omitted: Configs::new(),
        })
    }

    async fn new(
        session: &Session,
        name: &str,
        header: &Header,
        overrides: &Configs,
    ) -> Result<Target, AdminError> {
        let mut topic = NewTopic::new(name).partitions(header.partitions);
        let defaults = session.admin.preview_topic(&topic).await?;
        let mut wanted = Configs::new();
        let mut omitted = Configs::new();
        for (key, value) in header.configs.iter().chain(&header.inherited) {
            let default = defaults.get(key);
            let is_own = header.configs.contains_key(key);
            if is_less_durable(key, value, default.map(String::as_str)) {
                let reason = "it is less durable than this cluster's default";
                omitted.insert(key.clone(), reason.to_owned());
            } else if is_copied(key, is_own, default != Some(value))
                // A default may become safer, for example when brokers are added.
                && !(is_durability_key(key) && default == Some(value))
            {
                wanted.insert(key.clone(), value.clone());
            }
        }
        wanted.retain(|key, _| !overrides.contains_key(key));
        topic.configs = wanted
            .iter()
            .chain(overrides)
            .map(|(k, v)| (k.clone(), v.clone()))
            .collect();
        if session.admin.preview_topic(&topic).await.is_err() {
            // Find the configs that this cluster does not accept, such as those of another vendor.
            topic.configs.clone_from(overrides);
            session.admin.preview_topic(&topic).await?;
            for (key, value) in wanted {
                match session
                    .admin
                    .preview_topic(&topic.clone().config(&key, &value))
                    .await
                {
                    Ok(_) => drop(topic.configs.insert(key, value)),
                    Err(AdminError::Rejected(error)) if error.code == ErrorCode::InvalidConfig => {
                        omitted.insert(key, error.to_string());
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        let mut effective = session.admin.preview_topic(&topic).await?;
        effective.extend(topic.configs.clone());
        Ok(Target {
            name: name.to_owned(),
            new: Some(topic),
            effective,
            omitted,
        })
    }

    pub(super) fn exists(&self) -> bool {
        self.new.is_none()
    }

    /// Fails if retention would delete surveyed records as soon as they are written.
    pub(super) fn check_retention(&self, survey: &Survey, now_ms: i64) -> Outcome {
        let policy = self.effective.get("cleanup.policy");
        if policy.is_some_and(|policy| !policy.contains("delete")) {
            return Ok(());
        }
        let largest = survey
            .partition_bytes
            .iter()
            .max_by_key(|(_, bytes)| **bytes);
        let (key, finding) = if let Some((oldest, _)) = survey.times
            && let Some(limit) = self.limit("retention.ms")
            && oldest < now_ms.saturating_sub(limit)
        {
            let finding = format!("the oldest is from {}", show_timestamp(oldest));
            ("retention.ms", finding)
        } else if let Some((partition, bytes)) = largest
            && self
                .limit("retention.bytes")
                .is_some_and(|limit| *bytes > limit.unsigned_abs())
        {
            let finding = format!("partition {partition} has {}", show_bytes(*bytes));
            ("retention.bytes", finding)
        } else {
            return Ok(());
        };
        let name = &self.name;
        let keep = match self.new {
            Some(_) => format!("`--config {key}=-1`"),
            None => format!("`ottla config set topic/{name} {key}=-1`"),
        };
        let value = &self.effective[key];
        Err(Failure::failed(format!(
            "records would expire at once: {finding}, and {name} has {key}={value}"
        ))
        .hint(format!(
            "nothing was changed. {keep} keeps them, and --allow-expiry imports them as it is"
        )))
    }

    /// Fails if a surveyed record is too large without compression.
    pub(super) fn check_size(&self, survey: &Survey) -> Outcome {
        match self.limit("max.message.bytes") {
            Some(limit) if survey.record_bytes_max > limit.unsigned_abs() => Err(Failure::failed(
                format!(
                    "a record has {}, and {} has max.message.bytes={limit}",
                    show_bytes(survey.record_bytes_max),
                    self.name
                ),
            )
            .hint("nothing was changed. If it was stored compressed, pass `--compression zstd`")),
            _ => Ok(()),
        }
    }

    /// Fails if an existing topic would replace or reject the surveyed timestamps.
    pub(super) fn check_timestamps(&self, survey: &Survey, now_ms: i64) -> Outcome {
        let name = &self.name;
        match self.timestamp_obstacles(survey, now_ms).next() {
            Some((key, needed)) if self.exists() => Err(Failure::failed(format!(
                "{name} has {key}={}, so the records cannot keep their timestamps",
                self.effective[key]
            ))
            .hint(format!(
                "nothing was changed. `ottla config set topic/{name} {key}={needed}` allows them"
            ))),
            _ => Ok(()),
        }
    }

    /// Returns each config that stands in the way of the timestamps, with a value that does not.
    fn timestamp_obstacles(
        &self,
        survey: &Survey,
        now_ms: i64,
    ) -> impl Iterator<Item = (&'static str, &'static str)> {
        // Records age during the import, so a new topic starts without a limit that is near.
        let margin_ms = if self.exists() { 0 } else { 86_400_000 };
        let (oldest, newest) = survey.times.unwrap_or((now_ms, now_ms));
        let replaces = self.is("message.timestamp.type", "LogAppendTime");
        let distances = [
            (
                "message.timestamp.before.max.ms",
                now_ms.saturating_sub(oldest).saturating_add(margin_ms),
            ),
            (
                "message.timestamp.after.max.ms",
                newest.saturating_sub(now_ms),
            ),
        ];
        let exceeded = distances
            .into_iter()
            .filter(|(key, distance)| self.limit(key).is_some_and(|limit| *distance > limit));
        let kind = replaces.then_some(("message.timestamp.type", "CreateTime"));
        kind.into_iter()
            .chain(exceeded.map(|(key, _)| (key, UNLIMITED)))
    }

    /// Creates the topic if it is new, without the configs that would change or reject old records.
    /// Returns those configs.
    pub(super) async fn create(
        &self,
        session: &Session,
        survey: &Survey,
        now_ms: i64,
    ) -> Outcome<Deferred> {
        let mut deferred = Deferred::new();
        if let Some(mut topic) = self.new.clone() {
            // Validation may have been turned on after the records were written.
            let keys = self.effective.keys().map(String::as_str);
            let validations =
                keys.filter(|key| key.ends_with(".validation") && self.is(key, "true"));
            let obstacles = self.timestamp_obstacles(survey, now_ms);
            for (key, value) in validations
                .map(|key| (key, "false"))
                .chain(obstacles.map(|(key, value)| (key as &str, value)))
            {
                let own = topic.configs.insert(key.to_owned(), value.to_owned());
                deferred.insert(key.to_owned(), own);
            }
            let created = session.admin.create_topic(topic).await;
            created
                .map_err(|error| Failure::from(error).context(format!("create {}", self.name)))?;
        }
        Ok(deferred)
    }

    pub(super) async fn apply(&self, session: &Session, deferred: &Deferred) -> Outcome {
        let changes = deferred.iter().map(|(key, value)| {
            (
                key.clone(),
                value
                    .clone()
                    .map_or(ConfigChange::Delete, ConfigChange::Set),
            )
        });
        let resource = ConfigResource::Topic(self.name.clone());
        let altered = session
            .admin
            .alter_configs(&resource, &changes.collect(), false)
            .await;
        altered.map_err(|error| Failure::from(error).context("set the topic's last configs"))
    }

    /// Describes each config of the file that the topic does not have, other than `overrides`.
    pub(super) fn differences(
        &self,
        header: &Header,
        overrides: &Configs,
        deferred: &Deferred,
    ) -> Vec<String> {
        let configs = header.configs.iter().chain(&header.inherited);
        let differing = configs.filter(|(key, value)| {
            self.effective.get(*key) != Some(value)
                && !overrides.contains_key(*key)
                && !deferred.contains_key(*key)
        });
        let explain = |(key, value): (&String, &String)| {
            let reason = match (self.omitted.get(key), self.effective.get(key)) {
                (Some(reason), _) => reason.clone(),
                (None, Some(own)) => format!("the topic exists, with {own}"),
                (None, None) => "the topic exists".to_owned(),
            };
            format!("{key}={value} is not copied: {reason}")
        };
        differing.map(explain).collect()
    }

    fn is(&self, key: &str, value: &str) -> bool {
        let own = self.effective.get(key);
        own.is_some_and(|own| own.trim().eq_ignore_ascii_case(value))
    }

    /// Returns a numeric config, or `None` if it is negative, which means no limit.
    fn limit(&self, key: &str) -> Option<i64> {
        let limit = self.effective.get(key)?.trim().parse().ok();
        limit.filter(|limit| *limit >= 0)
    }
}

async fn configs_of(session: &Session, topic: &str) -> Outcome<Configs> {
    let resource = ConfigResource::Topic(topic.to_owned());
    let described = session.admin.describe_configs(&resource).await;
    let described =
        described.map_err(|error| Failure::from(error).context("describe the configs"))?;
    let entries = described.into_iter();
    Ok(entries
        .filter_map(|(key, entry)| Some((key, entry.value?)))
        .collect())
}

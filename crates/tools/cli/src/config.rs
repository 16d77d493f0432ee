//! `ottla config`: configs of topics, brokers, the cluster and groups.

use std::{collections::BTreeMap, fmt, str::FromStr};

use clap::{Args, Subcommand};
use ottla_client::{AlterConfig, ConfigChange, ConfigEntry, ConfigResource};
use serde::Serialize;

use crate::{
    arguments::{Common, EXIT_CODES, Format},
    failure::{Failure, Outcome},
    items::{or_dash, parse_broker, parse_config, unique_pairs},
    output::{Columns, Report, print, print_json},
    pattern::{Pattern, any_matches},
    session::Session,
    text::one_line,
};

const EXAMPLES: &str = "\
Examples:
  ottla config describe topic/orders
  ottla config describe broker/1 --all --key 'log.*'
  ottla config set topic/orders retention.ms=86400000 max.message.bytes=2097152
  ottla config set brokers log.retention.ms=86400000
  ottla config unset topic/orders retention.ms
  ottla config append topic/orders cleanup.policy=delete
  ottla config list

RESOURCE is topic/NAME, broker/ID, brokers (the cluster-wide broker defaults) or group/NAME.";

pub(crate) const SOURCE_TOPIC: i8 = 1;
pub(crate) const SOURCE_DEFAULT: i8 = 5;

/// Arguments of `ottla config`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct ConfigArguments {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// List the resources that have configs
    List(ListArguments),
    /// Show the configs of resources
    Describe(DescribeArguments),
    /// Set configs
    Set(PairsArguments),
    /// Remove configs, restoring their defaults
    Unset(UnsetArguments),
    /// Add items to list-valued configs
    Append(PairsArguments),
    /// Remove items from list-valued configs
    Subtract(PairsArguments),
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ottla config list\n  ottla config list --kind topic")]
struct ListArguments {
    /// List only resources of this kind
    #[arg(long, value_enum)]
    kind: Option<Kind>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Kind {
    Topic,
    Broker,
    Group,
    ClientMetrics,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ottla config describe topic/orders\n  \
    ottla config describe brokers broker/1 --all --key 'log.*' --docs")]
struct DescribeArguments {
    /// topic/NAME, broker/ID, brokers, group/NAME or client-metrics/NAME
    #[arg(required = true, value_name = "RESOURCE")]
    resources: Vec<Resource>,
    /// Include configs that have their default value
    #[arg(long)]
    all: bool,
    /// Show only matching keys (repeatable)
    #[arg(long = "key", value_name = "PATTERN")]
    keys: Vec<Pattern>,
    /// Include each key's documentation and synonyms
    #[arg(long)]
    docs: bool,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  ottla config set topic/orders retention.ms=86400000\n  \
    ottla config set broker/1 max.connections=5000 --dry-run\n  \
    ottla config append topic/orders cleanup.policy=delete\n  \
    ottla config subtract topic/orders cleanup.policy=compact"
)]
struct PairsArguments {
    /// topic/NAME, broker/ID, brokers, group/NAME or client-metrics/NAME
    #[arg(value_name = "RESOURCE")]
    resource: Resource,
    /// Config keys and values
    #[arg(required = true, value_name = "KEY=VALUE", value_parser = parse_config)]
    pairs: Vec<(String, String)>,
    /// Validate the change without applying it
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ottla config unset topic/orders retention.ms")]
struct UnsetArguments {
    /// topic/NAME, broker/ID, brokers, group/NAME or client-metrics/NAME
    #[arg(value_name = "RESOURCE")]
    resource: Resource,
    /// Config keys to remove
    #[arg(required = true, value_name = "KEY")]
    keys: Vec<String>,
    /// Validate the change without applying it
    #[arg(long)]
    dry_run: bool,
}

/// A config resource in command-line syntax, such as `topic/orders`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Resource(ConfigResource);

impl FromStr for Resource {
    type Err = String;

    fn from_str(text: &str) -> Result<Resource, String> {
        let resource = match text.split_once('/') {
            Some(("topic", name)) if !name.is_empty() => ConfigResource::Topic(name.to_owned()),
            Some(("group", name)) if !name.is_empty() => ConfigResource::Group(name.to_owned()),
            Some(("client-metrics", name)) if !name.is_empty() => {
                ConfigResource::ClientMetrics(name.to_owned())
            }
            Some(("broker", id)) => ConfigResource::Broker(parse_broker(id)?),
            None if text == "brokers" => ConfigResource::BrokerDefaults,
            _ => {
                return Err(format!(
                    "{text:?} is not topic/NAME, broker/ID, brokers, group/NAME or client-metrics/NAME"
                ));
            }
        };
        Ok(Resource(resource))
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            ConfigResource::Topic(name) => write!(f, "topic/{name}"),
            ConfigResource::Broker(id) => write!(f, "broker/{id}"),
            ConfigResource::BrokerDefaults => f.write_str("brokers"),
            ConfigResource::Group(name) => write!(f, "group/{name}"),
            ConfigResource::ClientMetrics(name) => write!(f, "client-metrics/{name}"),
        }
    }
}

pub(crate) async fn run(arguments: ConfigArguments) -> Outcome {
    let session = Session::open(&arguments.common).await?;
    match arguments.command {
        ConfigCommand::List(arguments) => list(&session, &arguments).await,
        ConfigCommand::Describe(arguments) => describe(&session, arguments).await,
        ConfigCommand::Set(arguments) => {
            change(&session, arguments, ConfigChange::Set, "set").await
        }
        ConfigCommand::Append(arguments) => {
            change(&session, arguments, ConfigChange::Append, "appended").await
        }
        ConfigCommand::Subtract(arguments) => {
            change(&session, arguments, ConfigChange::Subtract, "subtracted").await
        }
        ConfigCommand::Unset(arguments) => {
            let changes = arguments
                .keys
                .into_iter()
                .map(|key| (key, ConfigChange::Delete));
            let changes = changes.collect();
            alter(
                &session,
                &arguments.resource,
                &changes,
                arguments.dry_run,
                "unset",
            )
            .await
        }
    }
}

async fn list(session: &Session, arguments: &ListArguments) -> Outcome {
    let resources = session.admin.list_config_resources().await?;
    let mut names: Vec<Resource> = resources
        .into_iter()
        .filter(|resource| arguments.kind.is_none_or(|kind| kind == kind_of(resource)))
        .map(Resource)
        .collect();
    names.sort_unstable();
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    if session.format == Format::Json {
        return print_json(&names);
    }
    let lines = names.iter().map(|name| format!("{}\n", one_line(name)));
    print(&lines.collect::<String>())
}

const fn kind_of(resource: &ConfigResource) -> Kind {
    match resource {
        ConfigResource::Topic(_) => Kind::Topic,
        ConfigResource::Broker(_) | ConfigResource::BrokerDefaults => Kind::Broker,
        ConfigResource::Group(_) => Kind::Group,
        ConfigResource::ClientMetrics(_) => Kind::ClientMetrics,
    }
}

async fn change(
    session: &Session,
    arguments: PairsArguments,
    kind: impl Fn(String) -> ConfigChange,
    done: &str,
) -> Outcome {
    let pairs = unique_pairs(&arguments.pairs)?;
    let changes = pairs.into_iter().map(|(key, value)| (key, kind(value)));
    let changes = changes.collect();
    alter(
        session,
        &arguments.resource,
        &changes,
        arguments.dry_run,
        done,
    )
    .await
}

async fn alter(
    session: &Session,
    resource: &Resource,
    changes: &AlterConfig,
    dry_run: bool,
    done: &str,
) -> Outcome {
    let result = session
        .admin
        .alter_configs(&resource.0, changes, dry_run)
        .await;
    let keys: Vec<&str> = changes.keys().map(String::as_str).collect();
    let keys = keys.join(", ");
    let done = if dry_run {
        format!("{keys} would be {done}")
    } else {
        format!("{keys} {done}")
    };
    let mut report = Report::new(session.format);
    report.add(resource.to_string(), done, result);
    report.end()
}

#[derive(Serialize)]
struct Described {
    resource: String,
    configs: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    key: String,
    value: Option<String>,
    source: &'static str,
    read_only: bool,
    sensitive: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    synonyms: Vec<Synonym>,
    #[serde(skip_serializing_if = "Option::is_none")]
    documentation: Option<String>,
}

#[derive(Serialize)]
struct Synonym {
    key: String,
    value: Option<String>,
    source: &'static str,
}

async fn describe(session: &Session, arguments: DescribeArguments) -> Outcome {
    let mut described = Vec::new();
    let mut resources = arguments.resources.clone();
    resources.sort_unstable();
    resources.dedup();
    for resource in resources {
        let configs = configs_of(session, &resource, arguments.docs).await?;
        let rows = configs
            .into_iter()
            .filter(|(key, entry)| {
                (arguments.all || entry.source != SOURCE_DEFAULT)
                    && any_matches(&arguments.keys, key)
            })
            .map(|(key, entry)| row(key, entry, arguments.docs));
        described.push(Described {
            resource: resource.to_string(),
            configs: rows.collect(),
        });
    }
    show(session, &described)?;
    let is_empty = described
        .iter()
        .all(|described| described.configs.is_empty());
    if is_empty && !arguments.keys.is_empty() {
        return Err(Failure::not_found("no key matches")
            .hint("use --all to include keys that have their default value"));
    }
    Ok(())
}

async fn configs_of(
    session: &Session,
    resource: &Resource,
    docs: bool,
) -> Outcome<BTreeMap<String, ConfigEntry>> {
    let context = |failure: Failure| failure.context(resource);
    let mut described = session
        .admin
        .describe_configs_of(std::slice::from_ref(&resource.0), None, docs)
        .await
        .map_err(|error| context(error.into()))?;
    match described.remove(&resource.0) {
        Some(Ok(configs)) => Ok(configs),
        Some(Err(rejection)) => Err(context(rejection.into())),
        None => Err(context(Failure::failed("missing from the response"))),
    }
}

fn row(key: String, entry: ConfigEntry, docs: bool) -> Row {
    let synonyms = entry.synonyms.into_iter().map(|synonym| Synonym {
        key: synonym.name,
        value: synonym.value,
        source: source(synonym.source),
    });
    Row {
        key,
        value: entry.value,
        source: source(entry.source),
        read_only: entry.is_read_only,
        sensitive: entry.is_sensitive,
        synonyms: if docs { synonyms.collect() } else { Vec::new() },
        documentation: entry.documentation,
    }
}

const fn source(number: i8) -> &'static str {
    match number {
        SOURCE_TOPIC => "topic",
        2 => "broker",
        3 => "brokers",
        4 => "file",
        SOURCE_DEFAULT => "default",
        6 => "logger",
        7 => "client-metrics",
        8 => "group",
        _ => "unknown",
    }
}

fn show(session: &Session, described: &[Described]) -> Outcome {
    if session.format == Format::Json {
        return print_json(&described);
    }
    for (index, resource) in described.iter().enumerate() {
        if described.len() > 1 {
            let gap = if index > 0 { "\n" } else { "" };
            print(&format!("{gap}{}\n", resource.resource))?;
        }
        let mut columns = Columns::new(&["KEY", "VALUE", "SOURCE", "READ-ONLY"]);
        for row in &resource.configs {
            let value = match &row.value {
                None if row.sensitive => "(hidden)".to_owned(),
                value => or_dash(value.as_ref()),
            };
            let read_only = if row.read_only { "yes" } else { "-" };
            columns.row([
                row.key.clone(),
                value,
                row.source.to_owned(),
                read_only.to_owned(),
            ]);
        }
        columns.print()?;
        for row in &resource.configs {
            explain(row)?;
        }
    }
    Ok(())
}

fn explain(row: &Row) -> Outcome {
    let Some(documentation) = &row.documentation else {
        return Ok(());
    };
    let mut text = format!("\n{}: {}\n", row.key, one_line(documentation));
    for synonym in &row.synonyms {
        let value = or_dash(synonym.value.as_ref());
        text.push_str(&format!(
            "  {} = {} ({})\n",
            synonym.key,
            one_line(&value),
            synonym.source
        ));
    }
    print(&text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_shown_as_they_are_named() {
        for name in [
            "topic/a.b",
            "broker/1",
            "brokers",
            "group/g/h",
            "client-metrics/m",
        ] {
            assert_eq!(name.parse::<Resource>().unwrap().to_string(), name);
        }
        for invalid in [
            "",
            "topic",
            "topic/",
            "broker/x",
            "broker/-1",
            "user/u",
            "brokers/1",
        ] {
            assert!(invalid.parse::<Resource>().is_err(), "{invalid}");
        }
    }
}

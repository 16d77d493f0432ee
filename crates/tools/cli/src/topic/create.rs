//! `topic create` and `topic delete`.

use std::collections::BTreeMap;

use clap::Args;
use ottla_client::{AdminError, BrokerId, ErrorCode, NewTopic, RequestError};

use crate::{
    confirm::Confirm,
    failure::{Failure, Outcome},
    items::{parse_config, parse_replicas, unique_pairs},
    offset_range,
    output::Report,
    pattern::Selection,
    session::Session,
};

const CREATE_EXAMPLES: &str = "\
Examples:
  ottla topic create orders
  ottla topic create orders payments -p 6 -r 3
  ottla topic create orders --config retention.ms=7d --config min.insync.replicas=2
  ottla topic create orders --replicas 1,2,3 --replicas 2,3,1
      two partitions; the first broker of each is its preferred leader
  ottla topic create orders --if-not-exists";

#[derive(Debug, Args)]
#[command(after_help = CREATE_EXAMPLES)]
pub(crate) struct CreateArguments {
    /// Names of the new topics
    #[arg(required = true, value_name = "TOPIC")]
    names: Vec<String>,
    /// Number of partitions (default: the broker's)
    #[arg(long, short = 'p', value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Replication factor (default: the broker's)
    #[arg(long, short = 'r', value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Comma-separated replica list of one partition; repeat for each partition
    #[arg(
        long,
        value_name = "BROKERS",
        value_parser = parse_replicas,
        conflicts_with_all = ["partitions", "replication_factor"]
    )]
    replicas: Vec<Vec<BrokerId>>,
    /// Topic config (repeatable)
    #[arg(long, short = 'c', value_name = "KEY=VALUE", value_parser = parse_config)]
    config: Vec<(String, String)>,
    /// Succeed without changes if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Validate the request without creating anything
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(session: &Session, arguments: CreateArguments) -> Outcome {
    let configs = unique_pairs(&arguments.config)?;
    if let [brokers] = arguments.replicas.as_slice()
        && let [broker] = brokers.as_slice()
    {
        eprintln!(
            "ottla: --replicas {broker} is one replica on broker {broker}; the replication factor is -r"
        );
    }
    let assignments: BTreeMap<i32, Vec<BrokerId>> = (0..).zip(arguments.replicas).collect();
    let topics: Vec<NewTopic> = arguments
        .names
        .iter()
        .map(|name| NewTopic {
            name: name.clone(),
            partitions: arguments.partitions,
            replication_factor: arguments.replication_factor,
            assignments: assignments.clone(),
            configs: configs.clone(),
        })
        .collect();
    let results = session
        .admin
        .create_topics(&topics, arguments.dry_run)
        .await?;
    let mut report = Report::new(session.format);
    for (name, result) in results {
        let exists =
            matches!(&result, Err(rejection) if rejection.code == ErrorCode::TopicAlreadyExists);
        if exists && arguments.if_not_exists {
            report.add(name, "already exists", Ok::<(), Failure>(()));
            continue;
        }
        let done = if arguments.dry_run {
            "would be created"
        } else {
            "created"
        };
        report.add(name, done, result);
    }
    report.end()
}

const UNDELETE_NOTE: &str =
    "`ottla topic undelete` works for file.delete.delay.ms, by default one minute";

const DELETE_EXAMPLES: &str = "\
Examples:
  ottla topic delete orders
  ottla topic delete orders payments --if-exists
  ottla topic delete 'test-*'
      list the matching topics, and ask for confirmation";

#[derive(Debug, Args)]
#[command(after_help = DELETE_EXAMPLES)]
pub(crate) struct DeleteArguments {
    /// Topic names, globs or '/regexes/'. A pattern never matches an internal topic, or any other
    /// name that starts with `_`
    #[arg(required = true, value_name = "TOPIC")]
    names: Vec<String>,
    /// Succeed if a topic does not exist, or a pattern matches nothing
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    confirm: Confirm,
}

pub(crate) async fn delete(session: &Session, arguments: &DeleteArguments) -> Outcome {
    let selection = Selection::expand(&arguments.names, async || {
        let topics = session.admin.describe_topics(None).await?.topics;
        // The broker does not flag every internal topic: `_schemas` is an ordinary topic to it.
        let own = topics
            .iter()
            .filter(|(name, topic)| !topic.is_internal && !name.starts_with('_'));
        Ok(own.map(|(name, _)| name.to_string()).collect())
    })
    .await?;
    if !arguments.if_exists {
        selection.require_matches("topic").map_err(|failure| {
            failure.hint("nothing was changed. A pattern is a glob or a '/regex/', and never matches a name that begins with _")
        })?;
    }
    let names: Vec<&str> = selection.names.iter().map(String::as_str).collect();
    if names.is_empty() {
        return Report::new(session.format).end();
    }
    if !arguments.confirm.is_given() {
        confirm_deletion(session, &selection, arguments.confirm).await?;
    }
    let mut ranges = offset_range::of_topics(session, &names).await;
    let results = session.admin.delete_topics(&names).await?;
    let mut report = Report::new(session.format);
    for (name, result) in results {
        let missing = matches!(&result, Err(rejection) if rejection.code == ErrorCode::UnknownTopicOrPartition);
        if missing && arguments.if_exists {
            report.add(name, "does not exist", Ok::<(), Failure>(()));
            continue;
        }
        let details = offset_range::details(&ranges.remove(&*name).unwrap_or_default());
        report.add_detailed(name, "deleted", result.map(|()| details));
    }
    report.end()
}

async fn confirm_deletion(session: &Session, selection: &Selection, confirm: Confirm) -> Outcome {
    let action = format!("delete {} with all records", selection.preview("topic"));
    if selection
        .names
        .iter()
        .any(|name| name.starts_with("__") || *name == "_schemas")
    {
        return confirm.require(&format!(
            "{action}; an internal topic holds the state of all groups, transactions or schemas"
        ));
    }
    match session.admin.list_deleted_topics().await {
        Err(AdminError::Request(RequestError::NotOttla { .. })) => {
            confirm.require(&format!("{action}, for good"))
        }
        _ if selection.has_matches => confirm.require(&format!("{action}; {UNDELETE_NOTE}")),
        _ => confirm.ask(&format!("{action}; {UNDELETE_NOTE}")),
    }
}

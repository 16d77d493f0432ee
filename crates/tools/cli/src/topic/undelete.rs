//! `topic undelete`, `topic purge` and `topic list --deleted`.

use clap::Args;
use ottla_client::{AdminError, DeletedTopic, ErrorCode, TopicId};
use serde::Serialize;
use serde_json::json;

use crate::{
    arguments::Format,
    confirm::Confirm,
    failure::{Failure, Outcome},
    offset_range,
    output::{Columns, Details, Report, print_json},
    session::Session,
    text::counted,
    time::show_timestamp,
};

pub(super) const UNDELETE_EXAMPLES: &str = "\
Examples:
  ottla topic list --deleted
  ottla topic undelete orders
  ottla topic undelete orders --topic-id 3Kx0nTqBQ0mYw1V8h2c9dA
      choose among several deleted topics of this name

A deleted topic is kept for the file.delete.delay.ms that it had. It comes back with its id, records, \
configs and committed offsets. A group that has since committed to a new topic of the \
same name has no offset: set one with `ottla group reset-offsets`.";

pub(super) const PURGE_EXAMPLES: &str = "\
Examples:
  ottla topic delete orders && ottla topic purge orders";

#[derive(Debug, Args)]
pub(crate) struct DeletedArguments {
    /// Name of the deleted topic
    #[arg(value_name = "TOPIC")]
    name: String,
    /// Id of the deleted topic, if several had this name
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    topic_id: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct PurgeArguments {
    #[command(flatten)]
    topic: DeletedArguments,
    #[command(flatten)]
    confirm: Confirm,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    id: String,
    partitions: i32,
    deleted_at: i64,
    purge_at: i64,
}

pub(super) async fn list(session: &Session) -> Outcome {
    let mut topics = session.admin.list_deleted_topics().await?;
    topics.sort_by_key(|topic| topic.index);
    let row = |topic: DeletedTopic| Row {
        id: id_of(&topic),
        topic: topic.name.to_string(),
        partitions: topic.partitions,
        deleted_at: topic.deleted_at_ms,
        purge_at: topic.purge_at_ms,
    };
    let rows: Vec<Row> = topics.into_iter().map(row).collect();
    if session.format == Format::Json {
        return print_json(&rows);
    }
    let mut columns = Columns::new(&["TOPIC", "ID", "PARTITIONS#", "DELETED", "KEPT-UNTIL"]);
    for row in rows {
        let [deleted, until] = [row.deleted_at, row.purge_at].map(show_timestamp);
        columns.row([
            row.topic,
            row.id,
            row.partitions.to_string(),
            deleted,
            until,
        ]);
    }
    columns.print()
}

pub(super) async fn undelete(session: &Session, arguments: &DeletedArguments) -> Outcome {
    let topic = find(session, arguments).await?;
    let result = match session.admin.undelete_topic(&topic).await {
        Err(AdminError::Rejected(error)) if error.code == ErrorCode::TopicAlreadyExists => {
            let hint = format!(
                "stop the clients that may create it, delete the new topic, and undelete with --topic-id {}",
                id_of(&topic)
            );
            return Err(
                Failure::failed(format!("a new topic has taken the name {}", topic.name))
                    .hint(hint),
            );
        }
        result => result,
    };
    if result.is_ok()
        && let Err(error) = session.admin.wait_for_leaders(&topic.name).await
    {
        let problem = format!(
            "{} is undeleted, but not every partition has a leader: {error}",
            topic.name
        );
        return Err(
            Failure::failed(problem).hint("`ottla cluster health` shows what they wait for")
        );
    }
    let result = match result {
        Ok(()) => Ok(offset_range::of_topic(session, &topic.name).await),
        Err(error) => Err(error),
    };
    let details = result.map(|ranges| offset_range::details(&ranges));
    let mut report = Report::new(session.format);
    report.add_detailed(topic.name.to_string(), "undeleted", details);
    report.end()
}

pub(super) async fn purge(session: &Session, arguments: &PurgeArguments) -> Outcome {
    let topic = find(session, &arguments.topic).await?;
    let action = format!(
        "remove the records of the deleted topic {} for good",
        topic.name
    );
    arguments.confirm.require(&action)?;
    let mut report = Report::new(session.format);
    // A deleted topic has no leaders that could report its offsets.
    let details = Details {
        summary: format!("all records of {}", counted(topic.partitions, "partition")),
        lines: Vec::new(),
        fields: json!({"topic_id": id_of(&topic), "partition_count": topic.partitions}),
    };
    let result = session.admin.purge_topic(&topic).await;
    report.add_detailed(topic.name.to_string(), "purged", result.map(|()| details));
    report.end()
}

async fn find(session: &Session, arguments: &DeletedArguments) -> Outcome<DeletedTopic> {
    let DeletedArguments { name, topic_id } = arguments;
    let mut topics = session.admin.list_deleted_topics().await?;
    topics.retain(|topic| {
        topic.name == **name && topic_id.as_ref().is_none_or(|id| *id == id_of(topic))
    });
    match topics.pop() {
        Some(topic) if topics.is_empty() => Ok(topic),
        Some(_) => Err(
            Failure::failed(format!("several deleted topics are named {name}"))
                .hint("choose one with --topic-id; `ottla topic list --deleted` shows the ids"),
        ),
        None => Err(Failure::not_found(format!(
            "no deleted topic {name} is kept: it was purged, undeleted or never deleted"
        ))
        .hint("`ottla topic list --deleted` shows what can be undeleted")),
    }
}

fn id_of(topic: &DeletedTopic) -> String {
    TopicId::new(topic.topic_id)
        .map(|id| id.to_string())
        .unwrap_or_default()
}

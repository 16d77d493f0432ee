//! Creates, configures, grows, empties and deletes topics.

use askama::Template;
use axum::{
    Form,
    extract::{Path, Query},
    response::{IntoResponse, Response},
};

use ottla_access::{Operation, Resource};
use ottla_client::{
    AdminError, ConfigChange, ConfigEntry, ConfigResource, ErrorCode, NewTopic, TopicPartition,
};

use super::{params::Params, sources};
use crate::{
    context::Context,
    error::{PageError, render},
    format::{Figure, url_encoded},
};

/// The [`ConfigEntry::source`] of a value that is set on the topic.
const TOPIC_SOURCE: i8 = 1;

#[derive(Template)]
#[template(path = "topic_new.html")]
struct New<'a> {
    cx: &'a Context,
    params: &'a Params,
    error: Option<&'a str>,
}

pub(super) async fn new(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    render(&New {
        cx: &cx,
        params: &params,
        error: None,
    })
}

pub(super) async fn create(cx: Context, Form(params): Form<Params>) -> Result<Response, PageError> {
    let created = async { Ok::<_, PageError>(cx.admin().create_topic(new_topic(&params)?).await?) };
    let Err(error) = created.await else {
        return Ok(redirect(&cx, params.get("name"), ""));
    };
    let form = render(&New {
        cx: &cx,
        params: &params,
        error: Some(&error.message),
    })?;
    Ok((error.status, form).into_response())
}

fn new_topic(params: &Params) -> Result<NewTopic, PageError> {
    let mut topic = NewTopic {
        name: params.required("name")?,
        partitions: params.optional("partitions")?,
        replication_factor: params.optional("replicas")?,
        ..NewTopic::default()
    };
    for key in ["cleanup.policy", "retention.ms"] {
        if params.has(key) {
            topic = topic.config(key, params.get(key));
        }
    }
    for line in params
        .get("configs")
        .lines()
        .filter(|line| !line.trim().is_empty())
    {
        let malformed =
            || PageError::bad_request(format!("“{line}” must have the form key=value."));
        let (key, value) = line.split_once('=').ok_or_else(malformed)?;
        topic = topic.config(key.trim(), value.trim());
    }
    Ok(topic)
}

#[derive(Template)]
#[template(path = "topic_settings.html")]
struct Settings<'a> {
    cx: &'a Context,
    params: &'a Params,
    topic: &'a str,
    partitions: usize,
    /// The topic's configs, with those that are set on the topic first. Empty if the user may not
    /// describe configs.
    configs: Vec<(String, ConfigEntry)>,
}

impl Settings<'_> {
    fn is_only_compacted(&self) -> bool {
        let mut configs = self.configs.iter();
        configs.any(|(key, entry)| {
            key == "cleanup.policy" && entry.value.as_deref() == Some("compact")
        })
    }

    fn may(&self, operation: Operation) -> bool {
        sources::may(self.cx, operation, Resource::topic(self.topic))
    }
}

pub(super) async fn show(
    cx: Context,
    Path(name): Path<String>,
    Query(params): Query<Params>,
) -> Result<Response, PageError> {
    let partitions = sources::topic(&cx, &name)?.partitions.len();
    let mut configs = Vec::new();
    if cx.allows(Operation::DescribeConfigs, Resource::topic(&name)) {
        let resources = [ConfigResource::Topic(name.clone())];
        for described in cx
            .admin()
            .describe_configs_of(&resources, None, true)
            .await?
            .into_values()
        {
            configs.extend(described?);
        }
    }
    configs.sort_by_key(|(_, entry)| entry.source != TOPIC_SOURCE);
    render(&Settings {
        cx: &cx,
        params: &params,
        topic: &name,
        partitions,
        configs,
    })
}

/// Formats the value of a `.ms` or `.bytes` config in a larger unit, such as `7 d`.
pub(super) fn readable(key: &str, value: &str) -> Option<String> {
    let format: fn(&i64) -> String = match key.rsplit('.').next()? {
        "ms" => Figure::duration,
        "bytes" => Figure::byte_size,
        _ => return None,
    };
    match value.parse().ok()? {
        i64::MAX => Some("unlimited".to_owned()),
        -1 if key.contains("retention") => Some("unlimited".to_owned()),
        number => (number >= 1000).then(|| format(&number)),
    }
}

/// Changes only one config, so that concurrent changes to other configs are not overwritten.
pub(super) async fn alter(
    cx: Context,
    Path(name): Path<String>,
    Form(params): Form<Params>,
) -> Result<Response, PageError> {
    let change = if params.has("delete") {
        ConfigChange::Delete
    } else {
        ConfigChange::Set(params.get("value").trim().to_owned())
    };
    let changes = [(params.required("key")?, change)].into();
    cx.admin()
        .alter_configs(&ConfigResource::Topic(name.clone()), &changes, false)
        .await?;
    Ok(redirect(&cx, &name, "/settings"))
}

pub(super) async fn grow(
    cx: Context,
    Path(name): Path<String>,
    Form(params): Form<Params>,
) -> Result<Response, PageError> {
    let counts = [(name.clone(), params.required("partitions")?)].into();
    let results = cx.admin().create_partitions(&counts, false).await?;
    results.into_values().collect::<Result<(), _>>()?;
    Ok(redirect(&cx, &name, ""))
}

/// Deletes the records of all partitions. The topic, its configs and the groups' offsets stay.
pub(super) async fn empty(
    cx: Context,
    Path(name): Path<String>,
    Form(params): Form<Params>,
) -> Result<Response, PageError> {
    require_confirmation(&params, &name)?;
    let topic = sources::topic(&cx, &name)?;
    let partitions = topic.partitions.keys();
    let ends = partitions.map(|index| (TopicPartition::new(name.as_str(), index.get()), None));
    let results = cx.admin().delete_records(ends.collect()).await;
    let emptied = results.values().flatten().count();
    let Some(error) = results.into_values().find_map(Result::err) else {
        return Ok(redirect(&cx, &name, ""));
    };
    let mut error = explain_refusal(&name, error);
    if emptied > 0 {
        let total = topic.partitions.len();
        error.message = format!("Emptied only {emptied} of {total} partitions. {error}");
    }
    Err(error)
}

/// Explains the error codes of DeleteRecords, whose response has no messages.
fn explain_refusal(topic: &str, error: AdminError) -> PageError {
    let AdminError::Rejected(rejection) = &error else {
        return error.into();
    };
    match rejection.code {
        ErrorCode::PolicyViolation => PageError::bad_request(format!(
            "{topic} is compacted or read-only, so it cannot be emptied. To empty a compacted \
             topic, first set its cleanup.policy to compact,delete, which also turns on retention."
        )),
        ErrorCode::InvalidTopicException => PageError::bad_request(format!(
            "{topic} is a protected internal topic, so it cannot be emptied."
        )),
        _ => error.into(),
    }
}

pub(super) async fn delete(
    cx: Context,
    Path(name): Path<String>,
    Form(params): Form<Params>,
) -> Result<Response, PageError> {
    require_confirmation(&params, &name)?;
    let results = cx.admin().delete_topics(&[&name]).await?;
    results.into_values().collect::<Result<(), _>>()?;
    Ok(cx.redirect("topics"))
}

fn require_confirmation(params: &Params, topic: &str) -> Result<(), PageError> {
    if params.is("confirm", topic) {
        return Ok(());
    }
    Err(PageError::bad_request(
        "Nothing was deleted: type the topic's name to confirm.",
    ))
}

fn redirect(cx: &Context, topic: &str, tab: &str) -> Response {
    cx.redirect(&format!("topics/{}{tab}", url_encoded(topic)))
}

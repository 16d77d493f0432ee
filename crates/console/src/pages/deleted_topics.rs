//! Lists and undeletes deleted topics.

use askama::Template;
use axum::{Form, response::Response};

use ottla_client::DeletedTopic;

use super::params::Params;
use crate::{
    context::Context,
    error::{PageError, render},
    format::{Figure, url_encoded},
};

#[derive(Template)]
#[template(path = "topics_deleted.html")]
struct List<'a> {
    cx: &'a Context,
    rows: Vec<DeletedTopic>,
}

pub(super) async fn list(cx: Context) -> Result<Response, PageError> {
    let mut rows = cx.admin().list_deleted_topics().await?;
    rows.sort_by_key(|topic| std::cmp::Reverse(topic.index));
    render(&List { cx: &cx, rows })
}

pub(super) async fn undelete(
    cx: Context,
    Form(params): Form<Params>,
) -> Result<Response, PageError> {
    let topics = cx.admin().list_deleted_topics().await?;
    let topic = topics
        .iter()
        .find(|topic| params.is("id", &topic.topic_id.to_string()));
    let topic = topic
        .ok_or_else(|| PageError::not_found("The topic was purged or is already undeleted."))?;
    cx.admin().undelete_topic(topic).await?;
    Ok(cx.redirect(&format!("topics/{}", url_encoded(&topic.name))))
}

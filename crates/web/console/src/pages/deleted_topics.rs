//! Lists and undeletes deleted topics.

use askama::Template;
use axum::{Form, extract::Query, response::Response};

use ottla_client::DeletedTopic;

use super::{
    params::Params,
    sorting::{Column, MAIN, Sorted},
};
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
    table: Sorted,
}

const COLUMNS: &[Column<DeletedTopic>] = &[
    Column::Text("name", |row| Some(row.name.to_string())),
    Column::Amount("partitions", |row| row.partitions.whole()),
    Column::Ordinal("deleted", |row| row.deleted_at_ms.whole()),
    Column::Ordinal("until", |row| row.purge_at_ms.whole()),
];

pub(super) async fn list(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    params.allow(&["sort", "order", "page"])?;
    let mut rows = cx.admin().list_deleted_topics().await?;
    rows.sort_by_key(|topic| std::cmp::Reverse(topic.index));
    render(&List {
        cx: &cx,
        table: MAIN.show(&params, &mut rows, COLUMNS)?,
        rows,
    })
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

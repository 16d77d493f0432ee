//! The subjects of the schema registry, and the differences between their versions.

use std::time::Duration;

use askama::Template;
use axum::{extract::Query, response::Response};
use similar::{
    ChangeTag,
    algorithms::{Capture, Replace, myers},
};

use ottla_access::{Operation, Resource};
use ottla_registry::{Snapshot, Version, topic_of};

use super::{
    params::Params,
    sorting::{Column, MAIN, Sorted},
    sources,
};
use crate::{
    context::Context,
    error::{PageError, render},
    format,
};

/// The time limit for computing a diff. A diff that reaches the limit is still correct, but may not
/// be minimal.
const DIFF_TIMEOUT: Duration = Duration::from_millis(50);

#[derive(Template)]
#[template(path = "subjects.html")]
struct Subjects<'a> {
    cx: &'a Context,
    params: &'a Params,
    snapshot: &'a Snapshot,
    table: Sorted,
    /// The latest version of each subject.
    rows: Vec<&'a Version>,
}

fn columns<'a>() -> [Column<&'a Version>; 4] {
    [
        Column::Text("subject", |row| Some(row.subject.to_string())),
        Column::Text("format", |row| Some(row.content.format.to_string())),
        Column::Amount("version", |row| Some(row.version.into())),
        Column::Ordinal("id", |row| Some(row.id.into())),
    ]
}

pub(super) async fn list(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    params.allow(&["q", "sort", "order", "page"])?;
    let snapshot = cx.schemas().await?;
    let matches = params.matcher();
    let subjects = snapshot
        .subjects()
        .filter(|subject| matches(subject) && sources::sees_topic(&cx, topic_of(subject)));
    let mut rows = subjects
        .filter_map(|subject| snapshot.versions(subject).next_back())
        .collect();
    render(&Subjects {
        cx: &cx,
        params: &params,
        snapshot: &snapshot,
        table: MAIN.show(&params, &mut rows, &columns())?,
        rows,
    })
}

#[derive(Template)]
#[template(path = "subject.html")]
struct Subject<'a> {
    cx: &'a Context,
    compatibility: String,
    versions: Vec<&'a Version>,
    shown: &'a Version,
    base: &'a Version,
    /// The HTML element and the text of each line.
    lines: Vec<(&'static str, String)>,
}

/// Shows `version` (by default the latest) as changes from `base` (by default its predecessor).
pub(super) async fn show(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    params.allow(&["subject", "version", "base"])?;
    let subject = params.get("subject");
    cx.require(Operation::Describe, Resource::topic(topic_of(subject)))?;
    let snapshot = cx.schemas().await?;
    let versions: Vec<&Version> = snapshot.versions(subject).rev().collect();
    let find = |number: Option<i32>| {
        let found = versions
            .iter()
            .find(|version| number.is_none_or(|number| number == version.version));
        found.copied().ok_or_else(|| {
            PageError::not_found(format!(
                "The subject {subject} or this version does not exist."
            ))
        })
    };
    let shown = find(params.optional("version")?)?;
    let base = match params.optional("base")? {
        None => versions
            .iter()
            .copied()
            .find(|version| version.version < shown.version)
            .unwrap_or(shown),
        number => find(number)?,
    };
    render(&Subject {
        cx: &cx,
        compatibility: snapshot.compatibility(subject).to_string(),
        lines: diff(
            &indented(&base.content.text),
            &indented(&shown.content.text),
        ),
        versions,
        shown,
        base,
    })
}

/// Puts each field of an Avro or JSON schema on its own line, as in a Protobuf file.
fn indented(schema: &str) -> String {
    if schema.trim_start().starts_with(['{', '[']) {
        format::indent(schema)
    } else {
        schema.to_owned()
    }
}

fn diff(old: &str, new: &str) -> Vec<(&'static str, String)> {
    let [old, new]: [Vec<&str>; 2] = [old, new].map(|text| text.lines().collect());
    let deadline = (tokio::time::Instant::now() + DIFF_TIMEOUT).into_std();
    let mut hook = Replace::new(Capture::new());
    // Call the Myers algorithm directly. `TextDiff` would compile in all of the library's
    // algorithms, a third of this crate's machine code.
    let Ok(()) = myers::diff_deadline_raw(
        &mut hook,
        &old,
        0..old.len(),
        &new,
        0..new.len(),
        Some(deadline),
    );
    let operations = hook.into_inner().into_ops();
    let changes = operations
        .iter()
        .flat_map(|operation| operation.iter_changes(&old, &new));
    let lines = changes.map(|change| {
        let element = match change.tag() {
            ChangeTag::Equal => "span",
            ChangeTag::Delete => "del",
            ChangeTag::Insert => "ins",
        };
        (element, change.value().trim_end().to_owned())
    });
    lines.collect()
}

//! Look-ups by schema id and GUID. A caller may see a schema if it may see one of the schema's
//! subjects.

use std::collections::BTreeSet;

use serde_json::json;
use uuid::Uuid;

use ottla_schema::SchemaId;

use super::call::{Call, Reply};
use crate::{
    content::Version,
    error::{Code, Result},
    subject::{context_name, context_of, split},
};

pub(super) fn get(call: &Call<'_>) -> Result<Reply> {
    let version = find(call)?;
    let in_subject = split(&version.subject).1 == split(call.subject).1;
    let mut json = if in_subject {
        version.to_json()
    } else {
        version.content.to_json()
    };
    json["schema"] = call.text(version)?.into();
    if call.flag("fetchMaxId") {
        json["maxId"] = call.state.id_max(context_of(&version.subject)).into();
    }
    Ok(reply(call, version, json.to_string()))
}

pub(super) fn text(call: &Call<'_>) -> Result<Reply> {
    let version = find(call)?;
    Ok(reply(call, version, call.text(version)?))
}

pub(super) fn subjects(call: &Call<'_>) -> Result<Reply> {
    call.page(BTreeSet::from_iter(
        uses(call)?.into_iter().map(|(subject, _)| subject),
    ))
}

pub(super) fn versions(call: &Call<'_>) -> Result<Reply> {
    call.page(
        uses(call)?
            .into_iter()
            .map(|(subject, version)| json!({"subject": subject, "version": version})),
    )
}

pub(super) fn ids(call: &Call<'_>) -> Result<Reply> {
    let all = call
        .snapshot
        .with_id(SchemaId::Guid(find(call)?.content.guid.into_bytes()));
    let ids: BTreeSet<_> = all
        .filter(|version| call.can_see(&version.subject))
        .map(|version| (context_name(&version.subject), version.id))
        .collect();
    call.page(
        ids.into_iter()
            .map(|(context, id)| json!({"context": context, "id": id})),
    )
}

fn reply(call: &Call<'_>, version: &Version, body: String) -> Reply {
    let is_exact = [&*version.subject, context_of(&version.subject)].contains(&call.subject);
    Reply {
        is_provisional: !is_exact || call.flag("fetchMaxId"),
        ..Reply::text(body)
    }
}

fn find<'a>(call: &Call<'a>) -> Result<&'a Version> {
    let item = &call.request.item;
    let guid = || Some(SchemaId::Guid(Uuid::try_parse(item).ok()?.into_bytes()));
    let id = item.parse().ok().map(SchemaId::Id).or_else(guid);
    let found = id.and_then(|id| {
        call.snapshot
            .find(id, call.subject, &|subject| call.can_see(subject))
    });
    found.ok_or_else(|| Code::SchemaNotFound.with(format!("Schema {item} not found")))
}

/// Returns the subjects and versions that have the requested schema.
fn uses<'a>(call: &Call<'a>) -> Result<BTreeSet<(&'a str, i32)>> {
    let found = find(call)?;
    let all = call.snapshot.with_id(SchemaId::Id(found.id));
    let listed = all.filter(|version| {
        context_of(&version.subject) == context_of(&found.subject)
            && call.lists(version.deleted)
            && call.can_see(&version.subject)
    });
    Ok(listed
        .map(|version| (&*version.subject, version.version))
        .collect())
}

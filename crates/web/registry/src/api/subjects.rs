//! Registration, look-up, compatibility checks and listings of subjects and their versions.

use std::{collections::BTreeSet, sync::Arc};

use serde_json::json;

use ottla_access::Operation;
use ottla_schema::REFERENCES_MAX;

use super::call::{Call, Reply};
use crate::{
    candidate::Candidate,
    content::{SchemaJson, Version},
    error::{Code, Result},
    record::Record,
    state::Lookup,
    subject::{context_name, context_of, qualify, split},
};

/// Maximum number of schemas in a listing, as in Confluent's registry.
const LISTED_MAX: usize = 1000;

pub(super) fn register(call: &Call<'_>) -> Result<Reply> {
    if split(call.subject).1.is_empty() {
        return Err(Code::InvalidSubject.with("The subject is empty."));
    }
    let json: SchemaJson = call.body(Code::InvalidSchema)?;
    let call = &call.with_default_format(json.text_format());
    let id = json.id.filter(|id| *id > 0);
    let number = json.version.filter(|number| *number > 0);
    let mut candidate = candidate(call, json)?;
    let is_chosen = |known: &&Version| {
        id.is_none_or(|id| id == known.id) && number.is_none_or(|number| number == known.version)
    };
    let mut known = candidate.registered(false)?.filter(is_chosen);
    // Only a normal registration inherits metadata and rules. An imported schema, which has an id,
    // is stored unchanged.
    if known.is_none() && id.is_none() && candidate.inherit()? {
        known = candidate.registered(false)?.filter(is_chosen);
    }
    if let Some(known) = known {
        return call.describe(known);
    }
    call.check_writable()?;
    let owner = call.request.caller.tenant();
    let version = candidate.into_version(id, number, owner, &|subject| call.can_see(subject))?;
    call.state.charges.check(owner, version.bytes())?;
    let context = split(call.subject).0;
    let mut records = vec![Record::schema(&version, false)];
    let has_new_id = id.is_none() && version.id > call.state.id_max(context);
    if has_new_id && call.state.must_skip_ids(context) {
        records.push(Record::skipped_ids(context, call.state.timeline));
    }
    Ok(call.describe(&version)?.after(records))
}

pub(super) fn look_up(call: &Call<'_>) -> Result<Reply> {
    call.check_subject_exists(call.flag("deleted"))?;
    let json: SchemaJson = call.body(Code::InvalidSchema)?;
    let call = &call.with_default_format(json.text_format());
    let found = candidate(call, json)?.registered(call.flag("deleted"))?;
    call.describe(found.ok_or_else(|| Code::SchemaNotFound.with("Schema not found"))?)
}

/// Checks compatibility with the version in the path. If the path has no version, checks against
/// the same versions as a registration would.
pub(super) fn check(call: &Call<'_>) -> Result<Reply> {
    let mut versions: Vec<&Version> = call.snapshot.versions(call.subject).rev().collect();
    if !call.request.item.is_empty() {
        match call.version_number()? {
            None => versions.truncate(1),
            Some(_) => versions = vec![call.version(false).map_err(|_| call.version_not_found())?],
        }
    }
    let mut candidate = candidate(call, call.body(Code::InvalidSchema)?)?;
    candidate.inherit()?;
    let problems =
        candidate.incompatibilities(&mut versions.into_iter(), &|subject| call.can_see(subject))?;
    let mut json = json!({"is_compatible": problems.is_empty()});
    if call.flag("verbose") {
        json["messages"] = problems.into();
    }
    Ok(Reply::json(json))
}

fn candidate<'a>(call: &Call<'a>, json: SchemaJson) -> Result<Candidate<'a>> {
    let content = json
        .into_content()
        .map_err(|reason| Code::InvalidSchema.with(format!("Invalid request body: {reason}")))?;
    if content.references.len() > REFERENCES_MAX {
        return Err(Code::TooLarge.with(format!(
            "The schema has more than {REFERENCES_MAX} references."
        )));
    }
    for reference in &content.references {
        call.authorize(
            Operation::Describe,
            &qualify(context_of(call.subject), &reference.subject),
        )?;
    }
    let visible = |subject: &str| call.can_see(subject);
    Candidate::new(
        call.snapshot,
        call.subject,
        content,
        call.flag("normalize"),
        &visible,
        call.proceed,
    )
}

pub(super) fn get(call: &Call<'_>) -> Result<Reply> {
    call.describe(call.version(call.flag("deleted"))?)
}

pub(super) fn text(call: &Call<'_>) -> Result<Reply> {
    call.text(call.version(call.flag("deleted"))?)
        .map(Reply::text)
}

/// Returns the newest version whose metadata has all the given properties.
pub(super) fn with_metadata(call: &Call<'_>) -> Result<Reply> {
    call.check_subject_exists(call.flag("deleted"))?;
    for version in call
        .state
        .versions(call.subject, call.flag("deleted"))
        .rev()
    {
        (call.proceed)()?;
        let properties = version.content.metadata.get(&["properties"]);
        let mut wanted = call.request.params("key").zip(call.request.params("value"));
        if wanted.all(|(key, value)| properties[key] == value) {
            return call.describe(version);
        }
    }
    Err(Code::SchemaNotFound.with("Schema not found"))
}

pub(super) fn referrers(call: &Call<'_>) -> Result<Reply> {
    let target = call.version(true)?;
    let all = call.state.find(&Lookup::ReferrersOf(
        Arc::clone(&target.subject),
        target.version,
    ));
    let listed =
        all.filter(|version| call.lists(version.deleted) && call.can_see(&version.subject));
    call.page(listed.map(|version| version.id).collect::<BTreeSet<_>>())
}

pub(super) fn list_versions(call: &Call<'_>) -> Result<Reply> {
    call.check_subject_exists(call.lists(true))?;
    let listed = call
        .state
        .versions(call.subject, true)
        .filter(|version| call.lists(version.deleted));
    let negative = call.flag("deletedAsNegative");
    call.page(listed.map(|version| {
        if negative && version.deleted {
            version.version.saturating_neg()
        } else {
            version.version
        }
    }))
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    call.page(
        matching(call)
            .filter(|subject| call.lists(call.snapshot.versions(subject).next().is_none())),
    )
}

pub(super) fn list_schemas(call: &Call<'_>) -> Result<Reply> {
    let deleted = call.flag("deleted");
    let latest_only = call.flag("latestOnly");
    let all = matching(call).flat_map(|subject| {
        let versions = call.state.versions(subject, deleted);
        let older = if latest_only {
            versions.clone().count().saturating_sub(1)
        } else {
            0
        };
        versions.skip(older)
    });
    let limit = call.count("limit").unwrap_or(LISTED_MAX).min(LISTED_MAX);
    let listed = all.skip(call.count("offset").unwrap_or(0)).take(limit);
    Reply::list(listed.map(Version::to_json))
}

pub(super) fn list_contexts(call: &Call<'_>) -> Result<Reply> {
    let names: BTreeSet<&str> = matching(call).map(context_name).chain(["."]).collect();
    let prefix = call.request.param("contextPrefix").unwrap_or_default();
    call.page(names.into_iter().filter(|name| name.starts_with(prefix)))
}

/// Returns the visible subjects that match `subjectPrefix`, where `:*:` stands for any context.
fn matching<'a>(call: &Call<'a>) -> impl Iterator<Item = &'a str> {
    let prefix = call.request.param("subjectPrefix").unwrap_or(":*:");
    let any_context = prefix.starts_with(":*:") && call.request.context.is_empty();
    let prefix = qualify(&call.request.context, prefix.trim_start_matches(":*:"));
    call.state
        .subjects
        .keys()
        .map(|subject| &**subject)
        .filter(move |subject| {
            let (context, name) = split(subject);
            let wanted = split(&prefix);
            (any_context || context == wanted.0)
                && name.starts_with(wanted.1)
                && call.can_see(subject)
        })
}

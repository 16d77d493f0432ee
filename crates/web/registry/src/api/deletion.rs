//! Deletes subjects and versions. A soft deletion keeps a schema readable by id, and must precede a
//! permanent deletion.

use std::sync::Arc;

use serde_json::{Value, json};

use super::call::{Call, Reply};
use crate::{
    content::Version,
    error::{Code, Result},
    record::{KeyType, Record},
    state::Lookup,
    subject::{context_of, context_prefix},
};

pub(super) fn subject(call: &Call<'_>) -> Result<Reply> {
    let subject = call.subject;
    let permanent = call.flag("permanent");
    call.check_subject_exists(true)?;
    let versions: Vec<&Version> = call.state.versions(subject, permanent).collect();
    if versions.is_empty() {
        return Err(Code::SubjectSoftDeleted.with(format!(
            "Subject '{subject}' is already soft-deleted. Use permanent=true."
        )));
    }
    if permanent && versions.iter().any(|version| !version.deleted) {
        return Err(Code::SubjectNotSoftDeleted
            .with(format!("Subject '{subject}' must be soft-deleted first.")));
    }
    let mut records = delete(call, &versions)?;
    if !permanent {
        // Compaction keeps only the last DELETE_SUBJECT record of a subject, so this record must
        // also cover the versions that were deleted earlier.
        let last = call
            .state
            .versions(subject, true)
            .next_back()
            .map(|last| last.version);
        records.push(Record::new(
            KeyType::DeleteSubject,
            subject,
            json!({"version": last}),
        ));
    }
    let numbers = Value::from_iter(versions.iter().map(|version| version.version));
    Ok(reply(numbers, versions[0], records))
}

pub(super) fn version(call: &Call<'_>) -> Result<Reply> {
    let permanent = call.flag("permanent");
    let version = call.version(permanent || call.version_number()?.is_some())?;
    let number = version.version;
    if version.deleted && !permanent {
        return Err(Code::VersionSoftDeleted.with(format!(
            "Version {number} is already soft-deleted. Use permanent=true."
        )));
    }
    if permanent && !version.deleted {
        return Err(Code::VersionNotSoftDeleted
            .with(format!("Version {number} must be soft-deleted first.")));
    }
    let mut records = delete(call, &[version])?;
    if !permanent {
        records.push(Record::schema(version, true));
    }
    Ok(reply(number.into(), version, records))
}

/// Builds the reply to a deletion. A deletion is never refused for lack of quota, so its records
/// are charged to the owner of the `deleted` version and not to the caller.
fn reply(body: Value, deleted: &Version, records: Vec<Record>) -> Reply {
    Reply {
        owner: Some(deleted.owner.clone()),
        ..Reply::json(body).after(records)
    }
}

/// Deletes a context, which must be empty. A context exists only while it has subjects, so there is
/// nothing to write.
pub(super) fn context(call: &Call<'_>) -> Result<Reply> {
    if call
        .state
        .in_scope(&context_prefix(&call.request.item))
        .next()
        .is_some()
    {
        return Err(Code::ContextNotEmpty.with("The context still has subjects."));
    }
    Ok(Reply::default())
}

/// Checks that `versions` can be deleted, and returns the records to write. For a soft deletion,
/// the caller adds the record that marks the versions as deleted.
fn delete(call: &Call<'_>, versions: &[&Version]) -> Result<Vec<Record>> {
    call.check_writable()?;
    let state = call.state;
    let subject = call.subject;
    let permanent = call.flag("permanent");
    let remains = |other: &Version| {
        let found = versions.binary_search_by_key(&other.version, |version| version.version);
        *other.subject != *subject || found.is_err()
    };
    for version in versions {
        // A soft-deleted schema is still readable by id, so the schemas that it refers to cannot be
        // deleted permanently.
        let mut referrers = state.find(&Lookup::ReferrersOf(
            Arc::clone(&version.subject),
            version.version,
        ));
        if let Some(other) = referrers.find(|other| (permanent || !other.deleted) && remains(other))
        {
            return Err(Code::Referenced.with(format!(
                "Schema {} refers to version {} of '{subject}'.",
                other.id, version.version
            )));
        }
    }
    let mut records = Vec::new();
    if permanent {
        // Delete the newest version first, so that the state removes each version from the end of
        // its list.
        records.extend(
            versions
                .iter()
                .rev()
                .map(|version| Record::tombstone(version)),
        );
        records.push(Record::id_max(
            context_of(subject),
            state.id_max(context_of(subject)),
        ));
    } else if state.versions(subject, false).count() == versions.len() {
        records.extend(
            [KeyType::Config, KeyType::Mode].map(|kind| Record::new(kind, subject, Value::Null)),
        );
    }
    Ok(records)
}

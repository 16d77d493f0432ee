//! The input and output of a handler.

use std::sync::Arc;

use axum::http::StatusCode;
use serde_json::Value;

use ottla_access::{Operation, Resource};
use ottla_ledger::Tenant;

use crate::{
    candidate::Proceed,
    content::Version,
    error::{Code, Error, Result},
    host::Caller,
    limits::Charged,
    record::Record,
    settings::Mode,
    snapshot::Snapshot,
    state::State,
    subject::{split, topic_of},
};

/// Maximum size of a list in a response.
const LISTED_BYTES_MAX: usize = 16 << 20;

pub(super) struct Request {
    pub(super) caller: Arc<dyn Caller>,
    /// The prefix of the context that the path `/contexts/{context}/...` names. Empty for the
    /// default context.
    pub(super) context: String,
    /// The `{subject}` of the path. For a route without a subject in its path, the query parameter
    /// `subject`, which selects a context.
    pub(super) subject: String,
    /// The path's other variable: a version, id, GUID or context name.
    pub(super) item: String,
    pub(super) query: Vec<(String, String)>,
    pub(super) body: Charged,
    pub(super) cluster_id: Option<String>,
}

/// A request with the state to answer it from.
pub(super) struct Call<'a> {
    pub(super) request: &'a Request,
    pub(super) snapshot: &'a Snapshot,
    pub(super) state: &'a State,
    /// The stored name of the request's subject or context.
    pub(super) subject: &'a str,
    /// The requested format of the schema text in the response. `None` returns the text as it is
    /// stored.
    pub(super) format: Option<&'a str>,
    pub(super) proceed: Proceed<'a>,
}

/// A response, and the records to commit before it is sent.
#[derive(Default)]
pub(super) struct Reply {
    pub(super) body: String,
    pub(super) records: Vec<Record>,
    /// The tenant whose storage quota the records count against. `None` means the caller.
    pub(super) owner: Option<Tenant>,
    /// The subject that the request acted on, if it named an alias.
    pub(super) resolved: Option<String>,
    /// Whether a newer state could give a different response, so that this reply must not be sent
    /// if it came from the cached state.
    pub(super) is_provisional: bool,
}

impl Reply {
    pub(super) fn text(body: String) -> Reply {
        Reply {
            body,
            ..Reply::default()
        }
    }

    pub(super) fn json(body: impl Into<Value>) -> Reply {
        Reply::text(body.into().to_string())
    }

    /// Responds with a JSON list. Fails as soon as the list exceeds `LISTED_BYTES_MAX`.
    pub(super) fn list(items: impl Iterator<Item = impl Into<Value>>) -> Result<Reply> {
        let mut body = "[".to_owned();
        for (count, item) in items.enumerate() {
            body.extend([if count > 0 { "," } else { "" }, &item.into().to_string()]);
            if body.len() > LISTED_BYTES_MAX {
                let reason = format!("The response is too large. Use limit={count}.");
                return Err(Code::TooLarge.with(reason));
            }
        }
        Ok(Reply::text(body + "]"))
    }

    pub(super) fn after(self, records: Vec<Record>) -> Reply {
        Reply { records, ..self }
    }
}

impl Request {
    /// Requires a permission on a subject's topic, or on the cluster if `scope` is a whole context.
    pub(super) fn authorize(&self, operation: Operation, scope: &str) -> Result<()> {
        let resource = match split(scope).1 {
            // Anyone may read a context's settings, because every client needs the settings that
            // its subjects inherit.
            "" if operation == Operation::Describe => return Ok(()),
            "" => Resource::CLUSTER,
            _ => Resource::topic(topic_of(scope)),
        };
        if self.caller.authorize(operation, resource) {
            return Ok(());
        }
        Err(Code::Forbidden.with(format!("The request needs {operation} on {resource}.")))
    }

    pub(super) fn params(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.query
            .iter()
            .filter(move |(key, _)| key == name)
            .map(|(_, value)| value.as_str())
    }

    pub(super) fn param(&self, name: &'static str) -> Option<&str> {
        self.params(name).next()
    }
}

impl<'a> Call<'a> {
    pub(super) fn with_default_format(&self, format: Option<&'a str>) -> Call<'a> {
        Call {
            format: self.format.or(format),
            ..*self
        }
    }

    pub(super) fn flag(&self, name: &'static str) -> bool {
        self.request
            .param(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns whether a listing includes an item, according to the query parameters `deleted` and
    /// `deletedOnly`.
    pub(super) fn lists(&self, is_deleted: bool) -> bool {
        if self.flag("deletedOnly") {
            is_deleted
        } else {
            !is_deleted || self.flag("deleted")
        }
    }

    /// Returns a non-negative number parameter.
    pub(super) fn count(&self, name: &'static str) -> Option<usize> {
        self.request.param(name)?.parse().ok()
    }

    /// Responds with the part of a list that `offset` and `limit` select.
    pub(super) fn page(&self, items: impl IntoIterator<Item = impl Into<Value>>) -> Result<Reply> {
        let items = items.into_iter().skip(self.count("offset").unwrap_or(0));
        Reply::list(items.take(self.count("limit").unwrap_or(usize::MAX)))
    }

    pub(super) fn can_see(&self, subject: &str) -> bool {
        self.request
            .caller
            .permits(Operation::Describe, Resource::topic(topic_of(subject)))
    }

    pub(super) fn authorize(&self, operation: Operation, scope: &str) -> Result<()> {
        self.request.authorize(operation, scope)
    }

    /// Adds a config or mode record to `reply`. Fails if the record would exceed the caller's
    /// storage quota.
    pub(super) fn storing(&self, reply: Reply, record: Record) -> Result<Reply> {
        let tenant = self.request.caller.tenant();
        self.state.charges.check_record(tenant, &record)?;
        Ok(reply.after(vec![record]))
    }

    /// Fails if another schema registry wrote the topic's last record, because that registry may
    /// still be running.
    pub(super) fn check_sole_writer(&self) -> Result<()> {
        self.state.foreign_offset.map_or(Ok(()), |offset| {
            Err(Code::NotPermitted.with(format!(
                "Another registry or a mirror wrote to the registry's topic at offset {offset}. Stop it, \
                 then take over with PUT /mode?force=true and the body {{\"mode\":\"READWRITE\"}}."
            )))
        })
    }

    pub(super) fn check_writable(&self) -> Result<()> {
        self.check_sole_writer()?;
        if matches!(
            self.state.mode(self.subject),
            Mode::ReadOnly | Mode::ReadOnlyOverride
        ) {
            return Err(Code::NotPermitted
                .with(format!("Subject '{}' is in read-only mode.", self.subject)));
        }
        Ok(())
    }

    pub(super) fn check_subject_exists(&self, deleted: bool) -> Result<()> {
        let first = self.state.versions(self.subject, deleted).next();
        first
            .map(|_| ())
            .ok_or_else(|| Error::subject_not_found(self.subject))
    }

    /// Parses the version in the path. Returns `None` for `latest` and -1.
    pub(super) fn version_number(&self) -> Result<Option<i32>> {
        let text = &self.request.item;
        match text.parse() {
            Ok(number @ 1..) => Ok(Some(number)),
            _ if text == "-1" || text.eq_ignore_ascii_case("latest") => Ok(None),
            _ => Err(Code::InvalidVersion.with(format!(
                "Version '{text}' is neither 'latest' nor from 1 to 2147483647."
            ))),
        }
    }

    /// Returns the version that the path names. Soft-deleted versions are found only if `deleted`
    /// is set.
    pub(super) fn version(&self, deleted: bool) -> Result<&'a Version> {
        let number = self.version_number()?;
        self.check_subject_exists(deleted)?;
        let found = self
            .state
            .versions(self.subject, deleted)
            .rfind(|version| number.is_none_or(|number| number == version.version));
        found.ok_or_else(|| self.version_not_found())
    }

    pub(super) fn version_not_found(&self) -> Error {
        Code::VersionNotFound.with(format!("Version {} not found.", self.request.item))
    }

    /// Returns a schema's text in the requested `format`.
    pub(super) fn text(&self, version: &Version) -> Result<String> {
        // The format `resolved` includes the text of the referenced schemas, so the caller must be
        // allowed to see them.
        if self
            .format
            .is_some_and(|format| format.eq_ignore_ascii_case("resolved"))
        {
            for subject in self
                .state
                .referenced_subjects(&version.subject, &version.content)
            {
                self.authorize(Operation::Describe, &subject)?;
            }
        }
        let formatted = match self.format {
            None | Some("") => None,
            Some(format) => match self.snapshot.parse(version) {
                Ok(schema) => schema.formatted(format),
                Err(error)
                    if self
                        .snapshot
                        .are_references_visible(version, &|subject| self.can_see(subject)) =>
                {
                    return Err(error);
                }
                Err(error) => return Err(error.masked()),
            },
        };
        Ok(formatted.unwrap_or_else(|| version.content.text.clone()))
    }

    pub(super) fn describe(&self, version: &Version) -> Result<Reply> {
        let mut json = version.to_json();
        json["schema"] = self.text(version)?.into();
        Ok(Reply::json(json))
    }

    /// Parses the body. Valid JSON of the wrong shape is reported with `code`.
    pub(super) fn body<T: serde::de::DeserializeOwned>(&self, code: Code) -> Result<T> {
        serde_json::from_slice(&self.request.body.bytes).map_err(|error| {
            let message = format!("Invalid request body: {error}");
            if error.is_data() {
                code.with(message)
            } else {
                Error::http(StatusCode::BAD_REQUEST, message)
            }
        })
    }
}

//! An immutable view of the registry.

use std::sync::Arc;

use parking_lot::Mutex;
use uuid::Uuid;

use ottla_schema::{Schema, SchemaId};

use crate::{
    cache::Cache,
    content::Version,
    error::Result,
    settings::{self, Level},
    state::{Lookup, State},
    subject::{context_of, split},
};

/// The registry at one point in time. Drop a snapshot soon: while one exists, every change to the
/// registry must copy the indexes.
#[derive(Clone, Default)]
pub struct Snapshot {
    pub(crate) state: Arc<State>,
    pub(crate) cache: Arc<Mutex<Cache>>,
}

impl Snapshot {
    /// Returns the subjects that have a live version, in order.
    pub fn subjects(&self) -> impl Iterator<Item = &str> {
        let all = self.state.subjects.iter();
        all.filter(|(_, versions)| versions.iter().any(|version| !version.deleted))
            .map(|(subject, _)| &**subject)
    }

    /// Returns a subject's live versions in ascending order.
    pub fn versions<'a>(
        &'a self,
        subject: &str,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        self.state.versions(subject, false)
    }

    pub fn compatibility(&self, subject: &str) -> Level {
        settings::parse(&self.state.config(subject, "compatibilityLevel")).unwrap_or_default()
    }

    /// Finds a schema among the `visible` subjects, including soft-deleted versions.
    ///
    /// Ids are unique only within a context, so `subject`, which may be empty, selects among the
    /// matches. The search tries the subject itself, then subjects of the same name in other
    /// contexts if `subject` names no context, and then all subjects of its context.
    pub fn find(
        &self,
        id: SchemaId,
        subject: &str,
        visible: &dyn Fn(&str) -> bool,
    ) -> Option<&Version> {
        let all = self.with_id(id);
        let first = |matches: &dyn Fn(&str) -> bool| {
            all.clone()
                .find(|version| matches(&version.subject) && visible(&version.subject))
        };
        let mut own = self.state.versions(subject, true).rev();
        own.find(|version| has_id(version, id) && visible(subject))
            .or_else(|| (!subject.is_empty()).then(|| first(&|other| split(other).1 == subject))?)
            .or_else(|| first(&|other| context_of(other) == context_of(subject)))
            .or_else(|| first(&|_| matches!(id, SchemaId::Guid(_))))
    }

    /// Returns the versions with this id in all contexts.
    pub(crate) fn with_id(&self, id: SchemaId) -> impl Iterator<Item = &Version> + Clone {
        let lookup = match id {
            SchemaId::Id(id) => Lookup::Id(id),
            SchemaId::Guid(guid) => Lookup::Hash(Uuid::from_bytes(guid)),
        };
        self.state
            .find(&lookup)
            .filter(move |version| has_id(version, id))
    }

    /// Returns the parsed schema of a version. On a cache miss this is CPU-bound.
    ///
    /// # Errors
    /// The schema came from another registry and is invalid here, or lacks a reference.
    pub fn parse(&self, version: &Version) -> Result<Arc<Schema>> {
        if let Some(schema) = self.cache.lock().get(version) {
            return Ok(schema);
        }
        let schema = Arc::new(self.state.parse(&version.subject, &version.content)?);
        let evicted = self.cache.lock().insert(version, &schema);
        drop(evicted);
        Ok(schema)
    }

    /// Returns whether all subjects that a version refers to, directly or transitively, are
    /// `visible`. If not, nothing that is derived from its parsed schema may be shown to the user.
    pub fn are_references_visible(
        &self,
        version: &Version,
        visible: &dyn Fn(&str) -> bool,
    ) -> bool {
        let subjects = self
            .state
            .referenced_subjects(&version.subject, &version.content);
        subjects.iter().all(|subject| visible(subject))
    }
}

pub(crate) fn has_id(version: &Version, id: SchemaId) -> bool {
    id == SchemaId::Id(version.id) || id == SchemaId::Guid(version.content.guid.into_bytes())
}

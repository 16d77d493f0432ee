//! An immutable view of the registry, and the cache of parsed schemas behind it.

use std::{collections::BTreeMap, sync::Arc};

use lru::LruCache;
use parking_lot::Mutex;
use uuid::Uuid;

use ottla_schema::{REFERENCES_MAX, Reference, Schema, SchemaId};

use crate::{
    content::{Content, Version},
    error::{Code, Result},
    settings::{self, Level},
    state::{Lookup, State},
    subject::{context_of, qualify, split},
};

/// Maximum source text of the cached schemas. A parsed schema is many times larger than its text.
const CACHED_BYTES_MAX: usize = 2 << 20;
/// What each cached schema counts in addition to its text.
const CACHED_OVERHEAD_BYTES: usize = 1 << 10;

/// The registry at one point in time. Drop it soon: a change copies the index while one exists.
#[derive(Clone, Default)]
pub struct Snapshot {
    pub(crate) state: Arc<State>,
    pub(crate) parsed: Arc<Mutex<Parsed>>,
}

pub(crate) struct Parsed {
    /// Schemas and their sizes by the address of their content, which the entry keeps allocated.
    schemas: LruCache<usize, (Arc<Schema>, usize, Arc<Content>)>,
    bytes: usize,
}

impl Default for Parsed {
    fn default() -> Parsed {
        Parsed {
            schemas: LruCache::unbounded(),
            bytes: 0,
        }
    }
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

    /// Returns the effective compatibility level of a subject.
    #[must_use]
    pub fn compatibility(&self, subject: &str) -> Level {
        settings::parse(self.state.config(subject, "compatibilityLevel")).unwrap_or_default()
    }

    /// Finds a schema among the `visible` subjects, including soft-deleted versions.
    ///
    /// Ids are per context, so `subject`, which may be empty, selects among them: first the subject
    /// itself, then its namesakes in other contexts if it names no context, then its whole context.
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
            .or_else(|| first(&|other| split(other).1 == subject))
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
        let key = Arc::as_ptr(&version.content).addr();
        if let Some((schema, ..)) = self.parsed.lock().schemas.get(&key) {
            return Ok(Arc::clone(schema));
        }
        let (schema, bytes) = self.parse_content(&version.subject, &version.content)?;
        let (schema, bytes) = (Arc::new(schema), bytes + CACHED_OVERHEAD_BYTES);
        let mut parsed = self.parsed.lock();
        if parsed
            .schemas
            .put(
                key,
                (Arc::clone(&schema), bytes, Arc::clone(&version.content)),
            )
            .is_none()
        {
            parsed.bytes += bytes;
        }
        while parsed.bytes > CACHED_BYTES_MAX
            && let Some((_, (_, bytes, _))) = parsed.schemas.pop_lru()
        {
            parsed.bytes = parsed.bytes.saturating_sub(bytes);
        }
        Ok(schema)
    }

    /// Parses a schema with its references, and returns it with the total size of their texts.
    pub(crate) fn parse_content(
        &self,
        subject: &str,
        content: &Content,
    ) -> Result<(Schema, usize)> {
        let mut references = Vec::new();
        self.collect_references(subject, content, &mut BTreeMap::new(), &mut references)?;
        let bytes: usize = references
            .iter()
            .map(|reference| reference.text.len())
            .sum();
        Ok((
            Schema::parse(content.format, &content.text, &references)?,
            bytes + content.text.len(),
        ))
    }

    /// Returns the subjects that a version refers to, directly or not.
    pub(crate) fn referenced_subjects(&self, version: &Version) -> Result<Vec<String>> {
        let (mut seen, mut found) = (BTreeMap::new(), Vec::new());
        self.collect_references(&version.subject, &version.content, &mut seen, &mut found)?;
        Ok(seen.into_values().collect())
    }

    /// Collects the transitive references, dependencies first. `seen` bounds depth and breaks cycles.
    fn collect_references<'a>(
        &'a self,
        subject: &str,
        content: &'a Content,
        seen: &mut BTreeMap<&'a str, String>,
        found: &mut Vec<Reference<'a>>,
    ) -> Result<()> {
        for reference in &content.references {
            if seen.contains_key(reference.name.as_str()) {
                continue;
            }
            if seen.len() >= REFERENCES_MAX {
                return Err(Code::TooLarge.with(format!(
                    "The schema has more than {REFERENCES_MAX} references."
                )));
            }
            let (subject, number) = (
                qualify(context_of(subject), &reference.subject),
                reference.version,
            );
            seen.insert(reference.name.as_str(), subject.clone());
            let missing = || {
                Code::InvalidSchema.with(format!(
                    "The referenced version {number} of '{subject}' does not exist."
                ))
            };
            let target = &self
                .state
                .version(&subject, number)
                .ok_or_else(missing)?
                .content;
            self.collect_references(&subject, target, seen, found)?;
            found.push(Reference {
                name: &reference.name,
                text: &target.text,
            });
        }
        Ok(())
    }
}

pub(crate) fn has_id(version: &Version, id: SchemaId) -> bool {
    id == SchemaId::Id(version.id) || id == SchemaId::Guid(version.content.guid.into_bytes())
}

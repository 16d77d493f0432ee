//! The contents of the registry, as a pure function of its topic's records.

mod charges;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use serde_json::{Value, value::RawValue};
use uuid::Uuid;

use ottla_client::TopicId;
use ottla_ledger::Tenant;

use crate::{
    compact::Compact,
    content::{Content, ContentError, SchemaJson, Version},
    record::{Key, KeyType, Record},
    settings::{self, Mode},
    subject::{context_of, qualify},
    timeline::{self, Position, Timeline},
};
pub(crate) use charges::Charges;

#[derive(Clone, Default)]
pub(crate) struct State {
    /// The topic that was read, or `None` if there is none yet.
    pub(crate) topic_id: Option<TopicId>,
    /// The offset of the next record.
    pub(crate) position: i64,
    pub(crate) last_record: Option<Position>,
    /// The [`Timeline`] that the topic was in when it was read.
    pub(crate) timeline: Timeline,
    /// The offset of the last record, if another registry wrote it.
    pub(crate) foreign_offset: Option<i64>,
    pub(crate) skipped_records: u64,
    pub(crate) version_count: usize,
    pub(crate) charges: Charges,
    /// The versions of each subject in ascending order, including soft-deleted versions.
    pub(crate) subjects: BTreeMap<Arc<str>, Vec<Arc<Version>>>,
    /// Configs by subject or context prefix. The default context holds the global config.
    pub(crate) configs: HashMap<String, Compact>,
    pub(crate) modes: HashMap<String, Mode>,
    index: BTreeMap<IndexKey, Arc<Version>>,
    id_max: HashMap<String, i32>,
    /// For each context, the last [`Timeline`] in which it has skipped ids.
    skipped_in: HashMap<String, Timeline>,
    /// For each key, the other byte encodings of it that other registries have written. Compaction
    /// treats them as different keys.
    key_variants: HashMap<Key, Vec<Vec<u8>>>,
}

/// The key of the index: (look-up, whether the subject is outside the default context, subject,
/// version). In this order, the matches of one context are adjacent, and the default context comes
/// first.
type IndexKey = (Lookup, bool, Arc<str>, i32);

/// A way to find versions, across all contexts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lookup {
    Id(i32),
    /// The versions with this GUID or content digest. The two are usually equal.
    Hash(Uuid),
    /// The versions that refer to this subject and version.
    ReferrersOf(Arc<str>, i32),
}

/// Why a record of the registry's topic was not applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SkippedRecord {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Content(#[from] ContentError),
    #[error("missing id")]
    MissingId,
    #[error("missing version")]
    MissingVersion,
    #[error("unknown mode")]
    UnknownMode,
    #[error("id {id} already belongs to another schema")]
    IdInUse { id: i32 },
}

impl State {
    /// Returns an empty state that refuses new writes beyond `capacity_bytes`. It still applies
    /// every record of the topic.
    pub(crate) fn new(capacity_bytes: usize) -> State {
        let mut state = State::default();
        state.charges.ledger.set_capacity(capacity_bytes);
        state
    }

    /// Returns a subject's versions in ascending order. Soft-deleted versions are included only if
    /// `deleted` is set.
    pub(crate) fn versions<'a>(
        &'a self,
        subject: &str,
        deleted: bool,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + Clone + use<'a> {
        let all = self.subjects.get(subject).into_iter().flatten();
        all.map(Arc::as_ref)
            .filter(move |version| deleted || !version.deleted)
    }

    pub(crate) fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        let versions = self.subjects.get(subject)?;
        let at = versions.binary_search_by_key(&number, |version| version.version);
        Some(&versions[at.ok()?])
    }

    pub(crate) fn find<'a>(
        &'a self,
        lookup: &Lookup,
    ) -> impl Iterator<Item = &'a Version> + Clone + use<'a> {
        self.find_from(lookup, "")
    }

    pub(crate) fn find_in<'a, 'c>(
        &'a self,
        context: &'c str,
        lookup: &Lookup,
    ) -> impl Iterator<Item = &'a Version> + use<'a, 'c> {
        let found = self.find_from(lookup, context);
        found.take_while(move |version| context_of(&version.subject) == context)
    }

    fn find_from<'a>(
        &'a self,
        lookup: &Lookup,
        context: &str,
    ) -> impl Iterator<Item = &'a Version> + Clone + use<'a> {
        let lookup = lookup.clone();
        let start = (
            lookup.clone(),
            !context.is_empty(),
            context.into(),
            i32::MIN,
        );
        let found = self.index.range(start..);
        let found = found.take_while(move |((other, ..), _)| *other == lookup);
        found.map(|(_, version)| &**version)
    }

    pub(crate) fn by_id(&self, context: &str, id: i32) -> Option<&Version> {
        self.find_in(context, &Lookup::Id(id)).next()
    }

    /// Returns the highest id that was ever assigned in a context.
    pub(crate) fn id_max(&self, context: &str) -> i32 {
        self.id_max.get(context).copied().unwrap_or(0)
    }

    /// Returns an id that no schema of the context has ever had, or `None` if all ids are used up.
    pub(crate) fn new_id(&self, context: &str) -> Option<i32> {
        let next = self.id_max(context).checked_add(1)?;
        let skipped = if self.must_skip_ids(context) {
            timeline::skipped_ids()
        } else {
            0
        };
        Some(next + skipped.min((i32::MAX - next) / 2))
    }

    /// Returns whether the next new id must skip ahead, because the topic may have lost schemas
    /// that had the ids after the context's highest id.
    pub(crate) fn must_skip_ids(&self, context: &str) -> bool {
        self.skipped_in.get(context).copied().unwrap_or_default() != self.timeline
    }

    /// Returns the config `name` of the subject. Falls back to the subject's context, then to the
    /// global config, and then to null.
    pub(crate) fn config(&self, subject: &str, name: &str) -> Value {
        let configs = scopes(subject).map(|scope| self.configs.get(scope));
        let mut values = configs
            .into_iter()
            .flatten()
            .map(|config| config.get(&[name]));
        values.find(|value| !value.is_null()).unwrap_or_default()
    }

    pub(crate) fn mode(&self, subject: &str) -> Mode {
        let modes = scopes(subject).map(|scope| self.modes.get(scope).copied());
        if modes.contains(&Some(Mode::ReadOnlyOverride)) {
            return Mode::ReadOnlyOverride;
        }
        modes.into_iter().flatten().next().unwrap_or_default()
    }

    /// Encodes records as `(key, value)`. A tombstone is written for every known encoding of its
    /// key, because otherwise the deleted record would come back once the tombstone expires.
    pub(crate) fn encode(&self, records: &[Record]) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let mut encoded = Vec::new();
        for Record { key, value } in records {
            let variants = self.key_variants.get(key).filter(|_| value.is_null());
            encoded.extend(
                variants
                    .into_iter()
                    .flatten()
                    .map(|key| (key.clone(), None)),
            );
            encoded.push((
                key.encode(),
                (!value.is_null()).then(|| value.to_string().into_bytes()),
            ));
        }
        encoded
    }

    /// Applies a record of the topic. `value` is empty for a tombstone. The error says why the
    /// record was skipped. Schemas are parsed only for records that another registry wrote.
    pub(crate) fn apply(
        &mut self,
        raw_key: &[u8],
        value: &[u8],
        owner: &Tenant,
    ) -> Result<(), SkippedRecord> {
        let key = Key::decode(raw_key)?;
        let fields: Option<Fields<'_>> = match value {
            [] => None,
            _ => serde_json::from_slice(value)?,
        };
        if key.encode() != raw_key {
            self.track_variant(&key, raw_key, fields.is_some());
        }
        let subject = key.subject.clone().unwrap_or_default();
        let number = key.version.unwrap_or(0);
        if matches!(key.keytype, KeyType::Config | KeyType::Mode | KeyType::Noop) {
            let bytes = fields.is_some().then_some(value.len());
            self.charges.set_record(&key, owner, bytes);
        }
        match (key.keytype, fields) {
            (KeyType::Schema, None) => self.remove(&subject, number),
            (KeyType::Schema, Some(fields)) => {
                let id = field(&fields, "id").ok_or(SkippedRecord::MissingId)?;
                self.apply_schema(&subject, number, id, value, owner)?;
            }
            (KeyType::Config, Some(mut config)) => {
                config.retain(|name, value| {
                    value.get() != "null" && !["subject", "offset", "ts"].contains(&name.as_str())
                });
                let text = serde_json::to_string(&config)?;
                self.configs.insert(subject, Compact::verbatim(&text));
            }
            (KeyType::Config, None) => {
                self.configs.remove(&subject);
            }
            (KeyType::Mode, None) => {
                self.modes.remove(&subject);
            }
            (KeyType::Mode, Some(fields)) => {
                let mode = field::<String>(&fields, "mode");
                let mode = settings::parse(&mode.into()).ok_or(SkippedRecord::UnknownMode)?;
                self.modes.insert(subject, mode);
            }
            (KeyType::Other, _) | (_, None) => {}
            (KeyType::DeleteSubject, Some(fields)) => {
                let last: i32 = field(&fields, "version").ok_or(SkippedRecord::MissingVersion)?;
                let live = self
                    .versions(&subject, false)
                    .filter(|version| version.version <= last);
                for version in live.cloned().collect::<Vec<_>>() {
                    self.insert(Version {
                        deleted: true,
                        ..version
                    });
                }
            }
            (KeyType::ClearSubject, _) => {
                let cleared = self.in_scope(&subject).filter(|version| version.deleted);
                for version in cleared.cloned().collect::<Vec<_>>().iter().rev() {
                    self.remove(&version.subject, version.version);
                }
            }
            (KeyType::Noop, Some(fields)) => {
                self.reserve_id(&subject, field(&fields, "maxId").unwrap_or(0));
                if let Some(timeline) = field(&fields, "timeline") {
                    self.skipped_in
                        .insert(context_of(&subject).to_owned(), timeline);
                }
            }
        }
        Ok(())
    }

    /// Returns all versions of a subject or of a context.
    pub(crate) fn in_scope(&self, scope: &str) -> impl Iterator<Item = &Version> {
        let all = self.subjects.values().flatten().map(Arc::as_ref);
        all.filter(move |version| {
            *version.subject == *scope || context_of(&version.subject) == scope
        })
    }

    /// Remembers a non-standard encoding of a key, for as long as the topic has a value under that
    /// encoding.
    fn track_variant(&mut self, key: &Key, raw_key: &[u8], has_value: bool) {
        let mut variants = self.key_variants.remove(key).unwrap_or_default();
        variants.retain(|variant| variant != raw_key);
        variants.extend(has_value.then(|| raw_key.to_vec()));
        if !variants.is_empty() {
            self.key_variants.insert(key.clone(), variants);
        }
    }

    fn apply_schema(
        &mut self,
        subject: &str,
        version: i32,
        id: i32,
        value: &[u8],
        owner: &Tenant,
    ) -> Result<(), SkippedRecord> {
        // Reserve the id before parsing: even if the schema's format is unknown here, producers may
        // have used the id.
        self.reserve_id(subject, id);
        let json: SchemaJson = serde_json::from_slice(value)?;
        let deleted = json.deleted == Some(true);
        let guid = json.guid.as_ref().and_then(|guid| guid.parse().ok());
        let mut content = json.into_content()?;
        content.digest = content.digest();
        content.guid = guid.unwrap_or(content.digest);
        self.insert(Version {
            subject: subject.into(),
            version,
            id,
            deleted,
            content: self.share(subject, id, content)?,
            owner: owner.clone(),
        });
        Ok(())
    }

    /// Returns the content to store for `id`, sharing the existing allocation if it is equal. Fails
    /// if `id` belongs to another schema.
    fn share(
        &self,
        subject: &str,
        id: i32,
        content: Content,
    ) -> Result<Arc<Content>, SkippedRecord> {
        let context = context_of(subject);
        let Some(known) = self.by_id(context, id) else {
            return Ok(Arc::new(content));
        };
        let similar = self.find_in(context, &Lookup::Hash(content.digest));
        let mut candidates = [known].into_iter().chain(similar);
        match candidates.find(|other| other.id == id && *other.content == content) {
            Some(equal) => Ok(Arc::clone(&equal.content)),
            // Each version keeps its own formatting, so that the state does not depend on which
            // records compaction has removed.
            None if self.is_reformatted(subject, [&known.content, &content]) => {
                Ok(Arc::new(content))
            }
            None => Err(SkippedRecord::IdInUse { id }),
        }
    }

    fn reserve_id(&mut self, subject: &str, id: i32) {
        let id_max = self
            .id_max
            .entry(context_of(subject).to_owned())
            .or_default();
        *id_max = id.max(*id_max);
    }

    fn insert(&mut self, version: Version) {
        let version = Arc::new(version);
        let versions = self.subjects.entry(Arc::clone(&version.subject));
        // Most subjects have one version.
        let versions = versions.or_insert_with(|| Vec::with_capacity(1));
        match versions.binary_search_by_key(&version.version, |other| other.version) {
            Ok(at) => {
                let replaced = std::mem::replace(&mut versions[at], Arc::clone(&version));
                self.forget(&replaced);
            }
            Err(at) => versions.insert(at, Arc::clone(&version)),
        }
        let keys = index_keys(&version);
        self.index
            .extend(keys.map(|key| (key, Arc::clone(&version))));
        self.charges.ledger.charge(&version.owner, version.bytes());
        self.version_count += 1;
    }

    fn remove(&mut self, subject: &str, number: i32) {
        let Some(versions) = self.subjects.get_mut(subject) else {
            return;
        };
        let Ok(at) = versions.binary_search_by_key(&number, |version| version.version) else {
            return;
        };
        let removed = versions.remove(at);
        if versions.is_empty() {
            self.subjects.remove(subject);
        }
        self.forget(&removed);
    }

    fn forget(&mut self, version: &Version) {
        for key in index_keys(version) {
            self.index.remove(&key);
        }
        self.charges.ledger.release(&version.owner, version.bytes());
        self.version_count -= 1;
    }
}

/// The JSON fields of a record's value, unparsed.
type Fields<'a> = BTreeMap<String, &'a RawValue>;

fn field<T: serde::de::DeserializeOwned>(fields: &Fields<'_>, name: &str) -> Option<T> {
    serde_json::from_str(fields.get(name)?.get()).ok()
}

/// Returns the scopes whose settings apply to a subject, narrowest first.
pub(crate) fn scopes(subject: &str) -> [&str; 3] {
    [subject, context_of(subject), ""]
}

fn index_keys(version: &Version) -> impl Iterator<Item = IndexKey> {
    let content = &version.content;
    let context = context_of(&version.subject);
    let own = [
        Lookup::Id(version.id),
        Lookup::Hash(content.guid),
        Lookup::Hash(content.digest),
    ];
    let references = content.references.iter();
    let references = references
        .map(move |to| Lookup::ReferrersOf(qualify(context, &to.subject).into(), to.version));
    own.into_iter().chain(references).map(move |lookup| {
        let subject = Arc::clone(&version.subject);
        (lookup, !context.is_empty(), subject, version.version)
    })
}

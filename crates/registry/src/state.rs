//! The contents of the registry, as a pure function of its topic's records.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use serde_json::Value;
use uuid::Uuid;

use ottla_client::TopicId;

use crate::{
    content::{Object, SchemaJson, Version},
    record::{Key, KeyType, Record},
    settings::{self, Mode},
    subject::{context_of, qualify},
};

#[derive(Clone, Default)]
pub(crate) struct State {
    /// The topic that was read, or `None` if there is none yet.
    pub(crate) topic_id: Option<TopicId>,
    /// The offset of the next record.
    pub(crate) position: i64,
    /// The offset of the last record, if another registry wrote it.
    pub(crate) foreign_offset: Option<i64>,
    pub(crate) skipped_records: u64,
    pub(crate) version_count: usize,
    /// The sum of [`Version::bytes`].
    pub(crate) version_bytes: usize,
    /// The versions of each subject in ascending order, including the soft-deleted ones.
    pub(crate) subjects: BTreeMap<Arc<str>, Vec<Arc<Version>>>,
    /// Configs by subject or context prefix. The default context holds the global config.
    pub(crate) configs: HashMap<String, Object>,
    pub(crate) modes: HashMap<String, Mode>,
    index: HashMap<Lookup, Vec<Arc<Version>>>,
    id_max: HashMap<String, i32>,
    /// Other registries' encodings of a key, which compaction treats as different keys.
    key_variants: HashMap<Key, Vec<Vec<u8>>>,
}

/// A way to find versions, across all contexts.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Lookup {
    Id(i32),
    /// By GUID or by content digest, which are usually equal.
    Hash(Uuid),
    /// The versions that refer to this subject and version.
    ReferrersOf(Arc<str>, i32),
}

impl State {
    /// Returns a subject's versions in ascending order, with the soft-deleted ones if `deleted`.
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
        self.index
            .get(lookup)
            .into_iter()
            .flatten()
            .map(Arc::as_ref)
    }

    pub(crate) fn by_id(&self, context: &str, id: i32) -> Option<&Version> {
        self.find(&Lookup::Id(id))
            .find(|version| context_of(&version.subject) == context)
    }

    /// Returns the highest id that was ever assigned in a context.
    pub(crate) fn id_max(&self, context: &str) -> i32 {
        self.id_max.get(context).copied().unwrap_or(0)
    }

    /// Returns a config of the subject, else of its context, else the global one, else null.
    pub(crate) fn config(&self, subject: &str, name: &str) -> &Value {
        let mut scopes = scopes(subject).into_iter();
        scopes
            .find_map(|scope| self.configs.get(scope)?.get(name))
            .unwrap_or(&Value::Null)
    }

    pub(crate) fn mode(&self, subject: &str) -> Mode {
        let modes = scopes(subject).map(|scope| self.modes.get(scope).copied());
        if modes.contains(&Some(Mode::ReadOnlyOverride)) {
            return Mode::ReadOnlyOverride;
        }
        modes.into_iter().flatten().next().unwrap_or_default()
    }

    /// Encodes records as `(key, value)`. A tombstone is repeated for every encoding of its key, or
    /// the deleted record would come back once the tombstone expires.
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

    /// Applies a record, whose value is empty if it is a tombstone. The error says why it was skipped.
    pub(crate) fn apply(&mut self, raw_key: &[u8], value: &[u8]) -> Result<(), String> {
        let Record { key, value } =
            Record::decode(raw_key, value).map_err(|error| error.to_string())?;
        if !value.is_null() && key.encode() != raw_key {
            let variants = self.key_variants.entry(key.clone()).or_default();
            variants.push(raw_key.to_vec());
            variants.dedup();
        }
        let (subject, number) = (key.subject.unwrap_or_default(), key.version.unwrap_or(0));
        let int = |value: &Value| value.as_i64().and_then(|number| i32::try_from(number).ok());
        match (key.keytype, value) {
            (KeyType::Schema, Value::Null) => self.remove(&subject, number),
            (KeyType::Schema, value) => self.apply_schema(&subject, number, value)?,
            (KeyType::Config, Value::Object(mut config)) => {
                config.retain(|name, value| {
                    !value.is_null() && !["subject", "offset", "ts"].contains(&name.as_str())
                });
                self.configs.insert(subject, config);
            }
            (KeyType::Config, _) => {
                self.configs.remove(&subject);
            }
            (KeyType::Mode, Value::Null) => {
                self.modes.remove(&subject);
            }
            (KeyType::Mode, value) => {
                self.modes.insert(
                    subject,
                    settings::parse(&value["mode"]).ok_or("unknown mode")?,
                );
            }
            (KeyType::Other, _) | (_, Value::Null) => {}
            (KeyType::DeleteSubject, value) => {
                let last = int(&value["version"]).ok_or("missing version")?;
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
                for version in cleared.cloned().collect::<Vec<_>>() {
                    self.remove(&version.subject, version.version);
                }
            }
            (KeyType::Noop, value) => self.reserve_id(&subject, int(&value["maxId"]).unwrap_or(0)),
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

    fn apply_schema(&mut self, subject: &str, version: i32, value: Value) -> Result<(), String> {
        let id = value["id"]
            .as_i64()
            .and_then(|id| i32::try_from(id).ok())
            .ok_or("missing id")?;
        // Records may carry this id even if the schema has a format that is unknown here.
        self.reserve_id(subject, id);
        let json: SchemaJson = serde_json::from_value(value).map_err(|error| error.to_string())?;
        let (deleted, guid) = (
            json.deleted == Some(true),
            json.guid.as_ref().and_then(|guid| guid.parse().ok()),
        );
        let mut content = json.into_content();
        content.guid = guid.unwrap_or_else(|| content.digest());
        let content = match self.by_id(context_of(subject), id) {
            Some(known) if *known.content == content => Arc::clone(&known.content),
            Some(_) => return Err(format!("id {id} already belongs to another schema")),
            None => Arc::new(content),
        };
        self.insert(Version {
            subject: subject.into(),
            version,
            id,
            deleted,
            content,
        });
        Ok(())
    }

    fn reserve_id(&mut self, subject: &str, id: i32) {
        let id_max = self
            .id_max
            .entry(context_of(subject).to_owned())
            .or_default();
        *id_max = id.max(*id_max);
    }

    fn insert(&mut self, version: Version) {
        self.remove(&version.subject, version.version);
        self.version_bytes += version.bytes();
        let version = Arc::new(version);
        for lookup in lookups(&version) {
            self.index
                .entry(lookup)
                .or_default()
                .push(Arc::clone(&version));
        }
        let versions = self
            .subjects
            .entry(Arc::clone(&version.subject))
            .or_default();
        versions.insert(
            versions.partition_point(|other| other.version < version.version),
            version,
        );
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
        for lookup in lookups(&removed) {
            let mut others = self.index.remove(&lookup).unwrap_or_default();
            others.retain(|other| !Arc::ptr_eq(other, &removed));
            if !others.is_empty() {
                self.index.insert(lookup, others);
            }
        }
        self.version_count -= 1;
        self.version_bytes -= removed.bytes();
    }
}

/// Returns the scopes whose settings apply to a subject, narrowest first.
pub(crate) fn scopes(subject: &str) -> [&str; 3] {
    [subject, context_of(subject), ""]
}

fn lookups(version: &Version) -> Vec<Lookup> {
    let (content, context) = (&version.content, context_of(&version.subject));
    let mut lookups = vec![
        Lookup::Id(version.id),
        Lookup::Hash(content.guid),
        Lookup::Hash(content.digest()),
    ];
    lookups.dedup();
    lookups.extend(
        content
            .references
            .iter()
            .map(|to| Lookup::ReferrersOf(qualify(context, &to.subject).into(), to.version)),
    );
    lookups
}

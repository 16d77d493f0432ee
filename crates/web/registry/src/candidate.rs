//! The rules for a submitted schema: whether it is known, whether it is compatible, and its id.

use std::{collections::HashSet, sync::Arc};

use serde_json::Value;
use uuid::Uuid;

use ottla_ledger::Tenant;
use ottla_schema::{Policy, Schema};

use crate::{
    compact::Compact,
    content::{Content, SETTINGS_BYTES_MAX, Version, without_empty},
    error::{Code, Error, HIDDEN, Result},
    settings::Mode,
    snapshot::Snapshot,
    state::Lookup,
    subject::{context_of, qualify},
};

/// To find an equivalent schema that is stored with a different text, at most this many of the
/// newest versions are parsed.
const EQUIVALENTS_MAX: usize = 100;

/// A check that a handler calls before it works on each further version. An error, such as a
/// timeout, stops the handler.
pub(crate) type Proceed<'a> = &'a dyn Fn() -> Result<()>;

/// A valid schema that a client submitted for a subject.
pub(crate) struct Candidate<'a> {
    snapshot: &'a Snapshot,
    subject: &'a str,
    content: Content,
    schema: Schema,
    normalize: bool,
    /// Whether the client may see all subjects that the schema refers to, directly or not.
    is_visible: bool,
    proceed: Proceed<'a>,
}

impl<'a> Candidate<'a> {
    /// Parses `content`. An empty schema text means the text of the subject's latest version, and a
    /// reference to version -1 means the latest version of the referenced subject.
    pub(crate) fn new(
        snapshot: &'a Snapshot,
        subject: &'a str,
        mut content: Content,
        normalize: bool,
        visible: &dyn Fn(&str) -> bool,
        proceed: Proceed<'a>,
    ) -> Result<Candidate<'a>> {
        check_settings(&content)?;
        if content.text.trim().is_empty() {
            let latest = snapshot
                .versions(subject)
                .next_back()
                .ok_or_else(|| Code::InvalidSchema.with("The schema is empty."))?;
            content = Content {
                metadata: content.metadata,
                rule_set: content.rule_set,
                ..Content::clone(&latest.content)
            };
        }
        for reference in content
            .references
            .iter_mut()
            .filter(|reference| reference.version == -1)
        {
            let latest = snapshot
                .versions(&qualify(context_of(subject), &reference.subject))
                .next_back();
            reference.version = latest.map_or(-1, |latest| latest.version);
        }
        let referenced = snapshot.state.referenced_subjects(subject, &content);
        let is_visible = referenced.iter().all(|subject| visible(subject));
        let schema = snapshot.state.parse(subject, &content);
        let schema = schema.map_err(|error| shown(error, is_visible))?;
        let normalize = normalize || snapshot.state.config(subject, "normalize") == true;
        if normalize {
            content.text = schema.normalized();
            content.references.sort();
        } else {
            schema.canonical().clone_into(&mut content.text);
        }
        Ok(Candidate {
            snapshot,
            subject,
            content,
            schema,
            normalize,
            is_visible,
            proceed,
        })
    }

    /// Finds the subject's newest version with this schema. Metadata and rules are compared only if
    /// the client sent them.
    pub(crate) fn registered(&self, deleted: bool) -> Result<Option<&'a Version>> {
        let own = &self.content;
        let similar = self
            .snapshot
            .state
            .versions(self.subject, deleted)
            .rev()
            .filter(|version| {
                let other = &version.content;
                own.format == other.format
                    && own.references.len() == other.references.len()
                    && own
                        .references
                        .iter()
                        .all(|reference| other.references.contains(reference))
                    && (own.metadata.is_null() || own.metadata == other.metadata)
                    && (own.rule_set.is_null() || own.rule_set == other.rule_set)
            });
        // A stored text may be unnormalized, or in the canonical form of another registry.
        let is_equivalent = |schema: Arc<Schema>| {
            schema.canonical() == own.text || (self.normalize && schema.normalized() == own.text)
        };
        let exact = similar
            .clone()
            .find(|version| version.content.text == own.text);
        if exact.is_some() {
            return Ok(exact);
        }
        for version in similar.take(EQUIVALENTS_MAX) {
            (self.proceed)()?;
            if self.snapshot.parse(version).is_ok_and(is_equivalent) {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }

    /// Fills in metadata and rules from the latest version and from the subject's config. Returns
    /// whether the schema now has any metadata or rules.
    pub(crate) fn inherit(&mut self) -> Result<bool> {
        let latest = self
            .snapshot
            .versions(self.subject)
            .next_back()
            .map(|latest| &latest.content);
        for (own, previous, name) in [
            (
                &mut self.content.metadata,
                latest.map(|latest| &latest.metadata),
                "Metadata",
            ),
            (
                &mut self.content.rule_set,
                latest.map(|latest| &latest.rule_set),
                "RuleSet",
            ),
        ] {
            let config = |kind| {
                self.snapshot
                    .state
                    .config(self.subject, &format!("{kind}{name}"))
            };
            let mut merged = config("default");
            let given = previous.filter(|_| own.is_null()).unwrap_or(own);
            merge(&mut merged, &given.to_value());
            merge(&mut merged, &config("override"));
            *own = Compact::new(&without_empty(merged));
        }
        check_settings(&self.content)?;
        let rule_set = self.content.rule_set.to_value();
        let lists = rule_set.as_object().into_iter().flatten();
        let mut rules = lists.filter_map(|(_, list)| list.as_array()).flatten();
        if rules.any(|rule| !rule["name"].is_string()) {
            return Err(Code::InvalidRules.with("Every rule needs a name."));
        }
        Ok(!self.content.metadata.is_null() || !self.content.rule_set.is_null())
    }

    /// Checks the schema against `versions`, newest first, as the subject's compatibility level
    /// requires. Returns the problems with the first incompatible version.
    pub(crate) fn incompatibilities(
        &self,
        versions: &mut dyn Iterator<Item = &'a Version>,
        visible: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<String>> {
        let config = |name| self.snapshot.state.config(self.subject, name);
        let level = self.snapshot.compatibility(self.subject);
        let policy = if config("compatibilityPolicy") == "LENIENT" {
            Policy::Lenient
        } else {
            Policy::Strict
        };
        let group = config("compatibilityGroup");
        let group_of = |content: &Content| {
            let name = group.as_str()?;
            Some(content.metadata.get(&["properties", name]))
        };
        let own_group = group_of(&self.content);
        let mut left = level.depth();
        let mut problems = Vec::new();
        while left > 0
            && let Some(version) = versions.next()
        {
            (self.proceed)()?;
            if group_of(&version.content) != own_group {
                continue;
            }
            left -= 1;
            let is_visible = || self.snapshot.are_references_visible(version, visible);
            let old = self.snapshot.parse(version);
            let number = version.version;
            let old = old.map_err(|error| shown(error, is_visible()))?;
            if level.is_backward() {
                let found = self.schema.incompatibilities(&old, policy).into_iter();
                problems.extend(found.map(|why| {
                    format!("{level}: the new schema cannot read version {number}: {why}")
                }));
            }
            if level.is_forward() {
                let found = old.incompatibilities(&self.schema, policy).into_iter();
                problems.extend(found.map(|why| {
                    format!("{level}: version {number} cannot read the new schema: {why}")
                }));
            }
            if !problems.is_empty() {
                if !(self.is_visible && is_visible()) {
                    problems = vec![format!(
                        "{level}: version {number} is incompatible: {HIDDEN}"
                    )];
                }
                break;
            }
        }
        Ok(problems)
    }

    /// Turns the schema into the subject's next version. `id` and `number` are the schema id and
    /// version number that the client chose, if any.
    pub(crate) fn into_version(
        self,
        id: Option<i32>,
        number: Option<i32>,
        owner: &Tenant,
        visible: &dyn Fn(&str) -> bool,
    ) -> Result<Version> {
        let state = &self.snapshot.state;
        let subject = self.subject;
        let context = context_of(subject);
        let exhausted = || Code::NotPermitted.with("No ids or version numbers are left.");
        let last = state
            .versions(subject, true)
            .next_back()
            .map_or(0, |last| last.version);
        let version = number.or(last.checked_add(1)).ok_or_else(exhausted)?;
        match (state.mode(subject) == Mode::Import, id) {
            (true, Some(id)) => self.check_import(id, version)?,
            (true, None) => {
                return Err(Code::NotPermitted.with(format!(
                    "Subject '{subject}' is in IMPORT mode, which needs an id."
                )));
            }
            (false, Some(_)) => {
                return Err(
                    Code::NotPermitted.with(format!("Subject '{subject}' is not in IMPORT mode."))
                );
            }
            (false, None) if version - 1 != last => {
                return Err(Code::InvalidSchema
                    .with(format!("Version {version} does not follow version {last}.")));
            }
            (false, None) => self.check_new(visible)?,
        }
        let digest = self.content.digest();
        let mut same_digest = state.find(&Lookup::Hash(digest));
        // References are relative, so in another context the same content is another schema.
        let is_standalone = self.content.references.is_empty();
        let mut equal = same_digest
            .clone()
            .filter(|other| is_standalone || context_of(&other.subject) == context)
            .filter(|other| *other.content == self.content);
        let guid = match equal.clone().next() {
            Some(other) => other.content.guid,
            // A different schema has the same digest, so use a random GUID. That can happen because
            // the digest omits the format, and MD5 collisions can be constructed.
            None if same_digest.next().is_some() => Uuid::new_v4(),
            None => digest,
        };
        let known = equal
            .find(|other| context_of(&other.subject) == context)
            .map(|other| other.id);
        let id = id
            .or(known)
            .or_else(|| state.new_id(context))
            .ok_or_else(exhausted)?;
        Ok(Version {
            subject: subject.into(),
            version,
            id,
            deleted: false,
            content: Arc::new(Content {
                guid,
                ..self.content
            }),
            owner: owner.clone(),
        })
    }

    fn check_import(&self, id: i32, number: i32) -> Result<()> {
        let state = &self.snapshot.state;
        if state
            .by_id(context_of(self.subject), id)
            .is_some_and(|other| *other.content != self.content)
        {
            return Err(Code::NotPermitted.with(format!("Id {id} belongs to another schema.")));
        }
        if state
            .version(self.subject, number)
            .is_some_and(|other| other.id != id)
        {
            return Err(
                Code::NotPermitted.with(format!("Version {number} exists with another id."))
            );
        }
        Ok(())
    }

    fn check_new(&self, visible: &dyn Fn(&str) -> bool) -> Result<()> {
        let state = &self.snapshot.state;
        let subject = self.subject;
        for reference in &self.content.references {
            let target = state.version(
                &qualify(context_of(subject), &reference.subject),
                reference.version,
            );
            if target.is_none_or(|target| target.deleted) {
                return Err(Code::InvalidSchema
                    .with(format!("The reference '{}' is deleted.", reference.name)));
            }
        }
        if state.config(subject, "validateNewSchemas") != false {
            let checked = self.schema.check_defaults();
            checked.map_err(|error| shown(error.into(), self.is_visible))?;
        }
        let problems =
            self.incompatibilities(&mut self.snapshot.versions(subject).rev(), visible)?;
        if problems.is_empty() {
            return Ok(());
        }
        Err(Code::Incompatible.with(format!(
            "The schema is incompatible with an earlier schema of subject '{subject}': {}",
            problems.join("; ")
        )))
    }
}

fn check_settings(content: &Content) -> Result<()> {
    if content.metadata.text().len() + content.rule_set.text().len() > SETTINGS_BYTES_MAX {
        return Err(Code::TooLarge.with(format!(
            "Metadata and rules exceed {SETTINGS_BYTES_MAX} bytes."
        )));
    }
    Ok(())
}

fn shown(error: Error, is_visible: bool) -> Error {
    if is_visible { error } else { error.masked() }
}

/// Merges objects by key and lists by element. Rules with the same name are the same element.
fn merge(base: &mut Value, over: &Value) {
    match (base, over) {
        (_, Value::Null) => {}
        (Value::Object(base), Value::Object(over)) => {
            for (name, value) in over {
                merge(base.entry(name).or_insert(Value::Null), value);
            }
        }
        (Value::Array(base), Value::Array(over)) => {
            let name = |element: &Value| element.get("name").unwrap_or(element).to_string();
            let replaced: HashSet<String> = over.iter().map(name).collect();
            base.retain(|old| !replaced.contains(&name(old)));
            base.extend_from_slice(over);
        }
        (base, over) => base.clone_from(over),
    }
}

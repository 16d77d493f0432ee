//! Resolves the references of a schema.

use std::collections::BTreeMap;

use serde_json::Value;

use ottla_schema::{REFERENCES_MAX, Reference, Schema};

use crate::{
    content::Content,
    error::{Code, Result},
    state::State,
    subject::{context_of, qualify},
};

impl State {
    /// Parses a schema of `subject` with its references.
    pub(crate) fn parse(&self, subject: &str, content: &Content) -> Result<Schema> {
        let mut references = Vec::new();
        self.collect_references(subject, content, &mut BTreeMap::new(), &mut references)?;
        Ok(Schema::parse(content.format, &content.text, &references)?)
    }

    /// Returns the subjects that a schema refers to, directly or transitively. Stops at the first
    /// reference that does not exist.
    pub(crate) fn referenced_subjects(&self, subject: &str, content: &Content) -> Vec<String> {
        let mut seen = BTreeMap::new();
        let _ = self.collect_references(subject, content, &mut seen, &mut Vec::new());
        seen.into_values().collect()
    }

    /// Returns whether two schemas of one context are the same apart from formatting.
    pub(crate) fn is_reformatted(&self, subject: &str, pair: [&Content; 2]) -> bool {
        let [one, other] = pair.map(|content| {
            let mut references = Vec::from_iter(&content.references);
            references.sort();
            (
                content.format,
                references,
                &content.metadata,
                &content.rule_set,
            )
        });
        // After compaction, a referenced schema can come later in the topic than the schema that
        // refers to it. So also compare the texts as plain JSON, which needs no references.
        let is_same_json = || {
            let [one, other] = pair.map(|content| content.text.parse::<Value>().ok());
            one.is_some() && one == other
        };
        let is_same_schema = || {
            let normalized = |content| Some(self.parse(subject, content).ok()?.normalized());
            let [one, other] = pair.map(normalized);
            one.is_some() && one == other
        };
        one == other && (is_same_json() || is_same_schema())
    }

    /// Collects the transitive references, dependencies first. `seen` bounds depth and breaks
    /// cycles.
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
            let subject = qualify(context_of(subject), &reference.subject);
            let number = reference.version;
            seen.insert(reference.name.as_str(), subject.clone());
            let missing = || {
                Code::InvalidSchema.with(format!(
                    "The referenced version {number} of '{subject}' does not exist."
                ))
            };
            let target = &self.version(&subject, number).ok_or_else(missing)?.content;
            self.collect_references(&subject, target, seen, found)?;
            found.push(Reference {
                name: &reference.name,
                text: &target.text,
            });
        }
        Ok(())
    }
}

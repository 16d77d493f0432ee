//! JSON that is kept as text, because a parsed tree can take over a hundred times as much memory.

use std::{collections::HashMap, sync::Arc};

use serde_json::{Value, value::RawValue};

/// A JSON value as text, null by default. Equal values have equal texts if both come from
/// [`Compact::new`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Compact(Option<Arc<str>>);

impl Compact {
    pub(crate) fn new(value: &Value) -> Compact {
        Compact((!value.is_null()).then(|| value.to_string().into()))
    }

    /// Stores a JSON text unchanged, without normalizing it.
    pub(crate) fn verbatim(text: &str) -> Compact {
        Compact(Some(text.into()))
    }

    /// Returns the JSON text, or an empty string for null.
    pub(crate) fn text(&self) -> &str {
        self.0.as_deref().unwrap_or_default()
    }

    pub(crate) fn is_null(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn to_value(&self) -> Value {
        self.get(&[])
    }

    /// Returns the member at `path`, or null. Only that member is parsed into a tree.
    pub(crate) fn get(&self, path: &[&str]) -> Value {
        let text = path.iter().fold(self.0.as_deref(), |text, name| {
            let members: HashMap<String, &RawValue> = serde_json::from_str(text?).ok()?;
            members.get(*name).map(|&member| member.get())
        });
        text.and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default()
    }
}

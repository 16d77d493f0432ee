//! Lists the files and URLs that using a set of properties would open.

use std::path::PathBuf;

use crate::{jaas, properties::Properties};

/// A file or URL that a config property refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reference {
    /// A key store, a trust store or a JAAS file.
    File(PathBuf),
    /// An endpoint of an OAuth provider, which may be a `file:` URL.
    Url(String),
}

impl Properties {
    /// Returns every file and URL that the properties refer to, each with the key that names it.
    /// This includes keys with a listener prefix, and stores in the options of a JAAS config.
    pub fn references(&self) -> Vec<(&str, Reference)> {
        let mut found = Vec::new();
        for (key, value) in self.iter() {
            found.extend(reference(key, value).map(|reference| (key, reference)));
            if key.ends_with(jaas::CONFIG_KEY) {
                for options in jaas::inline_options(value) {
                    let named = options
                        .iter()
                        .filter_map(|(name, value)| reference(name, value));
                    found.extend(named.map(|reference| (key, reference)));
                }
            }
        }
        found
    }
}

fn reference(key: &str, value: &str) -> Option<Reference> {
    if value.is_empty() {
        None
    } else if key.ends_with(".location") || key.ends_with(jaas::FILE_KEY) {
        Some(Reference::File(value.into()))
    } else {
        key.ends_with(".endpoint.url")
            .then(|| Reference::Url(value.to_owned()))
    }
}

//! Makes the paths in client properties absolute, so that a profile works in every directory.

use std::{collections::BTreeMap, path::Path, sync::LazyLock};

use ottla_client::Properties;
use ottla_config::Property;
use ottla_security::Reference;
use regex::{Captures, Regex};

use crate::failure::{Failure, Outcome};

/// Matches `${provider:path:` at the start of a reference to a config provider.
static PROVIDER_PATH: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\$\{([^:}]+):([^:}]+):").expect("the pattern is valid"));

/// Returns the properties that name a file relative to `directory`, each with an absolute path.
///
/// # Errors
/// An option inside `sasl.jaas.config` has a relative path.
pub(super) fn made_absolute(
    entries: Vec<Property>,
    directory: &Path,
) -> Outcome<BTreeMap<String, String>> {
    let absolute = |path: &str| directory.join(path).display().to_string();
    let with_absolute_providers = |value: &str| {
        let replace = |found: &Captures<'_>| format!("${{{}:{}:", &found[1], absolute(&found[2]));
        PROVIDER_PATH.replace_all(value, replace).into_owned()
    };
    let entries = entries.into_iter();
    let given =
        Properties::from_iter(entries.map(|entry| (entry.key, entry.value.trim().to_owned())));
    let mut changed = BTreeMap::new();
    for (key, value) in given.iter() {
        let new = with_absolute_providers(value);
        if new != value {
            changed.insert(key.to_owned(), new);
        }
    }
    for (key, reference) in given.references() {
        let (scheme, path) = match &reference {
            Reference::File(path) => ("", path.to_str()),
            Reference::Url(url) => {
                let path = url.strip_prefix("file://").or(url.strip_prefix("file:"));
                ("file:", path)
            }
        };
        let is_relative = |path: &&str| Path::new(path).is_relative() && !path.starts_with("${");
        let Some(path) = path.filter(is_relative) else {
            continue;
        };
        if key.ends_with("sasl.jaas.config") {
            return Err(
                Failure::usage(format!("{key} has the relative path {path}"))
                    .hint("a profile is used from any directory, so give the absolute path"),
            );
        }
        let path = with_absolute_providers(path);
        changed.insert(key.to_owned(), format!("{scheme}{}", absolute(&path)));
    }
    Ok(changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(text: &str) -> Outcome<Vec<String>> {
        let entries = ottla_config::parse_properties(text).unwrap();
        let changed = made_absolute(entries, Path::new("/home/a"))?.into_iter();
        Ok(changed.map(|(key, to)| format!("{key}={to}")).collect())
    }

    #[test]
    fn relative_paths_of_stores_urls_and_providers_become_absolute() {
        let text = "\
            ssl.ca.location=tls/ca.pem \n\
            ssl.key.password=${file:secrets.properties:key}\n\
            sasl.oauthbearer.token.endpoint.url=file:token\n";
        let expected = [
            "sasl.oauthbearer.token.endpoint.url=file:/home/a/token",
            "ssl.ca.location=/home/a/tls/ca.pem",
            "ssl.key.password=${file:/home/a/secrets.properties:key}",
        ];
        assert_eq!(changes(text).unwrap(), expected);
    }

    #[test]
    fn other_values_stay() {
        let text = "\
            ssl.ca.location=overridden.pem\n\
            ssl.ca.location=/etc/ca.pem\n\
            ssl.key.location=${env:KEY}\n\
            ssl.key.password=${file:/etc/secrets:key}\n\
            sasl.password=ca.pem\n\
            sasl.oauthbearer.token.endpoint.url=https://example.com/token\n";
        assert_eq!(changes(text).unwrap(), [""; 0]);
    }

    #[test]
    fn a_relative_path_in_a_jaas_config_is_refused() {
        let text = "sasl.jaas.config=a.Module required ssl.truststore.location=\"ca.jks\";";
        assert!(changes(text).unwrap_err().message.contains("ca.jks"));
    }
}

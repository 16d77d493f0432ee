//! Resolves `${provider:[path:]key}` with Kafka's file, directory and environment config providers
//! (KIP-421, KIP-632, KIP-887).
//!
//! Only static configs are resolved. Resolving dynamic ones would let clients read local files.

use std::{collections::BTreeMap, path::Path};

use crate::{
    error::ConfigError, properties::parse_properties, statics::StaticConfig, text::split_list,
};

const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

/// Parses a client's properties file and resolves its references to config providers.
///
/// # Errors
/// The file is malformed, or a reference cannot be resolved.
pub fn client_properties(
    text: &str,
    environment: &[(String, String)],
) -> Result<ottla_security::Properties, String> {
    let mut file = StaticConfig::default();
    for property in parse_properties(text).map_err(|error| error.to_string())? {
        file.imply(&property.key, property.value.trim());
    }
    let providers = Providers::new(&file, environment).map_err(|error| error.to_string())?;
    let resolved = file
        .iter()
        .map(|(key, setting)| match providers.resolve(&setting.value) {
            Ok(value) => Ok((key, value)),
            Err(reason) => Err(format!("{key}: {reason}")),
        });
    resolved.collect()
}

enum Provider {
    File,
    Directory,
    Environment,
}

/// The providers declared in `config.providers`.
pub(crate) struct Providers<'a> {
    by_name: BTreeMap<String, Provider>,
    environment: &'a [(String, String)],
}

impl<'a> Providers<'a> {
    pub(crate) fn new(
        statics: &StaticConfig,
        environment: &'a [(String, String)],
    ) -> Result<Self, ConfigError> {
        let mut by_name = BTreeMap::new();
        for name in split_list(statics.value("config.providers").unwrap_or_default()) {
            let key = format!("config.providers.{name}.class");
            let provider = match statics
                .value(&key)
                .and_then(|class| class.strip_prefix(PACKAGE))
            {
                Some("FileConfigProvider") => Provider::File,
                Some("DirectoryConfigProvider") => Provider::Directory,
                Some("EnvVarConfigProvider") => Provider::Environment,
                _ => {
                    let error = statics.error(&key, "must name one of Kafka's own providers");
                    return Err(
                        error.accepted(format!("{PACKAGE}{{File,Directory,EnvVar}}ConfigProvider"))
                    );
                }
            };
            by_name.insert(name.to_owned(), provider);
        }
        Ok(Providers {
            by_name,
            environment,
        })
    }

    /// Replaces the references in a value. Kafka keeps an unresolved reference as text, which can
    /// turn it into a guessable password; here it is an error.
    pub(crate) fn resolve(&self, mut text: &str) -> Result<String, String> {
        let mut resolved = String::new();
        while let Some((before, rest)) = text.split_once("${")
            && let Some((reference, after)) = rest.split_once('}')
        {
            resolved.push_str(before);
            match reference.split_once(':') {
                Some((name, location)) => resolved.push_str(&self.lookup(name, location)?),
                None => resolved.extend(["${", reference, "}"]),
            }
            text = after;
        }
        Ok(resolved + text)
    }

    fn lookup(&self, name: &str, location: &str) -> Result<String, String> {
        let (path, key) = location.split_once(':').unwrap_or(("", location));
        let read = |path: &Path| {
            std::fs::read_to_string(path)
                .map_err(|error| format!("read {}: {error}", path.display()))
        };
        match self
            .by_name
            .get(name)
            .ok_or("refers to a provider that is not in config.providers")?
        {
            Provider::File => {
                let properties = parse_properties(&read(Path::new(path))?)
                    .map_err(|_| format!("{path} is not a properties file"))?;
                let found = properties.into_iter().rfind(|property| property.key == key);
                found
                    .map(|property| property.value)
                    .ok_or_else(|| format!("{path} has no key {key}"))
            }
            Provider::Directory => Ok(read(&Path::new(path).join(key))?
                .trim_end_matches(['\r', '\n'])
                .to_owned()),
            Provider::Environment => {
                let found = self.environment.iter().find(|(name, _)| name == key);
                found
                    .map(|(_, value)| value.clone())
                    .ok_or_else(|| format!("environment variable {key} is not set"))
            }
        }
    }
}

//! Resolves `${provider:[path:]key}` with Kafka's file, directory and environment config providers
//! (KIP-421, KIP-632, KIP-887).
//!
//! Only static configs are resolved. Resolving dynamic ones would let clients read local files.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use java_properties::PropertiesError;

use crate::{
    error::ConfigError,
    properties::{parse_properties, read_properties_file},
    statics::StaticConfig,
    text::split_list,
    unknown,
};

const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

/// Parses a client's properties file and resolves its references to config providers.
///
/// # Errors
/// The file is malformed or has an unknown security key, or a reference cannot be resolved.
pub fn client_properties(
    text: &str,
    environment: &[(String, String)],
) -> Result<ottla_security::Properties, ClientPropertiesError> {
    let mut file = StaticConfig::default();
    for property in parse_properties(text)? {
        unknown::check_client_key(&property.key).map_err(ClientPropertiesError::UnknownKey)?;
        file.imply(&property.key, property.value.trim());
    }
    let providers = Providers::new(&file, environment)?;
    let resolved = file
        .iter()
        .map(|(key, setting)| match providers.resolve(&setting.value) {
            Ok(value) => Ok((key, value)),
            Err(error) => Err(ClientPropertiesError::Unresolved {
                key: key.to_string(),
                error,
            }),
        });
    resolved.collect()
}

/// Why a client's properties file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ClientPropertiesError {
    #[error(transparent)]
    Malformed(#[from] PropertiesError),
    #[error(transparent)]
    UnknownKey(ConfigError),
    /// An entry of `config.providers` is invalid.
    #[error(transparent)]
    Provider(#[from] ConfigError),
    #[error("{key}: {error}")]
    Unresolved { key: String, error: ProviderError },
}

/// Why a reference to a config provider cannot be resolved. The error never includes file contents,
/// which may be secret.
#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    #[error("refers to a provider that is not in config.providers")]
    UnknownProvider,
    #[error("read {}: {error}", .path.display())]
    Read { path: PathBuf, error: io::Error },
    #[error("{path} is not a properties file")]
    NotProperties { path: String },
    #[error("{path} has no key {key}")]
    MissingKey { path: String, key: String },
    #[error("environment variable {name} is not set")]
    MissingVariable { name: String },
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
    pub(crate) fn resolve(&self, mut text: &str) -> Result<String, ProviderError> {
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

    fn lookup(&self, name: &str, location: &str) -> Result<String, ProviderError> {
        let (path, key) = location.split_once(':').unwrap_or(("", location));
        let unreadable = |path: &Path, error| ProviderError::Read {
            path: path.to_owned(),
            error,
        };
        match self
            .by_name
            .get(name)
            .ok_or(ProviderError::UnknownProvider)?
        {
            Provider::File => {
                let text =
                    read_properties_file(path).map_err(|error| unreadable(path.as_ref(), error))?;
                let properties =
                    parse_properties(&text).map_err(|_| ProviderError::NotProperties {
                        path: path.to_owned(),
                    })?;
                let found = properties.into_iter().rfind(|property| property.key == key);
                found
                    .map(|property| property.value)
                    .ok_or_else(|| ProviderError::MissingKey {
                        path: path.to_owned(),
                        key: key.to_owned(),
                    })
            }
            Provider::Directory => {
                let path = Path::new(path).join(key);
                let text =
                    ottla_text::read_file(&path).map_err(|error| unreadable(&path, error))?;
                Ok(text.trim_end_matches(['\r', '\n']).to_owned())
            }
            Provider::Environment => {
                let found = self.environment.iter().find(|(name, _)| name == key);
                found.map(|(_, value)| value.clone()).ok_or_else(|| {
                    ProviderError::MissingVariable {
                        name: key.to_owned(),
                    }
                })
            }
        }
    }
}

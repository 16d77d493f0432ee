//! The variables, mounted files and TLS settings of bitnami/kafka 4.0.

use std::{collections::BTreeMap, path::Path};

use ottla_security::SecurityProtocol;

use crate::{
    error::ConfigError,
    protocols::{self, PROTOCOL_MAP},
    statics::{Origin, Setting, StaticConfig},
};

pub(super) const MOUNTED_DIRECTORY: &str = "/bitnami/kafka/config";
/// The config directory inside Bitnami's image, which copies the mounted files here at startup.
pub(super) const CONFIG_DIRECTORY: &str = "/opt/bitnami/kafka/config";
const CLIENT_AUTH: &str = "ssl.client.auth";

/// Bitnami's own variables, written as keys: `client.users` is `KAFKA_CLIENT_USERS`. Each has a
/// variant with the suffix `_FILE`, which names a file that holds the value.
const VARIABLES: [&str; 13] = [
    "broker.password",
    "broker.user",
    "certificate.password",
    "client.passwords",
    "client.users",
    "controller.password",
    "controller.user",
    "inter.broker.password",
    "inter.broker.user",
    "mounted.conf.dir",
    "tls.client.auth",
    "tls.truststore.file",
    "tls.type",
];

/// A configuration that was written for Bitnami's image, while it is being translated.
pub(super) struct Bitnami<'a> {
    pub(super) statics: &'a mut StaticConfig,
    /// The variables that are set and not empty.
    pub(super) variables: StaticConfig,
    /// The listeners that the node binds or connects to, by their names in lower case.
    pub(super) listeners: BTreeMap<String, SecurityProtocol>,
    pub(super) warnings: Vec<String>,
}

/// Returns whether the config file is in Bitnami's mount directory. With such a file, Bitnami's
/// image ignores all environment variables.
fn has_mounted_file(statics: &StaticConfig) -> bool {
    statics.iter().any(|(_, setting)| {
        matches!(&setting.origin, Origin::File { name, .. } if name.starts_with(MOUNTED_DIRECTORY))
    })
}

/// Returns whether a setting from this origin overrides Bitnami's own variables and defaults.
fn takes_precedence(origin: &Origin) -> bool {
    match origin {
        Origin::Environment(name) => name.starts_with("KAFKA_CFG_"),
        Origin::Override => true,
        Origin::File { .. } | Origin::Implied => false,
    }
}

/// Returns whether `key` stands for one of Bitnami's own variables.
pub(super) fn is_own_variable(key: &str) -> bool {
    let is_listed = |key| VARIABLES.contains(&key);
    key.starts_with("tls.") || is_listed(key) || key.strip_suffix(".file").is_some_and(is_listed)
}

/// Returns whether one of Bitnami's own variables only says where the stores are and how to open them.
pub(super) fn describes_stores(key: &str) -> bool {
    ["certificate.password", "mounted.conf.dir", "tls.type"]
        .iter()
        .any(|name| key.starts_with(name))
}

impl<'a> Bitnami<'a> {
    /// Removes Bitnami's variables from `unknown`. Returns `None` if the configuration shows no
    /// sign of being written for Bitnami's image.
    pub(super) fn detect(
        statics: &'a mut StaticConfig,
        unknown: &mut StaticConfig,
    ) -> Result<Option<Bitnami<'a>>, ConfigError> {
        let listeners = protocols::by_listener(statics);
        let per_listener = listeners.keys().map(|name| client_auth_variable(name));
        let mut variables = StaticConfig::default();
        for key in VARIABLES.map(str::to_owned).into_iter().chain(per_listener) {
            if let Some(setting) = take_variable(unknown, &key)? {
                variables.settings.insert(key, setting);
            }
        }
        let names_listeners = ["listeners", PROTOCOL_MAP].iter().any(|key| {
            matches!(statics.explicit(key).map(|setting| &setting.origin),
                Some(Origin::Environment(name)) if name.starts_with("KAFKA_CFG_"))
        });
        let image = Bitnami {
            statics,
            variables,
            listeners,
            warnings: Vec::new(),
        };
        image.check_mounted_directory()?;
        let is_bitnami = names_listeners
            || !image.variables.settings.is_empty()
            || image.mounted(&["certs", "kafka_jaas.conf"]).is_some();
        Ok(is_bitnami.then_some(image))
    }

    /// Fails if `KAFKA_MOUNTED_CONF_DIR` has a `server.properties` that was not loaded. That file
    /// may require authentication, so ignoring it could leave the node open.
    fn check_mounted_directory(&self) -> Result<(), ConfigError> {
        let Some(directory) = self.variables.non_empty("mounted.conf.dir") else {
            return Ok(());
        };
        let file = Path::new(directory).join("server.properties");
        let is_read = self.statics.iter().any(
            |(_, setting)| matches!(&setting.origin, Origin::File { name, .. } if Path::new(name) == file),
        );
        if is_read || !may_exist(&file) {
            return Ok(());
        }
        let reason = format!("mount its server.properties in {MOUNTED_DIRECTORY} instead");
        Err(self.variables.error("mounted.conf.dir", reason))
    }

    /// Returns the path of the first of these files that is in one of the image's directories.
    pub(super) fn mounted(&self, names: &[&str]) -> Option<String> {
        let mounted = self.variables.non_empty("mounted.conf.dir");
        let directories = [mounted.unwrap_or(MOUNTED_DIRECTORY), CONFIG_DIRECTORY];
        names
            .iter()
            .flat_map(|name| directories.map(|directory| format!("{directory}/{name}")))
            .find(|path| may_exist(Path::new(path)))
    }

    /// Sets a key unless it has a value.
    pub(super) fn default_to(&mut self, key: &str, value: impl Into<String>) {
        if self.statics.non_empty(key).is_none() {
            self.statics.imply(key, value);
        }
    }

    pub(super) fn translate_tls(&mut self) -> Result<(), ConfigError> {
        for (name, protocol) in self.listeners.clone() {
            let variable = client_auth_variable(&name);
            let Some(setting) = self.variables.explicit(&variable).cloned() else {
                continue;
            };
            if protocol.uses_tls() {
                self.set_client_auth(&format!("listener.name.{name}.{CLIENT_AUTH}"), setting)?;
            } else if setting.value != "none" {
                return Err(self.variables.error(&variable, "that listener has no TLS"));
            }
        }
        let given = self.variables.explicit("tls.client.auth").cloned();
        if !self.listeners.values().any(|protocol| protocol.uses_tls()) {
            let unmet = given.filter(|setting| setting.value != "none");
            self.warnings.extend(unmet.map(|Setting { origin, .. }| {
                format!("{origin} is set, but no listener uses TLS: clients need no certificate")
            }));
            return Ok(());
        }
        // `ssl.client.auth` without a listener prefix applies to SSL, not to SASL_SSL (KIP-684).
        let has_ssl = self
            .listeners
            .values()
            .any(|protocol| *protocol == SecurityProtocol::Ssl);
        let default = (has_ssl && !has_mounted_file(self.statics)).then(|| Setting {
            value: "required".to_owned(),
            origin: Origin::Environment("KAFKA_TLS_CLIENT_AUTH (by default: required)".to_owned()),
        });
        if let Some(setting) = given.or(default) {
            self.set_client_auth(CLIENT_AUTH, setting)?;
        }
        self.find_stores()
    }

    fn set_client_auth(&mut self, key: &str, setting: Setting) -> Result<(), ConfigError> {
        if !["required", "requested", "none"].contains(&setting.value.as_str()) {
            let error = ConfigError::new(key, &setting.value, "unknown value");
            return Err(error
                .accepted("required, requested or none")
                .at(&setting.origin));
        }
        match self.statics.explicit(key) {
            Some(own) if own.value == setting.value || takes_precedence(&own.origin) => {}
            Some(_) => {
                let reason = format!(
                    "differs from the {}: give both the same value",
                    setting.origin
                );
                return Err(self.statics.error(key, reason));
            }
            None => drop(self.statics.settings.insert(key.to_owned(), setting)),
        }
        Ok(())
    }

    /// Uses the stores in the `certs` directory, except where the configuration has its own.
    fn find_stores(&mut self) -> Result<(), ConfigError> {
        let format = self.variables.non_empty("tls.type").unwrap_or("JKS");
        let (key_store, trust_store) = match format.to_ascii_uppercase().as_str() {
            "JKS" => ("certs/kafka.keystore.jks", "certs/kafka.truststore.jks"),
            "PEM" => ("certs/kafka.keystore.key", "certs/kafka.truststore.pem"),
            _ => return Err(self.variables.error("tls.type", "must be JKS or PEM")),
        };
        let is_set = |key| self.statics.non_empty(key).is_some();
        let has_identity = is_set("ssl.keystore.key") || is_set("ssl.keystore.location");
        let has_chain = has_identity || is_set("ssl.keystore.certificate.chain");
        let has_trust = is_set("ssl.truststore.certificates");
        let variable = |key| self.variables.non_empty(key).map(str::to_owned);
        let chain = self.mounted(&["certs/kafka.keystore.pem"]);
        let trust_store = variable("tls.truststore.file").or_else(|| self.mounted(&[trust_store]));
        for (key, value) in [
            (
                "ssl.keystore.location",
                self.mounted(&[key_store]).filter(|_| !has_identity),
            ),
            ("ssl.certificate.location", chain.filter(|_| !has_chain)),
            (
                "ssl.truststore.location",
                trust_store.filter(|_| !has_trust),
            ),
            ("ssl.key.password", variable("certificate.password")),
            ("ssl.keystore.password", variable("certificate.password")),
            ("ssl.truststore.password", variable("certificate.password")),
        ] {
            if let Some(value) = value {
                self.default_to(key, value);
            }
        }
        Ok(())
    }
}

/// Returns whether a path exists. An inaccessible path counts as existing, so that the attempt to
/// read it reports the error.
fn may_exist(path: &Path) -> bool {
    path.try_exists().unwrap_or(true)
}

fn client_auth_variable(listener: &str) -> String {
    format!("tls.{}.client.auth", listener.replace('_', "."))
}

fn take_variable(unknown: &mut StaticConfig, key: &str) -> Result<Option<Setting>, ConfigError> {
    let is_set = |setting: &Setting| !setting.value.is_empty();
    let given = unknown.settings.remove(key);
    let Some(mut file) = unknown
        .settings
        .remove(&format!("{key}.file"))
        .filter(is_set)
    else {
        return Ok(given.filter(is_set));
    };
    let content = ottla_text::read_file(&file.value).map_err(|error| {
        ConfigError::without_value(key, format!("read the file: {error}")).at(&file.origin)
    })?;
    content.trim().clone_into(&mut file.value);
    Ok(Some(file).filter(is_set))
}

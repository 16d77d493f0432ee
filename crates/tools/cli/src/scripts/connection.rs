//! A script's client properties, and its first connection.

use std::{path::PathBuf, str::FromStr, time::Duration};

use ottla_client::{ClientConfig, ClientSecurity, Properties};

use super::{
    error::{Error, Result},
    options::Options,
};
use crate::{
    arguments::Format,
    command_config::{property_line, read_properties},
    session::{Session, brokers},
};

/// Kafka's `default.api.timeout.ms`.
const API_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a script waits for a broker before it prints "Waiting for a broker".
const QUIET_WAIT: Duration = Duration::from_secs(2);

/// The client properties that every script reads. An entry that ends in a dot is a key prefix.
const COMMON_KEYS: [&str; 13] = [
    "bootstrap.servers",
    "client.id",
    "config.providers",
    "config.providers.",
    "default.api.timeout.ms",
    "enable.ssl.",
    "metadata.max.age.ms",
    "request.timeout.ms",
    "retry.backoff.ms",
    "retry.backoff.max.ms",
    "sasl.",
    "security.protocol",
    "ssl.",
];

/// A script's client properties, from `--command-config`, `--command-property` and options such as
/// `--batch-size` that set a property.
pub(super) struct Settings {
    properties: Properties,
    pub(super) client: ClientConfig,
    pub(super) api_timeout: Duration,
}

impl Settings {
    /// Loads the client properties. `keys` are the properties that the script supports besides
    /// [`COMMON_KEYS`], and `overrides` are properties set by the script's own options.
    pub(super) fn load(
        options: &Options,
        client_id: &str,
        keys: &[&str],
        overrides: &[(&str, &str)],
    ) -> Result<Settings> {
        let bootstrap = options.required("bootstrap-server")?;
        let is_read = |key: &str| {
            let is_prefix = |known: &&str| known.ends_with('.') && key.starts_with(known);
            keys.contains(&key) || COMMON_KEYS.contains(&key) || COMMON_KEYS.iter().any(is_prefix)
        };
        let typed = options.pairs("command-property");
        if let Some((key, _)) = typed.iter().find(|(key, _)| !is_read(key)) {
            return Err(Error::Usage(format!(
                "The client property {key} is not supported."
            )));
        }
        let lines = typed.iter().chain(overrides);
        let lines = Vec::from_iter(lines.map(|(key, value)| property_line(key, value)));
        let path = options.value("command-config");
        let invalid = |error: &dyn std::fmt::Display| {
            Error::Usage(format!("{}: {error}", path.unwrap_or("client properties")))
        };
        let properties = read_properties(path.map(PathBuf::from).as_ref(), &lines);
        let properties = properties.map_err(|error| invalid(&error))?;
        // Only warn about unsupported keys in the file, because producers, consumers and admin
        // tools often share one properties file.
        let unused = Vec::from_iter(
            properties
                .iter()
                .map(|(key, _)| key)
                .filter(|key| !is_read(key)),
        );
        if !unused.is_empty() {
            eprintln!(
                "Warning: these properties have no effect: {}",
                unused.join(", ")
            );
        }
        let security =
            ClientSecurity::from_properties(&properties).map_err(|error| invalid(&error))?;
        // As in Java, the listener name in `NAME://HOST:PORT` is ignored.
        let addresses = bootstrap
            .split(',')
            .filter_map(|entry| entry.rsplit("://").next());
        let addresses = brokers(
            &Vec::from_iter(addresses).join(","),
            security.protocol().name(),
        );
        let mut client =
            ClientConfig::new(addresses.map_err(|failure| Error::Usage(failure.message))?);
        client.security = security;
        client.client_id = properties.get("client.id").unwrap_or(client_id).to_owned();
        let mut settings = Settings {
            properties,
            client: client.clone(),
            api_timeout: API_TIMEOUT,
        };
        settings.set_millis("request.timeout.ms", &mut client.request_timeout)?;
        settings.set_millis("metadata.max.age.ms", &mut client.metadata_max_age)?;
        settings.set_millis("retry.backoff.ms", &mut client.retry_backoff)?;
        settings.set_millis("retry.backoff.max.ms", &mut client.retry_backoff_max)?;
        client.retry_backoff_max = client.retry_backoff_max.max(client.retry_backoff);
        let mut api_timeout = API_TIMEOUT.max(client.request_timeout);
        settings.set_millis("default.api.timeout.ms", &mut api_timeout)?;
        settings.client = client;
        settings.api_timeout = api_timeout;
        Ok(settings)
    }

    pub(super) fn for_admin(options: &Options) -> Result<Settings> {
        Settings::load(options, "adminclient-1", &[], &[])
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.properties.get(key)
    }

    /// Parses the property `key` into `target`. Leaves `target` unchanged if `key` is not set.
    pub(super) fn set<T: FromStr>(&self, key: &str, target: &mut T) -> Result {
        if let Some(value) = self.get(key) {
            *target = value
                .to_ascii_lowercase()
                .parse()
                .map_err(|_| self.invalid(key))?;
        }
        Ok(())
    }

    pub(super) fn set_millis(&self, key: &str, target: &mut Duration) -> Result {
        if let Some(value) = self.get(key) {
            let millis: u64 = value.parse().map_err(|_| self.invalid(key))?;
            // Cap the value, so that adding it to the current time cannot overflow.
            *target = Duration::from_millis(millis.min(u32::MAX.into()));
        }
        Ok(())
    }

    pub(super) fn invalid(&self, key: &str) -> Error {
        let value = self.get(key).unwrap_or_default();
        Error::Usage(format!(
            "Invalid or unsupported value {value} for configuration {key}"
        ))
    }

    /// Connects, retrying for up to `patience` while no broker is up.
    pub(super) async fn connect_within(&self, patience: Duration) -> Result<Session> {
        let mut session = Session::with_config(self.client.clone(), Format::Table)?;
        session.admin = session.admin.timeout(self.api_timeout);
        let admin = session.admin.clone().timeout(patience);
        // This request goes to a broker's advertised address, so it also detects the common mistake
        // of a reachable bootstrap address with an unreachable advertised address.
        let mut connecting = std::pin::pin!(admin.describe_topics(Some(&[])));
        match tokio::time::timeout(QUIET_WAIT, &mut connecting).await {
            Ok(connected) => connected?,
            Err(_) => {
                eprintln!(
                    "Waiting for a broker at {}.",
                    self.client.bootstrap.join(",")
                );
                connecting.await?
            }
        };
        session.warn_if_stale().await;
        Ok(session)
    }

    pub(super) async fn connect(&self) -> Result<Session> {
        self.connect_within(self.api_timeout).await
    }
}

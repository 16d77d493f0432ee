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
/// How long a script waits for a broker before it says so.
const QUIET_WAIT: Duration = Duration::from_secs(2);

/// The keys that every script reads. One that ends in a dot is a prefix.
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

/// The properties from `--command-config`, `--command-property` and the options that stand for one.
pub(super) struct Settings {
    properties: Properties,
    pub(super) client: ClientConfig,
    pub(super) api_timeout: Duration,
}

impl Settings {
    /// `keys` are those that the caller reads, and `overrides` come from its options.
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
        // One file often serves producers, consumers and admin tools.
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
        // As in Java, the listener name in `NAME://HOST:PORT` means nothing.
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

    /// Replaces `target` if `key` is set.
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
            // A deadline must not overflow.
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
        // This goes to an advertised address, which is often the one that cannot be reached.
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

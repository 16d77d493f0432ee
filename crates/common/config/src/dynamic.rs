//! What a dynamic broker config does on this node.
//!
//! A change of a key that Ottla implements takes effect immediately. The exceptions are the keys
//! for listeners and authentication, which need a restart. A dynamic change of those is rejected,
//! because accepting and ignoring it could leave access open.

use std::{collections::BTreeMap, path::Path};

use ottla_security::{ListenerSecurity, Properties, SecurityProtocol, SettingError};

use crate::{
    key::{ConfigKey, Dynamic, Effect},
    server::ServerConfig,
    tables::{CONNECTION_LIMITS, LISTENER_PREFIX, PER_LISTENER, dynamic_key},
};

/// How a running node treats a dynamic broker config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// The change takes effect immediately: the value is read again on every metadata update.
    Live,
    /// The TLS configurations are rebuilt, for later connections.
    Tls,
    /// The value is stored and described, but has no effect. The broker logs a warning.
    Ignored,
    /// Only the static configuration can change the key.
    Restart,
}

impl ConfigKey {
    /// Returns how a node treats a dynamic change of this key without a `listener.name.` prefix.
    /// For a security key, this assumes that one of the node's listeners uses the key.
    pub(crate) fn update(&self) -> Update {
        match (self.dynamic, self.effect, self.name) {
            (Dynamic::ReadOnly, ..) | (_, Effect::DefaultOnly, _) => Update::Restart,
            // The two named keys are read only at startup, before dynamic configs are available.
            (_, Effect::None, _)
            | (.., "config.providers" | "num.recovery.threads.per.data.dir") => Update::Ignored,
            (Dynamic::ClusterWide, ..) | (.., CORDONED_LOG_DIRS) => Update::Live,
            (.., name) if name.starts_with("ssl.") && name != "ssl.client.auth" => Update::Tls,
            _ => Update::Restart,
        }
    }
}

impl ServerConfig {
    /// Returns how this node treats a dynamic config of its broker.
    pub fn update_of(&self, name: &str) -> Update {
        match name {
            // The controller elects leaders, so a value for a single broker has no effect.
            UNCLEAN_ELECTION => Update::Ignored,
            _ => self.update_of_default(name),
        }
    }

    /// Returns how this node treats a dynamic cluster-wide default.
    pub fn update_of_default(&self, name: &str) -> Update {
        let Some(key) = dynamic_key(name) else {
            return Update::Ignored;
        };
        let is_scoped = name != key.name;
        let is_security = PER_LISTENER.iter().any(|start| key.name.starts_with(start));
        let is_used = || {
            self.protocols().any(|(listener, protocol)| {
                (!is_scoped || is_for_listener(name, listener)) && uses(protocol, key)
            })
        };
        let mut clients = self.listeners.clients.iter();
        match key.update() {
            update if !is_scoped && key.dynamic == Dynamic::ReadOnly => update,
            _ if key.effect == Effect::None || (is_security && !is_used()) => Update::Ignored,
            update if !is_scoped => update,
            // Only client listeners apply dynamic TLS configs. Controller and HTTP listeners open
            // before dynamic configs are available.
            Update::Tls if clients.any(|client| is_for_listener(name, &client.name)) => Update::Tls,
            _ if is_security => Update::Restart,
            _ if CONNECTION_LIMITS.contains(&key.name) => Update::Live,
            _ => Update::Ignored,
        }
    }

    /// Returns whether a dynamic change that would need a restart only repeats the static value.
    /// Tools send such changes, for example to make Kafka reload a keystore (KIP-226). Always
    /// `false` for a secret, so that a caller cannot test guesses.
    pub fn repeats_static(&self, name: &str, value: &str) -> bool {
        dynamic_key(name).is_some_and(|key| {
            let is_store = key.name.ends_with("store.location");
            let inherited = self.statics.value(key.name).filter(|_| is_store);
            key.dynamic != Dynamic::ReadOnly
                && !key.is_sensitive()
                && self.update_of(name) == Update::Restart
                && self.statics.value(name).or(inherited) == Some(value.trim())
        })
    }

    /// Returns whether `cordoned.log.dirs` covers a log directory, given the broker's dynamic
    /// configs.
    pub fn is_cordoned(&self, dynamic: Option<&BTreeMap<String, String>>, dir: &Path) -> bool {
        let list = self.layers(dynamic, None).value(CORDONED_LOG_DIRS);
        let mut entries = list.iter().flat_map(|list| list.split(',')).map(str::trim);
        entries.any(|entry| entry == "*" || Path::new(entry) == dir)
    }

    /// Returns [`ServerConfig::security_properties`], overridden by the broker's dynamic TLS
    /// configs.
    pub fn tls_properties(&self, dynamic_broker: &BTreeMap<String, String>) -> Properties {
        let dynamic = dynamic_broker
            .iter()
            .filter(|(name, _)| self.update_of(name) == Update::Tls);
        self.effective_settings()
            .chain(dynamic.map(|(name, value)| (name.as_str(), value.trim())))
            .collect()
    }

    /// Checks that all TLS listeners work after the broker's dynamic configs change from `current`
    /// to `new`, and that the other brokers can still connect to this one. Reads the store files.
    ///
    /// # Errors
    /// The new settings of a TLS listener are invalid or name a store that does not load, or a
    /// handshake between the new and the current settings of the inter-broker listener fails.
    pub fn check_tls(
        &self,
        current: &BTreeMap<String, String>,
        new: &BTreeMap<String, String>,
    ) -> Result<(), SettingError> {
        let current = self.tls_properties(current);
        let new = self.tls_properties(new);
        let bound = self.listeners.clients.iter();
        bound
            .chain(&self.listeners.controllers)
            .filter(|listener| listener.protocol.uses_tls())
            .try_for_each(|listener| {
                let name = &listener.name;
                let protocol = listener.protocol;
                ListenerSecurity::check_tls(&new, name, protocol)?;
                match &listener.advertised {
                    Some((host, _)) if self.listeners.inter_broker.as_ref() == Some(name) => {
                        ListenerSecurity::check_tls_between_nodes(
                            &current, &new, name, protocol, host,
                        )
                    }
                    _ => Ok(()),
                }
            })
    }

    /// Returns the name and protocol of each listener that this node binds or connects to.
    fn protocols(&self) -> impl Iterator<Item = (&str, SecurityProtocol)> {
        let listeners = &self.listeners;
        let bound = listeners.clients.iter().chain(&listeners.controllers);
        let others = listeners
            .http_security
            .iter()
            .chain([&listeners.controller]);
        bound
            .map(|listener| (listener.name.as_str(), listener.protocol))
            .chain(others.map(|(name, protocol)| (name.as_str(), *protocol)))
    }
}

/// The keys whose value a broker inherits from a dedicated controller, unless the broker's own
/// config sets them.
pub const INHERITED_KEYS: [&str; 2] = ["num.partitions", "default.replication.factor"];
pub const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";
pub(crate) const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

fn is_for_listener(name: &str, listener: &str) -> bool {
    name.starts_with(&format!(
        "{LISTENER_PREFIX}{}.",
        listener.to_ascii_lowercase()
    ))
}

/// Returns whether a listener with this protocol reads a security key.
fn uses(protocol: SecurityProtocol, key: &ConfigKey) -> bool {
    match key.name.split('.').next() {
        Some("ssl") => protocol.uses_tls(),
        Some("sasl") => protocol.uses_sasl(),
        _ => protocol.uses_tls() || protocol.uses_sasl(),
    }
}

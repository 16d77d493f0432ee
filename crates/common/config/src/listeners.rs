//! Parses and validates Kafka's listener keys.
//!
//! Listeners in `controller.listener.names` serve controller gRPC; all others serve the Kafka
//! protocol. The inter-broker listener also serves replication gRPC on the same port.

use std::collections::{BTreeMap, BTreeSet};

use ottla_security::{SecurityProtocol, UnknownProtocol};

use crate::{
    error::ConfigError,
    roles::Roles,
    statics::{Origin, StaticConfig},
    text::split_list,
};

/// One entry of `listeners`, with its security protocol and its advertised address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// Listener name in upper case.
    pub name: String,
    /// The listener's entry in `listener.security.protocol.map`.
    pub protocol: SecurityProtocol,
    /// Host to bind; empty for every interface.
    pub host: String,
    /// Port to bind; 0 lets the system choose.
    pub port: u16,
    /// Advertised host and port, if any. Port 0 stands for the port that is actually bound.
    pub advertised: Option<(String, u16)>,
}

/// All endpoints on which a node accepts connections, by purpose.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listeners {
    /// Kafka protocol listeners; empty on a controller-only node.
    pub clients: Vec<Listener>,
    /// Name of the client listener that also serves replication; `None` on a controller-only node.
    pub inter_broker: Option<String>,
    /// Controller gRPC listeners; empty on a broker-only node.
    pub controllers: Vec<Listener>,
    /// Name and protocol of the listener on which this node connects to controllers.
    pub controller: (String, SecurityProtocol),
    /// Host and port of the HTTP endpoints; `None` if HTTP is disabled.
    pub http: Option<(String, u16)>,
    /// Host and port of the schema registry; `None` if it is disabled or the node is not a broker.
    pub registry: Option<(String, u16)>,
    /// Name and protocol of the listener whose certificate and users HTTP shares, if any.
    pub http_security: Option<(String, SecurityProtocol)>,
    /// Whether `clients` is the default, because the configuration names no listener to bind.
    pub are_implied: bool,
}

impl Listeners {
    pub(crate) fn resolve(
        statics: &StaticConfig,
        roles: Roles,
        hostname: &str,
    ) -> Result<Listeners, ConfigError> {
        let keys = Keys { statics, hostname };
        let bound = keys.bound()?;
        let controller_names = keys.names("controller.listener.names");
        keys.check_roles(&bound, &controller_names, roles)?;
        let protocols = keys.protocols(&bound, &controller_names)?;
        let advertised = keys.advertised(&bound, &controller_names)?;

        let mut controllers = Vec::new();
        let mut others = Vec::new();
        for (name, host, port) in bound {
            let is_controller = controller_names.contains(&name);
            let advertised = advertised.get(&name).cloned();
            let listener = Listener {
                protocol: protocols[&name],
                name,
                host,
                port,
                advertised,
            };
            if is_controller {
                &mut controllers
            } else {
                &mut others
            }
            .push(listener);
        }
        // The quorum uses the listener that `controller.listener.names` lists first.
        controllers.sort_by_key(|own| controller_names.iter().position(|name| *name == own.name));
        let inter_broker = if roles.broker {
            Some(keys.inter_broker(&others)?)
        } else {
            None
        };
        let http_security = keys.http_security(&protocols)?;
        let mut http = keys.http("http.listener")?;
        if let (Some((host, _)), None) = (&mut http, statics.explicit("http.listener")) {
            let everywhere = others.iter().find(|listener| is_wildcard(&listener.host));
            // HTTP must not offer the security of a listener at more addresses than that listener does.
            let name = http_security.as_ref().map(|(name, _)| name);
            let own = others.iter().find(|listener| Some(&listener.name) == name);
            let own = own.or(controllers
                .iter()
                .find(|listener| Some(&listener.name) == name));
            let model = own
                .or(everywhere)
                .or(others.first())
                .or(controllers.first());
            *host = model
                .map(|listener| listener.host.clone())
                .unwrap_or_default();
        }
        Ok(Listeners {
            clients: others,
            controller: (controller_names[0].clone(), protocols[&controller_names[0]]),
            inter_broker,
            controllers,
            http,
            registry: keys
                .http("ottla.schema.registry.listener")?
                .filter(|_| roles.broker),
            http_security,
            are_implied: false,
        })
    }
}

/// A listener's name, host and port.
type Bound = (String, String, u16);

struct Keys<'a> {
    statics: &'a StaticConfig,
    hostname: &'a str,
}

impl Keys<'_> {
    fn text(&self, key: &str) -> Option<&str> {
        self.statics.value(key).filter(|value| !value.is_empty())
    }

    fn error(&self, key: &str, reason: impl ToString) -> ConfigError {
        self.statics.error(key, reason)
    }

    fn names(&self, key: &str) -> Vec<String> {
        split_list(self.text(key).unwrap_or_default())
            .map(str::to_ascii_uppercase)
            .collect()
    }

    fn addresses(&self, key: &str) -> Result<Vec<Bound>, ConfigError> {
        let mut addresses: Vec<Bound> = Vec::new();
        for item in split_list(self.text(key).unwrap_or_default()) {
            let (name, host, port) = parse_listener(item).map_err(|reason| {
                self.error(key, format!("{item:?}: {reason}"))
                    .accepted("NAME://host:port, …")
            })?;
            if addresses.iter().any(|(other, _, _)| *other == name) {
                return Err(self.error(key, format!("listener {name} occurs twice")));
            }
            addresses.push((name, host, port));
        }
        Ok(addresses)
    }

    fn bound(&self) -> Result<Vec<Bound>, ConfigError> {
        let bound = self.addresses("listeners")?;
        if bound.is_empty() {
            return Err(self.error("listeners", "must not be empty"));
        }
        for (position, (name, host, port)) in bound.iter().enumerate() {
            for (other, other_host, other_port) in &bound[..position] {
                if *port != 0 && port == other_port && overlap(host, other_host) {
                    let reason = format!("listeners {other} and {name} share port {port}");
                    return Err(self.error("listeners", reason));
                }
            }
        }
        Ok(bound)
    }

    fn check_roles(
        &self,
        bound: &[Bound],
        controllers: &[String],
        roles: Roles,
    ) -> Result<(), ConfigError> {
        if controllers.is_empty() {
            let reason = "must name the controller listener, such as CONTROLLER";
            return Err(self.error("controller.listener.names", reason));
        }
        let is_controller =
            |(name, _, _): &&Bound| controllers.iter().any(|controller| controller == name);
        let found = bound.iter().filter(is_controller).count();
        let reason = match (roles.controller, roles.broker) {
            (true, _) if found == 0 => {
                "a controller needs a listener that is named in \
                                        controller.listener.names, such as CONTROLLER://:9093"
            }
            (true, false) if found < bound.len() => {
                "a controller-only node may only have listeners named in controller.listener.names"
            }
            (false, true) if found > 0 => {
                "a broker-only node must not bind a listener named in controller.listener.names"
            }
            (_, true) if found == bound.len() => "a broker needs a listener for clients",
            _ => return Ok(()),
        };
        Err(self.error("listeners", reason))
    }

    /// Returns the protocols by listener name, with an entry for each given listener.
    fn protocols(
        &self,
        bound: &[Bound],
        controllers: &[String],
    ) -> Result<BTreeMap<String, SecurityProtocol>, ConfigError> {
        const KEY: &str = "listener.security.protocol.map";
        let mut protocols: BTreeMap<String, SecurityProtocol> = BTreeMap::new();
        for item in split_list(self.text(KEY).unwrap_or_default()) {
            let pair = item
                .split_once(':')
                .map(|(name, protocol)| (name.trim(), protocol.trim().to_ascii_uppercase()));
            let Some((name, protocol)) = pair.filter(|(name, _)| !name.is_empty()) else {
                return Err(self.error(KEY, format!("{item:?} is not NAME:PROTOCOL")));
            };
            let protocol = protocol
                .parse()
                .map_err(|reason: UnknownProtocol| self.error(KEY, reason))?;
            let name = name.to_ascii_uppercase();
            if protocols.insert(name.clone(), protocol).is_some() {
                return Err(self.error(KEY, format!("listener {name} occurs twice")));
            }
        }
        // As in Kafka, controller listeners default to PLAINTEXT only without a protocol map and
        // without secured listeners. A single node's private loopback controller is exempt.
        let own = bound.iter().map(|(name, _, _)| name);
        let is_open = own
            .clone()
            .filter_map(|name| protocols.get(name))
            .all(|protocol| *protocol == SecurityProtocol::Plaintext);
        let roles = self.statics.explicit("process.roles");
        let is_single_node = roles.is_some_and(|setting| setting.origin == Origin::Implied);
        let is_private = is_single_node
            && bound
                .iter()
                .all(|(name, _, port)| *port == 0 || !controllers.contains(name));
        if self.statics.explicit(KEY).is_none() && (is_open || is_private) {
            for name in controllers {
                protocols.entry(name.clone()).or_default();
            }
        }
        match own
            .chain(controllers)
            .find(|name| !protocols.contains_key(*name))
        {
            Some(name) => Err(self.error(KEY, format!("has no entry for listener {name}"))),
            None => Ok(protocols),
        }
    }

    /// Returns the advertised host and port by listener name.
    fn advertised(
        &self,
        bound: &[Bound],
        controllers: &[String],
    ) -> Result<BTreeMap<String, (String, u16)>, ConfigError> {
        const KEY: &str = "advertised.listeners";
        let explicit = self.addresses(KEY)?;
        let is_explicit = !explicit.is_empty();
        let is_client = |(name, _, _): &Bound| !controllers.contains(name);
        let addresses = if is_explicit {
            explicit
        } else {
            bound
                .iter()
                .filter(|bound| is_client(bound))
                .cloned()
                .collect()
        };
        let bound_names: BTreeSet<&String> = bound.iter().map(|(name, _, _)| name).collect();
        let mut advertised = BTreeMap::new();
        for (name, host, port) in addresses {
            if !bound_names.contains(&name) && !controllers.contains(&name) {
                return Err(self.error(KEY, format!("{name} is not in listeners")));
            }
            if matches!(host.as_str(), "0.0.0.0" | "::") {
                let reason = format!(
                    "clients cannot connect to {host}: advertise {name} under a host name or \
                     address"
                );
                return Err(self
                    .error(KEY, reason)
                    .accepted(format!("{name}://{}:{port}", self.hostname)));
            }
            let host = if host.is_empty() {
                self.hostname.to_owned()
            } else {
                host
            };
            advertised.insert(name, (host, port));
        }
        Ok(advertised)
    }

    /// Returns the name of the inter-broker listener: the configured one, else PLAINTEXT as in
    /// Kafka, else the first client listener.
    fn inter_broker(&self, clients: &[Listener]) -> Result<String, ConfigError> {
        const NAME: &str = "inter.broker.listener.name";
        const PROTOCOL: &str = "security.inter.broker.protocol";
        let (key, configured) = match (self.text(NAME), self.statics.non_empty(PROTOCOL)) {
            (Some(_), Some(_)) => {
                return Err(self.error(PROTOCOL, format!("set this or {NAME}, not both")));
            }
            (None, Some(protocol)) => (PROTOCOL, Some(protocol)),
            (name, None) => (NAME, name),
        };
        let name = configured.unwrap_or("PLAINTEXT").to_ascii_uppercase();
        let named = clients.iter().find(|listener| listener.name == name);
        let may_fall_back = configured.is_none() || (key == PROTOCOL && name == "PLAINTEXT");
        let Some(listener) = named.or(clients.first().filter(|_| may_fall_back)) else {
            return Err(self.error(key, format!("{name} is not in listeners")));
        };
        if key == PROTOCOL && listener.protocol.name() != name {
            return Err(self.error(
                key,
                format!("listener {} uses {}", listener.name, listener.protocol),
            ));
        }
        if listener.advertised.is_none() {
            let reason = format!("{} is not in advertised.listeners", listener.name);
            return Err(self.error(key, reason));
        }
        Ok(listener.name.clone())
    }

    fn http_security(
        &self,
        protocols: &BTreeMap<String, SecurityProtocol>,
    ) -> Result<Option<(String, SecurityProtocol)>, ConfigError> {
        const KEY: &str = "ottla.http.security.listener.name";
        let Some(name) = self.text(KEY).map(str::to_ascii_uppercase) else {
            return Ok(None);
        };
        let unknown = || {
            self.error(
                KEY,
                format!("{name} is not in listener.security.protocol.map"),
            )
        };
        let protocol = *protocols.get(&name).ok_or_else(unknown)?;
        Ok(Some((name, protocol)))
    }

    fn http(&self, key: &str) -> Result<Option<(String, u16)>, ConfigError> {
        let Some(text) = self.text(key) else {
            return Ok(None);
        };
        let address = parse_address(text).map_err(|reason| {
            self.error(key, reason)
                .accepted("host:port, or empty for none")
        })?;
        Ok(Some(address))
    }
}

/// Returns whether two bind hosts conflict, because they are equal or one is a wildcard.
fn overlap(a: &str, b: &str) -> bool {
    is_wildcard(a) || is_wildcard(b) || a == b
}

pub(crate) fn is_wildcard(host: &str) -> bool {
    matches!(host, "" | "0.0.0.0" | "::")
}

/// Why a listener or a `host:port` is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AddressError {
    #[error("missing :// after the listener name")]
    MissingListenerName,
    #[error("a listener name may only contain letters, digits, - . and _")]
    IllegalListenerName,
    #[error("missing :port")]
    MissingPort,
    #[error("the port is not a number from 0 to 65535")]
    IllegalPort,
    #[error("missing closing ]")]
    UnclosedBracket,
    #[error("an IPv6 address must be in [ ]")]
    MissingBrackets,
    #[error("not a host name or address")]
    IllegalHost,
    /// An address to connect to has an empty host, or port 0.
    #[error("needs a host and a port")]
    Incomplete,
}

/// Parses `NAME://host:port`. The host may be empty, and an IPv6 address must be in brackets.
pub(crate) fn parse_listener(text: &str) -> Result<Bound, AddressError> {
    let (name, address) = text
        .split_once("://")
        .ok_or(AddressError::MissingListenerName)?;
    let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    if name.is_empty() || !name.chars().all(legal) {
        return Err(AddressError::IllegalListenerName);
    }
    let (host, port) = parse_address(address)?;
    Ok((name.to_ascii_uppercase(), host, port))
}

/// Formats `host:port`, with brackets around an IPv6 address.
pub fn address(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Parses `host:port`. The host may be empty.
pub(crate) fn parse_address(text: &str) -> Result<(String, u16), AddressError> {
    let (host, port) = text
        .trim()
        .rsplit_once(':')
        .ok_or(AddressError::MissingPort)?;
    let port = port.parse().map_err(|_| AddressError::IllegalPort)?;
    let host = match host.strip_prefix('[') {
        Some(rest) => rest
            .strip_suffix(']')
            .ok_or(AddressError::UnclosedBracket)?,
        None if host.contains(':') => return Err(AddressError::MissingBrackets),
        None => host,
    };
    let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_' | ':' | '%');
    if !host.chars().all(legal) {
        return Err(AddressError::IllegalHost);
    }
    Ok((host.to_owned(), port))
}

#[cfg(test)]
#[path = "listeners_tests.rs"]
mod tests;

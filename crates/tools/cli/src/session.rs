//! Parses the bootstrap list and connects an admin client.

use std::{collections::BTreeMap, time::Duration};

use ottla_client::{Admin, AdminError, BrokerId, ClientConfig, NodeStatus, RequestError};

use crate::{
    arguments::{Common, Connection, Format},
    command_config::BOOTSTRAP_VARIABLE,
    failure::{Failure, Outcome},
};

/// Timeout for the initial connection. It is short so that a wrong address fails quickly.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(6);
/// Timeout for a lookup that only adds detail to a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_PORT: u16 = 9092;

/// A connected admin client and the command's output options.
pub(crate) struct Session {
    pub(crate) admin: Admin,
    pub(crate) format: Format,
    pub(crate) timeout: Duration,
    /// Whether the user has been warned of stale metadata.
    pub(crate) is_stale: bool,
    bootstrap: String,
}

impl Session {
    pub(crate) async fn open(common: &Common) -> Outcome<Session> {
        Session::with_format(&common.connection, common.output).await
    }

    /// Connects, and warns if the broker reports that its metadata is stale.
    pub(crate) async fn with_format(connection: &Connection, format: Format) -> Outcome<Session> {
        let mut session = Session::unconnected(connection, format)?;
        session.connect().await?;
        session.warn_if_stale().await;
        Ok(session)
    }

    pub(crate) async fn warn_if_stale(&mut self) {
        if let Some(reason) = self.admin.staleness().await {
            eprintln!("ottla: warning: {reason}; see `ottla cluster health`");
            self.is_stale = true;
        }
    }

    /// Fails unless every live broker responds and confirms its metadata with the controller
    /// quorum. Commands call this before they report that nothing is wrong, such as "no partition
    /// is under-replicated" (guarantee `accurate-health`).
    pub(crate) async fn require_current(&self) -> Outcome {
        Session::fail_if_unconfirmed(&self.admin.unconfirmed_brokers().await)
    }

    /// Warns if `topic`, such as `__consumer_offsets`, has offline partitions. A listing then omits
    /// the groups or transactions that those partitions store.
    pub(crate) async fn warn_if_offline(&self, topic: &str) {
        let metadata = self.admin.describe_topics(Some(&[topic])).await;
        let topics = metadata
            .iter()
            .filter_map(|metadata| metadata.topics.get(topic));
        let partitions = topics.flat_map(|topic| topic.partitions.values());
        let offline = partitions
            .filter(|partition| partition.leader.is_none())
            .count();
        if offline > 0 {
            eprintln!(
                "ottla: warning: the list may be incomplete: {topic} has {offline} offline partitions"
            );
        }
    }

    /// Fails if [`Admin::unconfirmed_brokers`] found any broker that is unreachable or has stale
    /// metadata.
    pub(crate) fn fail_if_unconfirmed(
        unconfirmed: &BTreeMap<BrokerId, (NodeStatus, String)>,
    ) -> Outcome {
        if unconfirmed.is_empty() {
            return Ok(());
        }
        let reasons = Vec::from_iter(unconfirmed.values().map(|(_, reason)| reason.as_str()));
        let message = format!("the cluster's state is unknown: {}", reasons.join("; "));
        Err(Failure::failed(message).hint("`ottla cluster health` shows what is wrong"))
    }

    pub(crate) fn unconnected(connection: &Connection, format: Format) -> Outcome<Session> {
        Session::with_config(client_config(connection)?, format)
    }

    /// Creates a session without connecting. Each admin call times out after the config's request
    /// timeout.
    pub(crate) fn with_config(config: ClientConfig, format: Format) -> Outcome<Session> {
        let bootstrap = config.bootstrap.join(",");
        let timeout = config.request_timeout;
        let admin = Admin::new(config).map_err(|error| Failure::usage(error.to_string()))?;
        Ok(Session {
            is_stale: false,
            admin: admin.timeout(timeout),
            format,
            timeout,
            bootstrap,
        })
    }

    /// Returns a session with a short timeout, for lookups that only add detail to the report of a
    /// change, and so must not hold it up.
    pub(crate) fn for_report(&self) -> Session {
        let timeout = self.timeout.min(REPORT_TIMEOUT);
        Session {
            admin: self.admin.clone().timeout(timeout),
            timeout,
            bootstrap: self.bootstrap.clone(),
            ..*self
        }
    }

    /// Returns the brokers to query, and the brokers that are down. If `selected` is not empty, the
    /// first list is `selected` and the second is empty.
    pub(crate) async fn brokers(
        &self,
        selected: &[i32],
    ) -> Outcome<(Vec<BrokerId>, Vec<BrokerId>)> {
        if !selected.is_empty() {
            return Ok((selected.iter().copied().map(BrokerId).collect(), Vec::new()));
        }
        let down = self.admin.fenced_brokers().await?;
        let live = self.admin.describe_cluster().await?.brokers;
        Ok((live.iter().map(|node| node.id).collect(), down))
    }

    async fn connect(&self) -> Outcome {
        let found = self.admin.connect(CONNECT_TIMEOUT).await;
        found.map_err(|error| {
            if let AdminError::Request(RequestError::Authentication { .. }) = error {
                return Failure::from(error)
                    .hint("check the settings in the --command-config file");
            }
            let message = format!("no broker responded at {}: {error}", self.bootstrap);
            if let AdminError::Request(RequestError::UnsupportedVersion { .. }) = error {
                return Failure::failed(message).hint("is it a controller's port? Name a broker");
            }
            if self.bootstrap == "localhost:9092" {
                return Failure::failed(message).hint(
                    "is the cluster up? If only this broker is down, name the others with -b or \
                     OTTLA_BOOTSTRAP: for the compose cluster, -b localhost:19092,localhost:29092. \
                     TLS or SASL needs matching settings in --command-config",
                );
            }
            Failure::failed(message).hint(
                "is the cluster up? Set its address with -b HOST:PORT or OTTLA_BOOTSTRAP; a \
                 listener with TLS or SASL needs matching settings in --command-config",
            )
        })
    }
}

/// Builds the client config shared by admin clients, producers and consumers.
pub(crate) fn client_config(connection: &Connection) -> Outcome<ClientConfig> {
    let (properties, security) = connection.config.load()?;
    let variable = connection.config.variable(BOOTSTRAP_VARIABLE);
    let list = connection
        .bootstrap_server
        .as_deref()
        .or(variable.as_deref())
        .or(properties.get("bootstrap.servers"));
    let mut config = ClientConfig::new(brokers(
        list.unwrap_or("localhost"),
        security.protocol().name(),
    )?);
    config.security = security;
    config.client_id = properties
        .get("client.id")
        .unwrap_or("ottla-cli")
        .to_owned();
    config.request_timeout = connection.timeout;
    config.connect_timeout = connection.timeout.min(config.connect_timeout);
    Ok(config)
}

/// Parses a comma-separated `[PROTOCOL://]HOST[:PORT]` list. The default port is 9092.
pub(crate) fn brokers(list: &str, protocol: &str) -> Outcome<Vec<String>> {
    let entries = list.split(',').map(str::trim);
    let entries: Vec<&str> = entries.filter(|entry| !entry.is_empty()).collect();
    if entries.is_empty() {
        return Err(
            Failure::usage("the bootstrap list is empty").hint("for example -b localhost:9092")
        );
    }
    entries
        .into_iter()
        .map(|entry| broker(entry, protocol))
        .collect()
}

fn broker(entry: &str, configured: &str) -> Outcome<String> {
    let invalid = |reason: &str| {
        Failure::usage(format!("invalid broker address {entry:?}: {reason}"))
            .hint("HOST:PORT, for example localhost:9092 or [::1]:9092")
    };
    let address = match entry.split_once("://") {
        None => entry,
        Some((protocol, address)) if protocol.eq_ignore_ascii_case(configured) => address,
        Some((protocol, _)) => {
            let protocol = protocol.to_ascii_uppercase();
            return Err(Failure::usage(format!(
                "{entry}: the security protocol is {configured}, not {protocol}"
            ))
            .hint("configure TLS and SASL in a --command-config file"));
        }
    };
    if address.contains(['/', '@', ' ']) {
        return Err(invalid("it contains invalid characters"));
    }
    // An IPv6 address contains colons, so it has a port only if it is in brackets.
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, Some(port)),
        _ => (address, None),
    };
    if host.is_empty() {
        return Err(invalid("the host is missing"));
    }
    let port = match port {
        None => DEFAULT_PORT,
        Some(port) => match port.parse() {
            Ok(0) | Err(_) => return Err(invalid("the port must be a number from 1 to 65535")),
            Ok(port) => port,
        },
    };
    let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
    Ok(if is_bare_ipv6 {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bootstrap_addresses_are_parsed_into_host_and_port() {
        let parsed = brokers("a:1, b ,[::1]:3,::1,PLAINTEXT://c:4,", "PLAINTEXT").unwrap();
        assert_eq!(parsed, ["a:1", "b:9092", "[::1]:3", "[::1]:9092", "c:4"]);
        for invalid in ["", ",", ":9092", "a:b", "a:0", "a:99999", "a/b", "u@h:1"] {
            assert!(brokers(invalid, "PLAINTEXT").is_err(), "{invalid}");
        }
    }

    #[test]
    fn an_address_must_match_the_security_protocol() {
        assert_eq!(brokers("ssl://h:1", "SSL").unwrap(), ["h:1"]);
        for listener in ["SSL://h:9093", "sasl_ssl://h:9093", "https://h"] {
            let failure = brokers(listener, "PLAINTEXT").unwrap_err();
            assert!(failure.to_string().contains("TLS"), "{failure}");
        }
    }
}

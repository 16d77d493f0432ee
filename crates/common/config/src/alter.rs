//! Validates dynamic topic and broker config changes.

use std::collections::BTreeMap;

use crate::{
    dynamic::{UNCLEAN_ELECTION, Update},
    error::ConfigError,
    key::Dynamic,
    server::{ServerConfig, parse_overrides_per_ip},
    tables::{CONNECTION_LIMITS, LISTENER_PREFIX, dynamic_key, nearest, topic_key, topic_keys},
    text::parse_bool,
};

/// Maximum length of a config value, as in Kafka.
const VALUE_CHARACTERS_MAX: usize = 32_767;

/// Whether a dynamic broker config is set for one broker, or as the default of all brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerScope {
    One,
    All,
}

/// Rejection of a dynamic broker config, by Kafka error code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AlterBrokerError {
    /// INVALID_REQUEST: the key is read-only or the value is invalid.
    #[error("{0}")]
    InvalidRequest(ConfigError),
    /// INVALID_CONFIG: the value is too long, or conflicts with eligible leader replicas (KIP-966).
    #[error("{0}")]
    InvalidConfig(ConfigError),
}

/// Validates the name and value of one topic config, regardless of the topic's other configs.
///
/// # Errors
/// The key is unknown, or the value is too long or invalid. For an unknown key, the error suggests
/// a similar one if there is any.
pub fn check_topic_config(name: &str, value: &str) -> Result<(), ConfigError> {
    check_length(name, value)?;
    match topic_key(name) {
        Some(key) => key.check(value),
        None => {
            let mut error = ConfigError::new(name, value, "unknown topic config");
            error.nearest = nearest(name, topic_keys());
            Err(error)
        }
    }
}

/// Validates a topic's configs, each by itself and against each other.
///
/// # Errors
/// A config fails [`check_topic_config`], or `min.compaction.lag.ms` exceeds
/// `max.compaction.lag.ms`.
pub fn check_topic_configs(configs: &BTreeMap<String, String>) -> Result<(), ConfigError> {
    for (name, value) in configs {
        check_topic_config(name, value)?;
    }
    let lag = |name: &str, default: i64| -> i64 {
        configs
            .get(name)
            .and_then(|value| value.trim().parse().ok())
            .unwrap_or(default)
    };
    const MIN: &str = "min.compaction.lag.ms";
    let min = lag(MIN, 0);
    let max = lag("max.compaction.lag.ms", i64::MAX);
    if min > max {
        let reason = format!("more than max.compaction.lag.ms={max}");
        return Err(ConfigError::new(MIN, &min.to_string(), reason));
    }
    Ok(())
}

/// Validates a dynamic broker config, given the current cluster-wide defaults. Unknown keys are
/// accepted unchecked, as Kafka does for plug-ins.
///
/// # Errors
/// The value is too long or invalid, the key cannot be set in this scope or without a listener
/// prefix, or the change needs a restart. The variant gives Kafka's error code.
pub fn check_broker_config(
    name: &str,
    value: &str,
    scope: BrokerScope,
    cluster_default: Option<&BTreeMap<String, String>>,
    server: &ServerConfig,
) -> Result<(), AlterBrokerError> {
    use AlterBrokerError::{InvalidConfig, InvalidRequest};
    check_length(name, value).map_err(InvalidConfig)?;
    let reject = |reason: &str| Err(InvalidRequest(ConfigError::without_value(name, reason)));
    let key = dynamic_key(name);
    let is_per_broker = if name.starts_with(LISTENER_PREFIX) {
        !key.is_some_and(|key| {
            CONNECTION_LIMITS.contains(&key.name) || key.name == "num.network.threads"
        })
    } else {
        key.is_some_and(|key| key.dynamic == Dynamic::PerBroker)
    };
    if is_per_broker && scope == BrokerScope::All {
        return reject("can only be set per broker");
    }
    let Some(key) = key else { return Ok(()) };
    if name == "min.insync.replicas" && scope == BrokerScope::One {
        let error = key.reject(value, MIN_ISR_PER_BROKER.to_owned());
        return Err(InvalidConfig(error));
    }
    if STORE_KEYS.iter().any(|start| name.starts_with(start)) {
        return reject("can only be set per listener, with the prefix listener.name.NAME.");
    }
    key.check(value).map_err(InvalidRequest)?;
    match name {
        "max.connections.per.ip.overrides" => parse_overrides_per_ip(value)
            .map_or_else(|reason| reject(&reason.to_string()), |_| Ok(())),
        _ if scope == BrokerScope::One
            && (name == "ottla.partitions.max" || name.starts_with("ottla.balancer.")) =>
        {
            reject("cannot be set per broker: set it for all brokers")
        }
        UNCLEAN_ELECTION if scope == BrokerScope::One => {
            let effective = server.layers(None, cluster_default).value(name);
            let is_on = |value: &str| parse_bool(value.trim()) == Some(true);
            if is_on(value) == effective.is_some_and(|value| is_on(&value)) {
                return Ok(());
            }
            reject("cannot be changed per broker: set it for all brokers or per topic")
        }
        _ if server.update_of(name) != Update::Restart => Ok(()),
        _ if key.dynamic == Dynamic::ReadOnly => reject(READ_ONLY),
        _ if server.repeats_static(name, value) => Ok(()),
        _ => reject(STATIC_ACCESS),
    }
}

/// Validates the removal of a dynamic broker config. As in Kafka, removing a key that is not set
/// succeeds.
///
/// # Errors
/// The key is `min.insync.replicas`, on which eligible leader replicas depend (KIP-966).
pub fn check_broker_config_removal(name: &str, scope: BrokerScope) -> Result<(), AlterBrokerError> {
    if name == "min.insync.replicas" {
        let reason = match scope {
            BrokerScope::One => MIN_ISR_PER_BROKER,
            BrokerScope::All => "cannot be removed, because eligible leader replicas depend on it",
        };
        let error = ConfigError::without_value(name, reason);
        return Err(AlterBrokerError::InvalidConfig(error));
    }
    Ok(())
}

const READ_ONLY: &str = "read-only: change it in the static configuration and restart";
const MIN_ISR_PER_BROKER: &str =
    "cannot be set per broker, because eligible leader replicas need one cluster-wide value";

const STATIC_ACCESS: &str = "changing it needs a restart in Ottla, and ignoring it could leave \
    access open: change the static configuration, or replace the store file";
/// Prefixes of the keystore and truststore keys. Kafka changes these keys dynamically only per
/// listener, as `listener.name.NAME.ssl.…`.
const STORE_KEYS: [&str; 3] = ["ssl.key.", "ssl.keystore.", "ssl.truststore."];

pub(crate) fn check_length(name: &str, value: &str) -> Result<(), ConfigError> {
    if value.len() > VALUE_CHARACTERS_MAX {
        let reason = format!("longer than {VALUE_CHARACTERS_MAX} bytes");
        return Err(ConfigError::without_value(name, reason));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::tests::server_with;

    #[test]
    fn topic_configs_are_checked_by_name_value_and_against_each_other() {
        assert_eq!(check_topic_config("retention.ms", "-1"), Ok(()));
        assert_eq!(check_topic_config("retention.ms", " 5 "), Ok(()));
        let error = check_topic_config("retention", "5").unwrap_err();
        assert_eq!(error.nearest, Some("retention.ms"));
        assert!(check_topic_config("segment.bytes", "14").is_err());
        let lags = BTreeMap::from([
            ("min.compaction.lag.ms".to_owned(), "9".to_owned()),
            ("max.compaction.lag.ms".to_owned(), "8".to_owned()),
        ]);
        assert_eq!(
            check_topic_configs(&lags).unwrap_err().key,
            "min.compaction.lag.ms"
        );
    }

    #[test]
    fn every_cleanup_policy_of_kafka_is_accepted() {
        for policy in [
            "compact",
            "delete,compact",
            "compact, delete",
            "compact,compact",
            "",
        ] {
            assert_eq!(check_topic_config("cleanup.policy", policy), Ok(()));
        }
        assert_eq!(check_topic_config("cleanup.policy", "delete"), Ok(()));
    }

    #[test]
    fn invalid_and_read_only_broker_configs_are_rejected() {
        use AlterBrokerError::{InvalidConfig, InvalidRequest};
        use BrokerScope::{All, One};
        let server = server_with("");
        let check = |name, value, scope| check_broker_config(name, value, scope, None, &server);
        for scope in [One, All] {
            assert_eq!(check("log.retention.ms", "5", scope), Ok(()));
            assert_eq!(check("max.connections", "5", scope), Ok(()));
            assert_eq!(check("listener.name.a.max.connections", "5", scope), Ok(()));
            assert_eq!(check("of.some.plugin", "5", scope), Ok(()));
            for (name, value) in [
                ("log.retention.hours", "5"),
                ("log.retention.ms", "x"),
                ("num.io.threads", "0"),
                ("listeners", "PLAINTEXT://:1"),
                ("ssl.keystore.type", "PEM"),
                ("ottla.shards", "2"),
                ("log.cleanup.policy", "purge"),
                ("leader.replication.throttled.rate", "-5"),
                ("listener.name.a.max.connections", "x"),
                ("max.connections.per.ip.overrides", "x"),
            ] {
                let rejected = check(name, value, scope);
                assert!(
                    matches!(rejected, Err(InvalidRequest(_))),
                    "{name} {rejected:?}"
                );
            }
        }
        assert_eq!(check("min.insync.replicas", "2", All), Ok(()));
        assert!(matches!(
            check("min.insync.replicas", "2", One),
            Err(InvalidConfig(_))
        ));
        let removal = check_broker_config_removal;
        assert!(matches!(
            removal("min.insync.replicas", All),
            Err(InvalidConfig(_))
        ));
        assert_eq!(removal("node.id", One), Ok(()));
        assert_eq!(removal("log.retention.ms", One), Ok(()));
    }

    #[test]
    fn a_dynamic_change_is_rejected_if_ignoring_it_would_weaken_security_or_durability() {
        let server = server_with(
            "listeners=A://:1,B://:2,CONTROLLER://:9093\ninter.broker.listener.name=B\n\
             listener.security.protocol.map=A:SASL_SSL,B:PLAINTEXT,CONTROLLER:SSL\n\
             ssl.client.auth=required\nssl.keystore.location=old\n",
        );
        let unclean = BTreeMap::from([(UNCLEAN_ELECTION.to_owned(), "true".to_owned())]);
        for (name, value, is_accepted) in [
            ("ssl.client.auth", "none", false),
            ("ssl.client.auth", "required", true),
            ("sasl.enabled.mechanisms", "PLAIN", false),
            ("listener.name.a.ssl.client.auth", "required", false),
            ("listener.name.b.ssl.client.auth", "required", true),
            ("listener.name.a.plain.sasl.jaas.config", "x", false),
            ("listener.name.a.connections.max.reauth.ms", "1", false),
            ("listener.name.a.sasl.kerberos.service.name", "x", true),
            ("listener.name.a.ssl.keystore.location", "new", true),
            (
                "listener.name.controller.ssl.keystore.location",
                "new",
                false,
            ),
            (
                "listener.name.controller.ssl.keystore.location",
                "old",
                true,
            ),
            (UNCLEAN_ELECTION, "false", false),
            (UNCLEAN_ELECTION, "true", true),
        ] {
            let result =
                check_broker_config(name, value, BrokerScope::One, Some(&unclean), &server);
            assert_eq!(result.is_ok(), is_accepted, "{name}={value}: {result:?}");
        }
    }
}

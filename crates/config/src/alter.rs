//! Validates dynamic topic and broker config changes.

use std::collections::BTreeMap;

use crate::{
    error::ConfigError,
    key::{ConfigKey, Dynamic},
    server::parse_overrides_per_ip,
    tables::{broker_key, nearest, topic_key, topic_keys},
};

/// Maximum length of a config value, as in Kafka.
const VALUE_CHARACTERS_MAX: usize = 32_767;

/// The brokers to which a dynamic broker config applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerScope {
    /// A single broker.
    One,
    /// All brokers, as the cluster-wide default.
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

/// Validates the name and value of one topic config.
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

/// Validates a topic's configs, individually and in combination.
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
    let (min, max) = (lag(MIN, 0), lag("max.compaction.lag.ms", i64::MAX));
    if min > max {
        let reason = format!("more than max.compaction.lag.ms={max}");
        return Err(ConfigError::new(MIN, &min.to_string(), reason));
    }
    Ok(())
}

/// Validates a dynamic broker config. Unknown keys are accepted unchecked, as Kafka does for
/// plug-ins.
pub fn check_broker_config(
    name: &str,
    value: &str,
    scope: BrokerScope,
) -> Result<(), AlterBrokerError> {
    use AlterBrokerError::{InvalidConfig, InvalidRequest};
    check_length(name, value).map_err(InvalidConfig)?;
    if THROTTLE_RATES.contains(&name) {
        if value.trim().parse::<i64>().is_ok_and(|rate| rate >= 0) {
            return Ok(());
        }
        let reason = "expected a number of bytes per second";
        return Err(InvalidRequest(ConfigError::new(name, value, reason)));
    }
    if name.starts_with("listener.name.") {
        let reason = "listener settings are static; to rotate a certificate, replace the store \
                      file, which is reloaded automatically";
        return Err(InvalidRequest(ConfigError::without_value(name, reason)));
    }
    let Some(key) = broker_key(name) else {
        return Ok(());
    };
    if name == "min.insync.replicas" && scope == BrokerScope::One {
        return Err(InvalidConfig(
            key.reject(value, MIN_ISR_PER_BROKER.to_owned()),
        ));
    }
    if name == "unclean.leader.election.enable" && scope == BrokerScope::One {
        let reason = "cannot be set per broker: set it for all brokers or per topic";
        return Err(InvalidRequest(key.reject(value, reason.to_owned())));
    }
    check_dynamic(key, value, scope).map_err(InvalidRequest)
}

/// Validates the removal of a dynamic broker config. As in Kafka, removing a key that is not set
/// succeeds.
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

/// Replication throttle keys that `kafka-reassign-partitions.sh` sets.
const THROTTLE_RATES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

fn check_dynamic(key: &ConfigKey, value: &str, scope: BrokerScope) -> Result<(), ConfigError> {
    let reject = |reason: &str| Err(key.reject(value, reason.to_owned()));
    match key.dynamic {
        Dynamic::ReadOnly => reject(READ_ONLY),
        Dynamic::PerBroker if scope == BrokerScope::All => reject("can only be set per broker"),
        Dynamic::PerBroker => reject("changing it requires a restart in Ottla"),
        Dynamic::ClusterWide if !changes_at_run_time(key.name) => {
            reject(&format!("changing it has no effect in Ottla: {}", key.doc))
        }
        Dynamic::ClusterWide => {
            key.check(value)?;
            if key.name == "max.connections.per.ip.overrides" {
                parse_overrides_per_ip(value).map_err(|reason| key.reject(value, reason))?;
            }
            Ok(())
        }
    }
}

/// Returns whether a dynamic change of this broker key takes effect without a restart.
pub(crate) fn changes_at_run_time(name: &str) -> bool {
    use crate::key::Effect;
    name.starts_with("max.connection")
        || name.ends_with(".assignment.interval.ms")
            && broker_key(name).is_some_and(|key| key.dynamic == Dynamic::ClusterWide)
        || name == "producer.id.expiration.ms"
        || matches!(
            name.strip_prefix("log.cleaner."),
            Some(
                "threads"
                    | "backoff.ms"
                    | "dedupe.buffer.size"
                    | "io.buffer.size"
                    | "io.max.bytes.per.second"
            )
        )
        || topic_keys()
            .iter()
            .any(|key| key.effect == Effect::Used && key.synonyms.first() == Some(&name))
}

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

    #[test]
    fn topic_configs_are_checked_by_name_value_and_against_each_other() {
        assert_eq!(check_topic_config("retention.ms", "-1"), Ok(()));
        assert_eq!(check_topic_config("retention.ms", " 5 "), Ok(()));
        let error = check_topic_config("retention", "5").unwrap_err();
        assert_eq!(error.nearest, Some("retention.ms"));
        assert!(check_topic_config("segment.bytes", "14").is_err());
        assert!(check_topic_config("remote.storage.enable", "true").is_err());
        assert_eq!(check_topic_config("remote.storage.enable", "false"), Ok(()));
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
    fn dynamic_changes_without_effect_are_rejected() {
        use AlterBrokerError::{InvalidConfig, InvalidRequest};
        use BrokerScope::{All, One};
        let check = check_broker_config;
        for scope in [One, All] {
            assert_eq!(check("log.retention.ms", "5", scope), Ok(()));
            assert_eq!(check("max.connections", "5", scope), Ok(()));
            assert_eq!(check("of.some.plugin", "5", scope), Ok(()));
            for (name, value) in [
                ("log.retention.hours", "5"),
                ("log.retention.ms", "x"),
                ("num.io.threads", "16"),
                ("listeners", "PLAINTEXT://:9092"),
                ("ottla.shards", "2"),
                ("log.cleanup.policy", "purge"),
                ("leader.replication.throttled.rate", "-5"),
                ("max.connections.per.ip.overrides", "x"),
            ] {
                let rejected = check(name, value, scope);
                assert!(
                    matches!(rejected, Err(InvalidRequest(_))),
                    "{name} {rejected:?}"
                );
            }
        }
        let unclean = "unclean.leader.election.enable";
        assert_eq!(check(unclean, "true", All), Ok(()));
        let rejected = check(unclean, "true", One);
        assert!(matches!(rejected, Err(InvalidRequest(_))), "{rejected:?}");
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
}

//! The rules between the topic configs of tiered storage (KIP-405, KIP-950).

use crate::{error::ConfigError, topic::TopicConfig};

pub const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";

impl TopicConfig {
    /// Validates the tiered storage configs of a new or changed topic as Kafka does, except that
    /// compacted topics are allowed. `obstacle` is the reason, if any, why tiering cannot be
    /// enabled.
    ///
    /// # Errors
    /// Tiering is turned off without `remote.log.delete.on.disable`, or turned on despite
    /// `obstacle`. Or a local retention limit exceeds the total one, or differs from it while
    /// `remote.log.copy.disable` is set.
    pub fn check_tiering(
        &self,
        was_tiered: bool,
        obstacle: Option<&str>,
    ) -> Result<(), ConfigError> {
        let refuse = |key: &str, reason: &str| Err(ConfigError::without_value(key, reason));
        if !self.remote_storage_enable {
            if was_tiered && !self.remote_log_delete_on_disable {
                return refuse(REMOTE_STORAGE_ENABLE, NEEDS_CONSENT);
            }
            return Ok(());
        }
        if let Some(obstacle) = obstacle.filter(|_| !was_tiered) {
            return refuse(REMOTE_STORAGE_ENABLE, obstacle);
        }
        for (name, local, whole) in [
            ("retention.ms", self.local_retention_ms, self.retention_ms),
            (
                "retention.bytes",
                self.local_retention_bytes,
                self.retention_bytes,
            ),
        ] {
            let reason = if local.unwrap_or(u64::MAX) > whole.unwrap_or(u64::MAX) {
                format!("must not exceed {name}")
            } else if self.remote_log_copy_disable && local != whole {
                format!("must be -2 or equal to {name} while remote.log.copy.disable is true")
            } else {
                continue;
            };
            return refuse(&format!("local.{name}"), &reason);
        }
        Ok(())
    }
}

const NEEDS_CONSENT: &str = "turning it off deletes the records that are only in the bucket: \
    also set remote.log.delete.on.disable=true, or keep them with remote.log.copy.disable=true";

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::server::tests::server_with;

    /// Returns the key that is refused, or an empty string.
    fn refused(configs: &str, was_tiered: bool, obstacle: Option<&str>) -> String {
        let pairs = configs.split(' ').filter_map(|pair| pair.split_once('='));
        let configs =
            BTreeMap::from_iter(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let topic = TopicConfig::resolve(&configs, None, None, &server_with(""));
        let checked = topic.check_tiering(was_tiered, obstacle);
        checked.err().map(|error| error.key).unwrap_or_default()
    }

    #[test]
    fn enabling_tiering_needs_a_bucket_and_disabling_it_needs_remote_log_delete_on_disable() {
        let on = "remote.storage.enable=true";
        let obstacle = Some("no bucket");
        assert_eq!(refused(on, false, obstacle), REMOTE_STORAGE_ENABLE);
        assert_eq!(refused(on, true, obstacle), "");
        assert_eq!(refused("", true, None), REMOTE_STORAGE_ENABLE);
        assert_eq!(
            refused("remote.log.delete.on.disable=true", true, obstacle),
            ""
        );
    }

    #[test]
    fn local_retention_must_not_exceed_total_retention() {
        for (configs, key) in [
            ("cleanup.policy=compact", ""),
            ("retention.ms=5 local.retention.ms=5", ""),
            ("retention.ms=5 local.retention.ms=6", "local.retention.ms"),
            (
                "retention.bytes=5 local.retention.bytes=-1",
                "local.retention.bytes",
            ),
            ("local.retention.bytes=-1", ""),
            ("remote.log.copy.disable=true", ""),
            (
                "remote.log.copy.disable=true local.retention.ms=5",
                "local.retention.ms",
            ),
        ] {
            let tiered = format!("remote.storage.enable=true {configs}");
            assert_eq!(refused(&tiered, false, None), key, "{configs}");
            assert_eq!(refused(configs, false, None), "", "{configs}");
        }
    }
}

//! Dynamic configs (KIP-339). The gateway validates keys and values; this module checks the rules
//! that depend on committed state or that elections rely on.

use std::collections::{BTreeMap, BTreeSet};

use ottla_ledger::Ledger;

use super::{
    MetadataDelta, Occurrences,
    group_configs::{self, GROUP_CONFIG_OWNER},
    partition_limit::cost_of_configs,
};
use crate::partition::{Electable, Event};
use crate::settings::{MIN_INSYNC_REPLICAS, parse_min_isr};
use crate::{AlterConfigOp, CommandError, ConfigAlteration, ConfigResource, Outcome, Record};

const VALUE_BYTES_MAX: usize = 32_767;
/// The maximum total size of the list values that one command appends to or subtracts from. Parsing
/// them blocks all other commands (guarantee `tenant-fairness`).
const LIST_BYTES_MAX: usize = 1 << 20;
/// The maximum number of client metrics subscriptions (KIP-714). Every broker compiles the patterns
/// of all subscriptions, and tests each client against them.
const SUBSCRIPTIONS_MAX: usize = 100;
const MIN_COMPACTION_LAG_MS: &str = "min.compaction.lag.ms";
const MAX_COMPACTION_LAG_MS: &str = "max.compaction.lag.ms";

struct Altered {
    values: BTreeMap<String, String>,
    changed: BTreeMap<String, Option<String>>,
}

impl MetadataDelta<'_> {
    pub(super) fn alter_configs(&mut self, alterations: &[ConfigAlteration]) -> Outcome {
        let named = Occurrences::count(alterations.iter().map(|alteration| &alteration.resource));
        let mut groups = None;
        let mut list_bytes = 0;
        let first = self.records.len();
        let alter = |alteration: &ConfigAlteration| {
            named.once(&&alteration.resource, &"a resource")?;
            list_bytes += self.list_bytes(alteration);
            if list_bytes > LIST_BYTES_MAX {
                let reason = "the request changes too many long lists: split it".to_owned();
                return Err(CommandError::PolicyViolation(reason));
            }
            self.alter_resource(alteration, &mut groups)
        };
        let results = alterations.iter().map(alter).collect();
        let is_min_isr = |record: &Record| matches!(record, Record::Config { key, .. } if key == MIN_INSYNC_REPLICAS);
        if self.records[first..].iter().any(is_min_isr) {
            self.on_min_isr_changed();
        }
        Outcome::AlteredConfigs(results)
    }

    /// Returns the size in bytes of the comma-separated lists that the alteration's appends and
    /// subtractions must parse.
    fn list_bytes(&self, alteration: &ConfigAlteration) -> usize {
        let stored = self.image.configs_of(&alteration.resource);
        let sizes = alteration.ops.iter().map(|(key, op)| match op {
            AlterConfigOp::Append { base, value } | AlterConfigOp::Subtract { base, value } => {
                value.len()
                    + stored
                        .and_then(|configs| configs.get(key))
                        .unwrap_or(base)
                        .len()
            }
            AlterConfigOp::Set(_) | AlterConfigOp::Delete => 0,
        });
        sizes.sum()
    }

    /// Applies the config changes of one resource atomically. `groups` is built on first use.
    fn alter_resource(
        &mut self,
        alteration: &ConfigAlteration,
        groups: &mut Option<Ledger>,
    ) -> Result<(), CommandError> {
        let resource = &alteration.resource;
        self.check_resource(resource)?;
        let mut altered = Altered {
            values: self.image.configs_of(resource).cloned().unwrap_or_default(),
            changed: BTreeMap::new(),
        };
        let mut seen = BTreeSet::new();
        for (key, op) in &alteration.ops {
            if !seen.insert(key) {
                return Err(CommandError::InvalidRequest(format!(
                    "{key} is altered twice"
                )));
            }
            check_min_isr_scope(resource, key, op)?;
            altered.alter(key, op)?;
        }
        match resource {
            ConfigResource::Topic(name) => {
                check_topic_configs(&altered.values)?;
                let is_changed = |key: &str| altered.changed.contains_key(key);
                self.check_protected_configs(name, &altered.values, is_changed)?;
                let before = self.image.configs_of(resource).map_or(0, cost_of_configs);
                let growth = cost_of_configs(&altered.values).saturating_sub(before);
                let owner = self.image.topic(name).map(|topic| topic.owner.clone());
                self.admit_partitions(&owner.unwrap_or_default(), growth)?;
            }
            ConfigResource::ClusterDefault => check_min_isr(&altered.values)?,
            ConfigResource::Group(id) => {
                let ledger = groups.get_or_insert_with(|| self.image.group_config_ledger());
                let old = self.image.configs_of(resource).cloned().unwrap_or_default();
                let owner = group_configs::admit(ledger, id, &old, &altered.values)?;
                altered.changed.remove(GROUP_CONFIG_OWNER);
                if owner.as_ref() != old.get(GROUP_CONFIG_OWNER) {
                    altered.changed.insert(GROUP_CONFIG_OWNER.to_owned(), owner);
                }
            }
            ConfigResource::ClientMetrics(_) => {
                let is_new =
                    self.image.configs_of(resource).is_none() && !altered.values.is_empty();
                if is_new && self.image.subscriptions().count() >= SUBSCRIPTIONS_MAX {
                    let reason = format!("a cluster can have {SUBSCRIPTIONS_MAX} subscriptions");
                    return Err(CommandError::PolicyViolation(reason));
                }
            }
            ConfigResource::Broker(_)
            | ConfigResource::BrokerFile(_)
            | ConfigResource::ControllerFile => {}
        }
        for (key, value) in altered.changed {
            self.emit(Record::Config {
                resource: resource.clone(),
                key,
                value,
            });
        }
        Ok(())
    }

    fn check_resource(&self, resource: &ConfigResource) -> Result<(), CommandError> {
        match resource {
            ConfigResource::Topic(name) if self.image.topic(name).is_none() => {
                Err(CommandError::UnknownTopicOrPartition)
            }
            ConfigResource::Broker(id) if !self.image.brokers.contains_key(id) => {
                Err(CommandError::BrokerNotRegistered(*id))
            }
            ConfigResource::Group(id) if id.is_empty() => Err(CommandError::InvalidRequest(
                "the group id is empty".to_owned(),
            )),
            ConfigResource::Topic(_)
            | ConfigResource::Broker(_)
            | ConfigResource::ClusterDefault
            | ConfigResource::BrokerFile(_)
            | ConfigResource::ControllerFile
            | ConfigResource::ClientMetrics(_)
            | ConfigResource::Group(_) => Ok(()),
        }
    }

    /// Clears the ELR of partitions whose ISR now meets the min ISR. Their high watermark advances
    /// again, so ELR members are no longer safe to elect (KIP-966).
    fn on_min_isr_changed(&mut self) {
        let changed = self.changed_partitions(
            &Electable::default(),
            |record| !record.elr().is_empty() || record.is_reassigning(),
            |_, _, record, cx| record.after(Event::MinIsrChanged(cx)),
        );
        self.emit_partitions(changed);
    }
}

impl Altered {
    fn alter(&mut self, key: &str, op: &AlterConfigOp) -> Result<(), CommandError> {
        if key.is_empty() {
            return Err(CommandError::InvalidRequest(
                "a config key is empty".to_owned(),
            ));
        }
        let before = self.values.get(key);
        let after = match op {
            AlterConfigOp::Set(value) => Some(value.clone()),
            AlterConfigOp::Delete => None,
            AlterConfigOp::Append { base, value } => {
                let mut list = elements(before.unwrap_or(base));
                let mut known = BTreeSet::from_iter(list.iter().copied());
                list.extend(
                    elements(value)
                        .into_iter()
                        .filter(|element| known.insert(element)),
                );
                Some(list.join(","))
            }
            AlterConfigOp::Subtract { base, value } => {
                let mut list = elements(before.unwrap_or(base));
                let removed = BTreeSet::from_iter(elements(value));
                list.retain(|element| !removed.contains(element));
                Some(list.join(","))
            }
        };
        if after
            .as_ref()
            .is_some_and(|value| value.len() > VALUE_BYTES_MAX)
        {
            let reason = format!("the value of {key} is longer than {VALUE_BYTES_MAX} bytes");
            return Err(CommandError::InvalidConfig(reason));
        }
        if before != after.as_ref() {
            match &after {
                Some(value) => self.values.insert(key.to_owned(), value.clone()),
                None => self.values.remove(key),
            };
            self.changed.insert(key.to_owned(), after);
        }
        Ok(())
    }
}

fn elements(list: &str) -> Vec<&str> {
    list.split(',')
        .map(str::trim)
        .filter(|element| !element.is_empty())
        .collect()
}

/// Rejects changes that could make `min.insync.replicas` differ between brokers, because the ELR
/// relies on a single value.
fn check_min_isr_scope(
    resource: &ConfigResource,
    key: &str,
    op: &AlterConfigOp,
) -> Result<(), CommandError> {
    if key != MIN_INSYNC_REPLICAS {
        return Ok(());
    }
    let invalid = |reason: &str| Err(CommandError::InvalidConfig(reason.to_owned()));
    match (resource, op) {
        (ConfigResource::Broker(_), _) => {
            invalid("min.insync.replicas cannot differ between brokers")
        }
        (ConfigResource::ClusterDefault, AlterConfigOp::Delete) => {
            invalid("the cluster's min.insync.replicas cannot be removed, only changed")
        }
        _ => Ok(()),
    }
}

/// Validates a topic's configs, including the constraints between keys.
pub(super) fn check_topic_configs(configs: &BTreeMap<String, String>) -> Result<(), CommandError> {
    check_min_isr(configs)?;
    let lag_ms = |key: &str| {
        configs
            .get(key)
            .and_then(|value| value.trim().parse::<i64>().ok())
    };
    let least = lag_ms(MIN_COMPACTION_LAG_MS).unwrap_or(0);
    let most = lag_ms(MAX_COMPACTION_LAG_MS).unwrap_or(i64::MAX);
    if least > most {
        return Err(CommandError::InvalidConfig(format!(
            "{MIN_COMPACTION_LAG_MS} ({least}) is above {MAX_COMPACTION_LAG_MS} ({most})"
        )));
    }
    if let Some((key, _)) = configs
        .iter()
        .find(|(_, value)| value.len() > VALUE_BYTES_MAX)
    {
        let reason = format!("the value of {key} is longer than {VALUE_BYTES_MAX} bytes");
        return Err(CommandError::InvalidConfig(reason));
    }
    Ok(())
}

fn check_min_isr(configs: &BTreeMap<String, String>) -> Result<(), CommandError> {
    match configs.get(MIN_INSYNC_REPLICAS) {
        Some(value) if parse_min_isr(value).is_none() => {
            let value: String = value.chars().take(32).collect();
            let reason =
                format!("{MIN_INSYNC_REPLICAS} must be an integer of at least 1, not {value:?}");
            Err(CommandError::InvalidConfig(reason))
        }
        _ => Ok(()),
    }
}

//! Bounds the partitions of the cluster, and charges each topic to its creator (guarantee
//! `tenant-fairness`).
//!
//! A soft-deleted topic counts until it is purged, so an undelete cannot exceed the limit.

use std::collections::BTreeMap;

use ottla_ledger::{Ledger, Tenant};

use super::MetadataDelta;
use crate::{CommandError, ConfigResource, Image};

pub(super) const PARTITIONS_MAX: &str = "ottla.partitions.max";
const PARTITIONS_MAX_DEFAULT: usize = 200_000;
/// The memory of an idle replica. A topic is charged one extra partition for each this many bytes
/// of its configs.
pub(super) const PARTITION_BYTES: usize = 8 << 10;

pub(super) fn cost_of_configs(configs: &BTreeMap<String, String>) -> usize {
    let sizes = configs.iter().map(|(key, value)| key.len() + value.len());
    sizes.sum::<usize>() / PARTITION_BYTES
}

impl Image {
    /// Returns the number of partitions that each tenant is charged for. Reads all topics.
    pub(super) fn partition_ledger(&self) -> Ledger {
        let mut held = BTreeMap::<&str, usize>::new();
        for topic in self.topics.values() {
            *held.entry(&topic.owner).or_default() += topic.partitions.len();
        }
        for topic in self.soft_deleted_topics.values() {
            let cost = topic.partitions.len() + cost_of_configs(&topic.configs);
            *held.entry(&topic.owner).or_default() += cost;
        }
        for (resource, configs) in self.all_configs() {
            let cost = cost_of_configs(configs);
            if cost > 0
                && let ConfigResource::Topic(name) = resource
                && let Some(topic) = self.topic(name)
            {
                *held.entry(&topic.owner).or_default() += cost;
            }
        }
        let capacity = self.cluster_wide(PARTITIONS_MAX);
        let capacity = capacity.and_then(|text| text.trim().parse().ok());
        let mut ledger = Ledger::new("partitions", capacity.unwrap_or(PARTITIONS_MAX_DEFAULT));
        for (owner, count) in held {
            ledger.charge(&Tenant::named(owner), count);
        }
        ledger
    }
}

impl MetadataDelta<'_> {
    /// Charges `count` more partitions to the tenant `owner`, or fails if that exceeds its share.
    /// Partitions with an empty owner, such as those of internal topics, are always accepted.
    pub(super) fn admit_partitions(
        &mut self,
        owner: &str,
        count: usize,
    ) -> Result<(), CommandError> {
        if count == 0 {
            return Ok(());
        }
        let ledger = self
            .partitions
            .get_or_insert_with(|| self.image.partition_ledger());
        let tenant = Tenant::named(owner);
        if let Err(refusal) = ledger.check(&tenant, count)
            && !owner.is_empty()
        {
            let reason = format!("{refusal}; see {PARTITIONS_MAX}");
            return Err(CommandError::PolicyViolation(reason));
        }
        ledger.charge(&tenant, count);
        Ok(())
    }
}

//! Copies a node's static config into the metadata, where all nodes read the same values (guarantee
//! `described-config-is-enforced`).
//!
//! `min.insync.replicas` has one value for the cluster, which eligible leader replicas rely on
//! (KIP-966). A new value in any node's file raises it, and only an operator's request lowers it.

use ottla_mutants::{Mutant, active};

use crate::internal::Configs;
use crate::settings::{MIN_INSYNC_REPLICAS, parse_min_isr};
use crate::{AlterConfigOp, ConfigAlteration, ConfigResource, Image};

impl Image {
    /// Returns the alterations, for one command, that make the stored static config `file` equal to
    /// `values`. Empty if it already is.
    pub fn declaration(&self, file: &ConfigResource, values: &Configs) -> Vec<ConfigAlteration> {
        let known = self.configs_of(file).cloned().unwrap_or_default();
        let changed = values
            .iter()
            .filter(|(key, value)| known.get(*key) != Some(value));
        let dropped = known.keys().filter(|key| !values.contains_key(*key));
        let ops: Vec<_> = changed
            .map(|(key, value)| (key.clone(), AlterConfigOp::Set(value.clone())))
            .chain(dropped.map(|key| (key.clone(), AlterConfigOp::Delete)))
            .collect();
        if ops.is_empty() {
            return Vec::new();
        }
        let mut alterations = vec![ConfigAlteration {
            resource: file.clone(),
            ops,
        }];
        // Never copy a value of 1: without a cluster-wide value, topics with three replicas use 2,
        // so 1 would lower it.
        if let Some(wanted) =
            min_isr(values).filter(|wanted| *wanted > min_isr(&known).unwrap_or(1))
        {
            alterations.extend(self.raise_min_isr(wanted));
        }
        alterations
    }

    /// Returns the alteration that raises the cluster's `min.insync.replicas` to the highest value
    /// in any broker's static config. If two brokers published their static configs concurrently,
    /// the lower value may have been applied last.
    pub fn raise_min_isr_to_files(&self) -> Option<ConfigAlteration> {
        self.raise_min_isr(
            self.broker_files()
                .filter_map(|(_, file)| min_isr(file))
                .max()?,
        )
    }

    fn raise_min_isr(&self, wanted: usize) -> Option<ConfigAlteration> {
        let resource = ConfigResource::ClusterDefault;
        let is_higher = Some(wanted) > self.configs_of(&resource).and_then(min_isr);
        let ops = vec![(
            MIN_INSYNC_REPLICAS.to_owned(),
            AlterConfigOp::Set(wanted.to_string()),
        )];
        (is_higher && !active(Mutant::FileMinIsrIgnored))
            .then_some(ConfigAlteration { resource, ops })
    }
}

fn min_isr(configs: &Configs) -> Option<usize> {
    parse_min_isr(configs.get(MIN_INSYNC_REPLICAS)?)
}

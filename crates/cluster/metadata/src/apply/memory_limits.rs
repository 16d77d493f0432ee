//! Limits what clients can add to the metadata to a share of the smallest node's memory (guarantee
//! `bounded-resources`).
//!
//! The active controller tries a command on a copy of its image, and measures what has grown. So one
//! check covers every way to add something, a mirror's too.
//!
//! # Invariants
//! * These limits are checked before a command is proposed, and never when it is applied. A stored
//!   log therefore replays alike on any node.
//! * Only growth is refused, so a cluster that is beyond a limit can still start, change and delete.

use std::{borrow::Cow, collections::BTreeSet};

use ottla_ledger::{Ledger, Tenant, Usage};
use ottla_types::BrokerId;

use super::MetadataDelta;
use super::partition_limit::{PARTITION_BYTES, PARTITIONS_MAX};
use crate::{
    Command, CommandError, ConfigResource, Image, MirrorChange, MirrorCommand, Record,
    RemoteCommand, ScramChange,
};

/// The key under which a node publishes its memory, in bytes, beside its static configs.
pub const NODE_MEMORY: &str = "ottla.memory.bytes";

/// What an entry takes on a node with both roles, besides its text. Most of it is nodes of maps.
const ACL_BYTES: usize = 2_560;
const USER_BYTES: usize = 4_096;
const QUOTA_BYTES: usize = 1_024;
const CONFIG_BYTES: usize = 256;
/// A text is in the controller's image, the broker's, a snapshot and a response at once.
const TEXT_COPIES: usize = 4;

/// A part of the metadata that has a limit of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Partitions,
    GroupConfigs,
    BrokerConfigs,
    Acls,
    Users,
    Quotas,
}

const PARTS: [Part; 6] = [
    Part::Partitions,
    Part::GroupConfigs,
    Part::BrokerConfigs,
    Part::Acls,
    Part::Users,
    Part::Quotas,
];

/// What a command adds to the metadata, by part and tenant.
#[derive(Debug, Default)]
pub struct Growth(Vec<(Part, Tenant, usize)>);

impl Command {
    /// Returns whether a client can enlarge the metadata with this command.
    pub fn may_grow_metadata(&self) -> bool {
        match self {
            // A node creates its initial users while it starts, which no limit may prevent.
            Command::AlterScram { changes, .. } => changes
                .iter()
                .any(|(_, change)| matches!(change, ScramChange::Upsert(..))),
            Command::CreateTopics { .. }
            | Command::CreatePartitions { .. }
            | Command::ImportStrays { .. }
            | Command::Remote(RemoteCommand::RestoreTopic { .. })
            | Command::Mirror(MirrorCommand {
                change: MirrorChange::AddTopics(_) | MirrorChange::Sync(_),
                ..
            })
            | Command::AlterConfigs { .. }
            | Command::CreateAcls(_)
            | Command::AlterQuotas(_) => true,
            _ => false,
        }
    }

    /// Returns the command that a request with `validate_only` asks about, and any other as it is.
    fn in_earnest(&self) -> Cow<'_, Command> {
        let mut command = Cow::Borrowed(self);
        if matches!(
            self,
            Command::CreateTopics { .. }
                | Command::CreatePartitions { .. }
                | Command::AlterConfigs { .. }
        ) && let Command::CreateTopics { validate_only, .. }
        | Command::CreatePartitions { validate_only, .. }
        | Command::AlterConfigs { validate_only, .. } = command.to_mut()
        {
            *validate_only = false;
        }
        command
    }
}

impl Image {
    /// Returns what `command` would add. `pending` is the growth of the commands that are proposed,
    /// and may not be in this image yet.
    ///
    /// # Errors
    /// `PolicyViolation` if a tenant would exceed its share of a limit.
    pub fn check_growth(
        &self,
        command: &Command,
        live: &BTreeSet<BrokerId>,
        pending: &[&Growth],
    ) -> Result<Growth, CommandError> {
        let mut growth = Growth::default();
        let Some(memory_bytes) = self.smallest_memory() else {
            return Ok(growth);
        };
        let mut after = self.clone();
        let mut delta = MetadataDelta::new(&mut after);
        delta.decide(self.index + 1, &command.in_earnest(), live);
        let records = delta.records;
        for part in PARTS {
            if !records.iter().any(|record| part.is_changed_by(record)) {
                continue;
            }
            let before = part.ledger(self, memory_bytes);
            let mut ledger = before.clone();
            let reserved = pending.iter().flat_map(|growth| &growth.0);
            for (_, tenant, amount) in reserved.filter(|(other, ..)| *other == part) {
                ledger.charge(tenant, *amount);
            }
            for (tenant, held) in part.ledger(&after, memory_bytes).holders() {
                let amount = held.saturating_sub(before.held(tenant));
                // Internal topics have no owner, and are always accepted.
                if amount == 0 || tenant.as_str().is_empty() {
                    continue;
                }
                if let Err(refusal) = ledger.check(tenant, amount) {
                    return Err(CommandError::PolicyViolation(format!(
                        "{refusal}. The limit follows the memory of the smallest node, {} MiB: {}",
                        memory_bytes >> 20,
                        part.remedy()
                    )));
                }
                ledger.charge(tenant, amount);
                growth.0.push((part, tenant.clone(), amount));
            }
        }
        Ok(growth)
    }

    /// Returns the usage of each limit on the metadata. Reads the whole image.
    pub fn limit_usage(&self) -> impl Iterator<Item = Usage> + use<> {
        let memory_bytes = self.smallest_memory().unwrap_or(usize::MAX);
        let usage = PARTS.map(|part| part.ledger(self, memory_bytes).usage());
        usage.into_iter()
    }

    /// Returns the least memory that a registered broker or the active controller has published.
    fn smallest_memory(&self) -> Option<usize> {
        let brokers = self.broker_files().map(|(_, file)| file);
        let files = brokers.chain(self.configs_of(&ConfigResource::ControllerFile));
        files
            .filter_map(|file| file.get(NODE_MEMORY)?.parse().ok())
            .min()
    }
}

impl Part {
    fn is_changed_by(self, record: &Record) -> bool {
        match record {
            Record::Partition { .. } => self == Part::Partitions,
            Record::Config { resource, .. } => Part::of_configs(resource) == Some(self),
            Record::Acl(_) => self == Part::Acls,
            Record::ScramUser(..) => self == Part::Users,
            Record::Quotas(_) => self == Part::Quotas,
            _ => false,
        }
    }

    fn of_configs(resource: &ConfigResource) -> Option<Part> {
        match resource {
            ConfigResource::Topic(_) => Some(Part::Partitions),
            ConfigResource::Group(_) => Some(Part::GroupConfigs),
            ConfigResource::Broker(_)
            | ConfigResource::ClusterDefault
            | ConfigResource::ClientMetrics(_) => Some(Part::BrokerConfigs),
            ConfigResource::BrokerFile(_) | ConfigResource::ControllerFile => None,
        }
    }

    /// Returns what each tenant holds of this part, and its limit on nodes with `memory_bytes`.
    fn ledger(self, image: &Image, memory_bytes: usize) -> Ledger {
        let capped = |mut ledger: Ledger, capacity: usize| {
            ledger.set_capacity(capacity.min(ledger.usage().capacity));
            ledger
        };
        match self {
            Part::Partitions if image.cluster_wide(PARTITIONS_MAX).is_some() => {
                image.partition_ledger()
            }
            Part::Partitions => {
                capped(image.partition_ledger(), memory_bytes / 4 / PARTITION_BYTES)
            }
            Part::GroupConfigs => capped(image.group_config_ledger(), memory_bytes / 32),
            Part::BrokerConfigs => {
                let all = image.all_configs();
                let own = all.filter(|(resource, _)| Part::of_configs(resource) == Some(self));
                let configs = own.flat_map(|(_, configs)| configs);
                let texts = configs.map(|(key, value)| key.len() + value.len());
                of_cluster(
                    "broker_config_bytes",
                    memory_bytes / 32,
                    CONFIG_BYTES,
                    texts,
                )
            }
            Part::Acls => {
                let acls = image.acls.iter();
                let texts =
                    acls.map(|acl| acl.resource_name.len() + acl.principal.len() + acl.host.len());
                of_cluster("acl_bytes", memory_bytes / 4, ACL_BYTES, texts)
            }
            Part::Users => {
                let texts = image.scram.users.iter().map(|(name, user)| {
                    let salts = user.credentials.values().map(|secret| secret.salt.len());
                    // Count every salt as at least 128 bytes, so that a password can be changed at
                    // the limit.
                    name.len() + salts.map(|bytes| bytes.max(128)).sum::<usize>()
                });
                of_cluster("scram_user_bytes", memory_bytes / 8, USER_BYTES, texts)
            }
            Part::Quotas => {
                let entities = image.quotas.iter();
                let texts = entities.map(|(entity, _)| entity.to_string().len());
                of_cluster("quota_bytes", memory_bytes / 16, QUOTA_BYTES, texts)
            }
        }
    }

    fn remedy(self) -> &'static str {
        match self {
            Part::Partitions => "delete topics, add memory, or set ottla.partitions.max",
            Part::GroupConfigs | Part::BrokerConfigs => "delete configs, or add memory",
            Part::Acls => "delete ACLs, replace them with prefixed ones, or add memory",
            Part::Users => "delete users, or add memory",
            Part::Quotas => "delete quotas, replace them with defaults, or add memory",
        }
    }
}

/// Returns the ledger of a part that only administrators can change, and that has no other tenant.
/// `texts` has the length of each entry's text.
fn of_cluster(
    resource: &'static str,
    capacity: usize,
    entry_bytes: usize,
    texts: impl Iterator<Item = usize>,
) -> Ledger {
    let mut ledger = Ledger::new(resource, capacity);
    let bytes = texts.map(|text| entry_bytes + TEXT_COPIES * text).sum();
    ledger.charge(&Tenant::named("the cluster"), bytes);
    ledger
}

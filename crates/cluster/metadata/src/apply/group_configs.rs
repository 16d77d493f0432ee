//! Limits the memory of group configs, which a client can set for any group id and which never
//! expire (guarantee `tenant-fairness`).
//!
//! The broker names the requester under [`GROUP_CONFIG_OWNER`], which is stored like a config. A
//! group's configs belong to the last tenant that enlarged them.

use std::collections::BTreeMap;

use ottla_ledger::{Ledger, Tenant};

use crate::{CommandError, ConfigResource, Image};

/// The hidden group config that names the tenant who is charged for the group's other configs.
pub const GROUP_CONFIG_OWNER: &str = "ottla.owner";
/// The maximum memory of all group configs in one image. It is not configurable, because all
/// controllers must use the same limit.
const BYTES_MAX: usize = 32 << 20;

type Configs = BTreeMap<String, String>;

/// Estimates the memory in bytes of a group's configs, including the fixed overhead of their map.
fn bytes(group_id: &str, configs: &Configs) -> usize {
    let configs = configs.iter().filter(|(key, _)| *key != GROUP_CONFIG_OWNER);
    // Count every value as at least 32 bytes, so that a tenant at its limit can still replace one
    // short value by another.
    match configs
        .map(|(key, value)| 128 + key.len() + value.len().max(32))
        .sum::<usize>()
    {
        0 => 0,
        bytes => 768 + group_id.len() + bytes,
    }
}

impl Image {
    /// Returns the bytes of group configs that each tenant is charged for. Reads all configs.
    pub(super) fn group_config_ledger(&self) -> Ledger {
        let mut ledger = Ledger::new("group_config_bytes", BYTES_MAX);
        for (resource, configs) in self.all_configs() {
            if let ConfigResource::Group(group_id) = resource {
                ledger.charge(&owner(configs), bytes(group_id, configs));
            }
        }
        ledger
    }
}

fn owner(configs: &Configs) -> Tenant {
    Tenant::named(configs.get(GROUP_CONFIG_OWNER).map_or("", String::as_str))
}

/// Charges a change of a group's configs to `ledger`, and returns the owner to store with `new`.
pub(super) fn admit(
    ledger: &mut Ledger,
    group_id: &str,
    old: &Configs,
    new: &Configs,
) -> Result<Option<String>, CommandError> {
    let before = bytes(group_id, old);
    let after = bytes(group_id, new);
    let owned = if after > before { new } else { old };
    ledger.release(&owner(old), before);
    // A command that names no owner comes from an older version, which had no limit.
    if after > before
        && new.contains_key(GROUP_CONFIG_OWNER)
        && let Err(refusal) = ledger.check(&owner(new), after)
    {
        ledger.charge(&owner(old), before);
        return Err(CommandError::PolicyViolation(refusal.to_string()));
    }
    ledger.charge(&owner(owned), after);
    Ok(owned.get(GROUP_CONFIG_OWNER).filter(|_| after > 0).cloned())
}

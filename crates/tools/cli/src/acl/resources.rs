//! The arguments and the JSON format shared by the `acl` commands.

use clap::Args;
use ottla_access::{Acl, Resource, ResourceType};
use serde_json::{Value, json};

use crate::failure::{Failure, Outcome};

#[derive(Debug, Args)]
pub(super) struct Resources {
    /// Topic name; '*' is every topic (repeatable)
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// Consumer group id (repeatable)
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// Transactional id (repeatable)
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// The cluster resource
    #[arg(long)]
    cluster: bool,
}

impl Resources {
    pub(super) fn all(&self) -> Vec<Resource<'_>> {
        let named = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
        ];
        named
            .into_iter()
            .flat_map(|(kind, names)| names.iter().map(move |name| Resource { kind, name }))
            .chain(self.cluster.then_some(Resource::CLUSTER))
            .collect()
    }

    pub(super) fn required(&self) -> Outcome<Vec<Resource<'_>>> {
        const MISSING: &str = "name a resource: --topic, --group, --transactional-id or --cluster";
        Some(self.all())
            .filter(|all| !all.is_empty())
            .ok_or_else(|| Failure::usage(MISSING))
    }
}

/// Parses a principal whose `User:` prefix is optional.
pub(super) fn parse_principal(text: &str) -> Result<String, &'static str> {
    match text.strip_prefix("User:").unwrap_or(text) {
        "" => Err("the user name is empty"),
        _ if text.starts_with("user:") => {
            Err("the principal type is case-sensitive: write User:NAME")
        }
        name => Ok(format!("User:{name}")),
    }
}

pub(super) fn to_json(acl: &Acl) -> Value {
    json!({
        "permission": acl.permission.name(),
        "principal": acl.principal,
        "operation": acl.operation.name(),
        "resource_type": acl.resource_type.name(),
        "resource_name": acl.resource_name,
        "pattern_type": acl.pattern_type.name(),
        "host": acl.host,
    })
}

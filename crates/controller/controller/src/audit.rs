//! Writes the applied changes of ACLs, users and quotas to the audit log.
//!
//! The broker that receives a request logs who asked. This module logs what has changed, which also
//! covers changes without a client: a mirror, a restore, and a node's initial users.

use ottla_metadata::{Command, Record};
use ottla_security::audit_parts;

/// Logs the changes among the `records` that `command` has produced at metadata index `index`.
pub(crate) fn log_changes(index: u64, command: &Command, records: &[Record]) {
    for change in records
        .iter()
        .filter_map(|record| describe(command, record))
    {
        let cause = match command {
            Command::Mirror(mirror) => format!("mirror {}", mirror.name),
            Command::Remote(_) => "restore".to_owned(),
            _ => "request".to_owned(),
        };
        for (part, applied) in audit_parts(&change) {
            tracing::info!(target: "audit", index, cause, applied, part, "metadata change");
        }
    }
}

fn describe(command: &Command, record: &Record) -> Option<String> {
    let is_mirror = matches!(command, Command::Mirror(_));
    Some(match record {
        Record::Topic { topic_id, name, .. } if is_mirror => {
            format!("topic {name} is copied, with id {topic_id}")
        }
        Record::MirroredTopic(topic_id, None) if is_mirror => {
            format!("the copy with id {topic_id} is promoted")
        }
        Record::Acl(acl) => format!("ACL added: {acl}"),
        Record::RemoveAcl(acl) => format!("ACL removed: {acl}"),
        Record::ScramUser(name, user) => {
            let mechanisms = user.iter().flat_map(|user| user.credentials.keys());
            format!(
                "SCRAM credentials of {name} replaced: {:?}",
                Vec::from_iter(mechanisms)
            )
        }
        Record::Quotas(quotas) => {
            let values = quotas.values.iter().map(|(kind, value)| match value {
                Some(value) => format!("{}={}", kind.name(), value.get()),
                None => format!("no {}", kind.name()),
            });
            format!(
                "quotas of {} set: {}",
                quotas.entity,
                Vec::from_iter(values).join(", ")
            )
        }
        // A mirror copies only the configs of topics and groups, which hold no secrets.
        Record::Config {
            resource,
            key,
            value,
        } if is_mirror => match value {
            Some(value) => format!("config of {resource:?} set: {key}={value}"),
            None => format!("config of {resource:?} removed: {key}"),
        },
        _ => return None,
    })
}

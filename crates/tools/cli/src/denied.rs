//! Explains an authorization failure: which operation on which resource the command needs.
//!
//! A broker's error code names only the kind of resource, so the resource's name and the needed
//! operation are derived from the command line.

use clap::ArgMatches;
use ottla_client::ErrorCode;

use crate::{failure::Failure, pattern::is_pattern};

/// How to derive the missing ACL from one authorization error code.
struct Needs {
    code: ErrorCode,
    /// The resource type, spelled as the option of `ottla acl add`.
    kind: &'static str,
    /// The space-separated clap ids of the arguments that may name the resource.
    ids: &'static str,
    /// Pairs of a command prefix and the operations that such commands need. The first match wins,
    /// and commands without a match need `describe`.
    operations: &'static [(&'static str, &'static str)],
}

#[rustfmt::skip]
const NEEDS: [Needs; 4] = [
    Needs { code: ErrorCode::TopicAuthorizationFailed, kind: "topic",
        ids: "topic topics names name slices resource", operations: &[
        ("produce", "write"), ("consume", "read"), ("bench", "all"), ("group reset", "read"),
        ("group delete-offsets", "read"), ("topic create", "create"), ("topic undelete", "create"),
        ("topic delete", "delete"), ("topic purge", "delete"), ("topic alter", "alter"),
        ("topic", "describe,describe_configs"), ("config describe", "describe_configs"),
        ("config", "alter_configs"), ("transaction", "read"),
    ]},
    Needs { code: ErrorCode::GroupAuthorizationFailed, kind: "group",
        ids: "group groups resource", operations: &[
        ("consume", "read"), ("bench", "read"), ("group reset", "read"), ("group remove", "read"),
        ("group delete", "delete"), ("config describe", "describe_configs"), ("config", "alter_configs"),
    ]},
    Needs { code: ErrorCode::TransactionalIdAuthorizationFailed, kind: "transactional-id",
        ids: "transactional_id id", operations: &[
        ("produce", "write"), ("bench", "write"), ("transaction abort", "write"),
    ]},
    Needs { code: ErrorCode::ClusterAuthorizationFailed, kind: "cluster", ids: "", operations: &[
        ("produce", "idempotent_write"), ("acl add", "alter"), ("acl delete", "alter"),
        ("user set", "alter"), ("user delete", "alter"), ("quota list", "describe_configs"),
        ("quota", "alter_configs"), ("config describe", "describe_configs"),
        ("config list", "describe_configs"), ("config", "alter_configs"), ("topic elect", "alter"),
        ("topic reassign execute", "alter"), ("topic reassign cancel", "alter"),
        ("transaction abort", "alter"), ("scrub", "alter"), ("stray import", "alter"),
        ("stray purge", "alter"), ("quorum add", "alter"), ("quorum remove", "alter"),
        ("cluster upgrade", "alter"), ("cluster features", "alter"), ("cluster unregister", "alter"),
        ("broker", "alter"), ("topic alter", "alter"), ("cluster balance pause", "alter_configs"),
        ("cluster balance resume", "alter_configs"), ("cluster balance", "alter"),
        ("backup", "alter"), ("mirror status", "describe"), ("mirror promote", "describe,alter"),
        ("mirror delete", "describe,alter"), ("mirror", "alter"),
    ]},
];

/// If the message of `failure` contains an authorization error code, adds a hint with the
/// `ottla acl add` command that would allow the denied command.
pub(crate) fn explain(failure: Failure, mut matches: &ArgMatches) -> Failure {
    // For `ottla mirror`, an error code in the middle of the message was returned by the source
    // cluster, so an ACL on this cluster would not help.
    let has_source = matches.subcommand_name() == Some("mirror");
    let is_reported = |needs: &&Needs| {
        let position = failure.message.find(&needs.code.to_string());
        position.is_some_and(|position| position == 0 || !has_source)
    };
    let Some(Needs {
        kind,
        ids,
        operations,
        ..
    }) = NEEDS.iter().find(is_reported)
    else {
        return failure;
    };
    let mut path = String::new();
    while let Some((name, below)) = matches.subcommand() {
        path = format!("{path}{name} ");
        matches = below;
    }
    // These commands need different operations on several resources.
    if ["topic export ", "topic import ", "topic replay "].contains(&path.as_str()) {
        return failure
            .hint("docs/guide/records.md#permissions lists the ACLs that this command needs");
    }
    let found = operations
        .iter()
        .find(|(command, _)| path.starts_with(command));
    let operation = found.map_or("describe", |(_, operation)| operation);
    let values = ids
        .split(' ')
        .filter_map(|id| matches.try_get_raw(id).ok()?);
    let mut options = String::new();
    for value in values.flatten().filter_map(|value| value.to_str()) {
        if *kind == "topic" && value.starts_with("group/") {
            return failure.hint("naming a dead-letter topic needs WRITE on that topic");
        }
        // Extract NAME from `topic/NAME` (config commands) or `NAME:PARTITIONS` (topic commands).
        let name = value.strip_prefix(&format!("{kind}/")).unwrap_or(value);
        let name = name
            .split(|c| c == ':' && *kind == "topic")
            .next()
            .unwrap_or(name);
        let name = if is_pattern(name) { "NAME" } else { name };
        options += &format!(" --{kind} {name}");
    }
    if options.is_empty() {
        options = format!(" --{kind}{}", if ids.is_empty() { "" } else { " NAME" });
    }
    failure.hint(format!(
        "this needs {} on the {kind}. An administrator grants it with \
         `ottla acl add USER {operation}{options}`, and finds the deciding rule with `ottla acl check`",
        operation.to_uppercase()
    ))
}

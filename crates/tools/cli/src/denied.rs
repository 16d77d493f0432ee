//! Explains an authorization failure: which operation on which resource the command needs.
//!
//! A broker's error code names only the kind of resource, so the rest comes from the command line.

use clap::ArgMatches;
use ottla_client::ErrorCode;

use crate::failure::Failure;

/// For each error code: the option of `ottla acl add`, the ids of the arguments that may name the
/// resource, and the operation by the beginning of the command. Other commands need `describe`.
type Needs = (
    ErrorCode,
    &'static str,
    &'static str,
    &'static [(&'static str, &'static str)],
);

#[rustfmt::skip]
const NEEDS: [Needs; 4] = [
    (ErrorCode::TopicAuthorizationFailed, "topic", "topic topics names name slices resource", &[
        ("produce", "write"), ("consume", "read"), ("bench", "all"), ("group reset", "read"),
        ("group delete-offsets", "read"), ("topic create", "create"), ("topic undelete", "create"),
        ("topic delete", "delete"), ("topic purge", "delete"), ("topic alter", "alter"),
        ("topic", "describe,describe_configs"), ("config describe", "describe_configs"),
        ("config", "alter_configs"), ("transaction", "read"),
    ]),
    (ErrorCode::GroupAuthorizationFailed, "group", "group groups resource", &[
        ("consume", "read"), ("bench", "read"), ("group reset", "read"), ("group remove", "read"),
        ("group delete", "delete"), ("config describe", "describe_configs"), ("config", "alter_configs"),
    ]),
    (ErrorCode::TransactionalIdAuthorizationFailed, "transactional-id", "transactional_id id", &[
        ("produce", "write"), ("bench", "write"), ("transaction abort", "write"),
    ]),
    (ErrorCode::ClusterAuthorizationFailed, "cluster", "", &[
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
    ]),
];

/// Adds the ACL that would allow the command to a failure whose message has a denial's error code.
pub(crate) fn explain(failure: Failure, mut matches: &ArgMatches) -> Failure {
    // Later in the message of a mirror command, a denial is the source's.
    let has_source = matches.subcommand_name() == Some("mirror");
    let is_reported = |needs: &&Needs| {
        let position = failure.message.find(&needs.0.to_string());
        position.is_some_and(|position| position == 0 || !has_source)
    };
    let Some((_, kind, ids, operations)) = NEEDS.iter().find(is_reported) else {
        return failure;
    };
    let mut path = String::new();
    while let Some((name, below)) = matches.subcommand() {
        path = format!("{path}{name} ");
        matches = below;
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
        // `topic/NAME` in config commands, and `NAME:PARTITIONS` for topics.
        let name = value.strip_prefix(&format!("{kind}/")).unwrap_or(value);
        let name = name
            .split(|c| c == ':' && *kind == "topic")
            .next()
            .unwrap_or(name);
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

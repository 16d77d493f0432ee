//! `ottla acl`: lists, adds and deletes ACLs.

mod check;
mod resources;

use std::net::IpAddr;

use clap::{Args, Subcommand};
use ottla_access::{Acl, Operation, PatternType, Permission};

use crate::{
    arguments::{Common, EXIT_CODES, Format},
    confirm::Confirm,
    failure::{Failure, Outcome},
    output::{Columns, Report, print_json},
    session::Session,
};
use resources::{Resources, parse_principal, to_json};

const EXAMPLES: &str = "\
Examples:
  ottla acl add alice write --topic orders
  ottla acl add bob read --topic orders --group billing
  ottla acl check bob read --topic orders
      show the rule that allows or denies the action
  ottla acl list --topic orders";

/// Arguments of `ottla acl`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct AclArguments {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: AclCommand,
}

#[derive(Debug, Subcommand)]
enum AclCommand {
    /// List ACLs; with a filter, also the wildcard and prefixed ACLs that apply to it
    #[command(after_help = "Examples:\n  ottla acl list\n  ottla acl list alice --topic orders")]
    List {
        /// List only the ACLs that apply to this principal
        #[arg(value_parser = parse_principal)]
        principal: Option<String>,
        #[command(flatten)]
        resources: Resources,
    },
    /// Add one ACL for each operation on each resource
    #[command(after_help = "Examples:\n  \
        ottla acl add alice read,write,create --topic team-a. --prefixed\n  \
        ottla acl add '*' delete --topic orders --deny")]
    Add(Rules),
    /// Delete the ACLs that `add` creates with the same arguments
    #[command(after_help = "Examples:\n  ottla acl delete alice write --topic orders")]
    Delete {
        #[command(flatten)]
        rules: Rules,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Explain whether a principal may perform an operation (exit code 1 if not)
    Check(check::CheckArguments),
}

#[derive(Debug, Args)]
struct Rules {
    /// Principal, such as `alice` or `User:CN=app`; '*' is every user
    #[arg(value_parser = parse_principal)]
    principal: String,
    /// Comma-separated operations, such as read, write, create, describe or all
    #[arg(required = true, value_delimiter = ',')]
    operations: Vec<Operation>,
    #[command(flatten)]
    resources: Resources,
    /// Treat the resource names as prefixes
    #[arg(long, conflicts_with = "cluster")]
    prefixed: bool,
    /// Deny the operations, which overrides any ACL that allows them
    #[arg(long)]
    deny: bool,
    /// Apply only to clients with this IP address, or in a range such as 10.0.0.0/8
    #[arg(long, value_name = "ADDRESS", value_parser = parse_host)]
    host: Option<String>,
}

fn parse_host(text: &str) -> Result<String, String> {
    if text.contains('/') {
        return Ok(text.to_owned()); // The broker validates a CIDR range.
    }
    let host: IpAddr = text.parse().map_err(|error| format!("{error}"))?;
    Ok(match host.to_canonical() {
        // Kafka compares hosts as text, and Java does not abbreviate IPv6 addresses.
        IpAddr::V6(host) => host
            .segments()
            .map(|segment| format!("{segment:x}"))
            .join(":"),
        IpAddr::V4(host) => host.to_string(),
    })
}

impl Rules {
    fn acls(&self) -> Outcome<Vec<Acl>> {
        let host = self.host.clone().unwrap_or_else(|| "*".to_owned());
        let mut acls = Vec::new();
        for resource in self.resources.required()? {
            acls.extend(self.operations.iter().map(|operation| Acl {
                resource_type: resource.kind,
                resource_name: resource.name.to_owned(),
                pattern_type: if self.prefixed {
                    PatternType::Prefixed
                } else {
                    PatternType::Literal
                },
                principal: self.principal.clone(),
                host: host.clone(),
                operation: *operation,
                permission: if self.deny {
                    Permission::Deny
                } else {
                    Permission::Allow
                },
            }));
        }
        Ok(acls)
    }
}

pub(crate) async fn run(arguments: AclArguments) -> Outcome {
    let session = Session::open(&arguments.common).await?;
    let mut report = Report::new(session.format);
    match arguments.command {
        AclCommand::List {
            principal,
            resources,
        } => return list(&session, principal, &resources).await,
        AclCommand::Check(arguments) => return check::run(&session, &arguments).await,
        AclCommand::Add(rules) => {
            let acls = rules.acls()?;
            for (acl, result) in acls.iter().zip(session.admin.create_acls(&acls).await?) {
                report.add(acl.to_string(), "added", result);
            }
        }
        AclCommand::Delete { rules, confirm } => {
            let acls = rules.acls()?;
            let shown = Vec::from_iter(acls.iter().map(Acl::to_string));
            confirm.ask(&format!("delete these ACLs: {}", shown.join("; ")))?;
            for (acl, result) in acls.iter().zip(session.admin.delete_acls(&acls).await?) {
                let result = result.map_err(Failure::from).and_then(|existed| {
                    existed
                        .then_some(())
                        .ok_or_else(|| Failure::not_found("no such ACL"))
                });
                report.add(acl.to_string(), "deleted", result);
            }
        }
    }
    report.end()
}

async fn list(session: &Session, principal: Option<String>, resources: &Resources) -> Outcome {
    let mut acls = session.admin.acls().await?;
    let resources = resources.all();
    acls.retain(|acl| {
        let covers = |name: &str| match acl.pattern_type {
            PatternType::Literal => [name, "*"].contains(&acl.resource_name.as_str()),
            PatternType::Prefixed => name.starts_with(&acl.resource_name),
        };
        let matches_principal = principal
            .as_deref()
            .is_none_or(|principal| [principal, "User:*"].contains(&acl.principal.as_str()));
        let matches_resource = resources.is_empty()
            || resources
                .iter()
                .any(|resource| resource.kind == acl.resource_type && covers(resource.name));
        matches_principal && matches_resource
    });
    acls.sort();
    if session.format == Format::Json {
        print_json(&acls.iter().map(to_json).collect::<Vec<_>>())?;
    } else {
        let mut columns = Columns::new(&[
            "PERMISSION",
            "PRINCIPAL",
            "OPERATION",
            "RESOURCE",
            "NAME",
            "PATTERN",
            "HOST",
        ]);
        for acl in &acls {
            columns.row(
                [
                    acl.permission.name(),
                    &acl.principal,
                    acl.operation.name(),
                    acl.resource_type.name(),
                    &acl.resource_name,
                    acl.pattern_type.name(),
                    &acl.host,
                ]
                .map(str::to_owned),
            );
        }
        columns.print()?;
    }
    if acls.is_empty() && (principal.is_some() || !resources.is_empty()) {
        return Err(Failure::not_found("no ACL matches"));
    }
    Ok(())
}

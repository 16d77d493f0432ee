//! `acl check`: evaluates the cluster's ACLs locally, with the authorizer that the brokers use.

use std::net::{IpAddr, Ipv4Addr};

use clap::Args;
use ottla_access::{Acls, Authorizer, Decision, Operation, Subject};
use ottla_client::ConfigResource;
use serde_json::json;

use super::resources::{Resources, parse_principal, to_json};
use crate::{
    arguments::Format,
    failure::{Exit, Failure, Outcome},
    output::{Columns, print_json},
    session::Session,
};

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  ottla acl check alice write --topic orders\n  \
    ottla acl check bob read --topic orders --group billing --host 10.0.0.7"
)]
pub(super) struct CheckArguments {
    /// Principal, such as `alice` or `User:CN=app`
    #[arg(value_parser = parse_principal)]
    principal: String,
    /// Operation, such as read, write or describe
    operation: Operation,
    #[command(flatten)]
    resources: Resources,
    /// The client's IP address; without it, only ACLs for all hosts match
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
}

pub(super) async fn run(session: &Session, arguments: &CheckArguments) -> Outcome {
    let resources = arguments.resources.required()?;
    let acls: Acls = session.admin.acls().await?.into_iter().collect();
    let authorizer = broker_authorizer(session).await.unwrap_or_else(|| {
        eprintln!(
            "ottla: cannot read super.users and allow.everyone.if.no.acl.found; ignoring both"
        );
        Authorizer::default()
    });
    let subject = Subject {
        principal: &arguments.principal,
        address: arguments
            .host
            .unwrap_or(Ipv4Addr::UNSPECIFIED.into())
            .to_canonical(),
    };
    let mut rows = Vec::new();
    let mut columns = Columns::new(&["RESOURCE", "RESULT", "REASON"]);
    let mut outcome = Ok(());
    for resource in resources {
        let decision = authorizer.authorize(&acls, subject, arguments.operation, resource);
        let resource = resource.to_string();
        let allowed = decision.is_allowed();
        let reason = decision.to_string();
        let acl = if let Decision::Rule(acl) = decision {
            Some(to_json(acl))
        } else {
            None
        };
        rows.push(json!({"resource": resource, "allowed": allowed, "reason": reason, "acl": acl}));
        columns.row([
            resource,
            if allowed { "allowed" } else { "denied" }.to_owned(),
            reason,
        ]);
        if !allowed {
            outcome = Err(Failure::already_reported(Exit::Failed));
        }
    }
    match session.format {
        Format::Json => print_json(&rows)?,
        Format::Table => columns.print()?,
    }
    outcome
}

/// Reads a broker's authorizer settings. Returns `None` if they are hidden, as in Apache Kafka.
async fn broker_authorizer(session: &Session) -> Option<Authorizer> {
    let broker = ConfigResource::Broker(*session.admin.broker_ids().await.ok()?.first()?);
    let configs = session.admin.describe_configs(&broker).await.ok()?;
    let value = |key: &str| {
        let entry = configs.get(key).filter(|entry| !entry.is_sensitive)?;
        Some(entry.value.as_deref().unwrap_or_default())
    };
    Some(Authorizer {
        super_users: value("super.users")?
            .split(';')
            .map(|user| user.trim().to_owned())
            .collect(),
        allow_if_no_acl: value("allow.everyone.if.no.acl.found")?.eq_ignore_ascii_case("true"),
    })
}

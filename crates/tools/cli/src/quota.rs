//! `ottla quota`: manages client quotas.

use clap::{Args, Subcommand};
use ottla_access::QuotaKind;
use ottla_client::QuotaEntity;
use serde_json::json;

use crate::{
    arguments::{Common, EXIT_CODES, Format},
    failure::{Failure, Outcome},
    items::parse_pair,
    output::{Columns, Report, print_json},
    session::Session,
};

const EXAMPLES: &str = "\
Examples:
  ottla quota set --user alice producer_byte_rate=1048576
  ottla quota set --user '*' request_percentage=50
      limit each user that has no quota of its own
  ottla quota list
  ottla quota delete --user alice

Quotas apply per broker: producer_byte_rate, consumer_byte_rate, request_percentage, \
controller_mutation_rate and, for --ip, connection_creation_rate.";

/// Arguments of `ottla quota`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct QuotaArguments {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: QuotaCommand,
}

#[derive(Debug, Subcommand)]
enum QuotaCommand {
    /// List all quotas
    #[command(after_help = "Examples:\n  ottla quota list")]
    List,
    /// Set quotas of a user, a client id, both together, or an IP address
    #[command(after_help = "Examples:\n  \
        ottla quota set --user alice --client-id etl consumer_byte_rate=5000000")]
    Set {
        #[command(flatten)]
        entity: Entity,
        /// Quotas to set
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = parse_quota)]
        quotas: Vec<(QuotaKind, f64)>,
    },
    /// Delete quotas
    #[command(after_help = "Examples:\n  ottla quota delete --user alice producer_byte_rate")]
    Delete {
        #[command(flatten)]
        entity: Entity,
        /// Quotas to delete (default: all of this entity)
        #[arg(value_name = "KEY")]
        keys: Vec<QuotaKind>,
    },
}

#[derive(Debug, Args)]
#[group(required = true)]
struct Entity {
    /// User name, or '*' for the default of all users
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Client id, or '*' for the default of all client ids
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// IP address, or '*' for the default of all addresses
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["user", "client_id"])]
    ip: Option<String>,
}

impl Entity {
    fn into_entity(self) -> QuotaEntity {
        // Unlike an ACL, a quota names a user without the `User:` prefix.
        let user = self
            .user
            .map(|name| name.strip_prefix("User:").unwrap_or(&name).to_owned());
        let parts = [
            ("user", user),
            ("client-id", self.client_id),
            ("ip", self.ip),
        ];
        parts
            .into_iter()
            .filter_map(|(kind, name)| {
                Some((kind.to_owned(), Some(name?).filter(|name| name != "*")))
            })
            .collect()
    }
}

fn parse_quota(text: &str) -> Result<(QuotaKind, f64), String> {
    let (key, value) = parse_pair(text)?;
    let number = value
        .parse()
        .ok()
        .filter(|number: &f64| number.is_finite() && *number > 0.0);
    Ok((
        key.parse::<QuotaKind>()
            .map_err(|error| error.to_string())?,
        number.ok_or_else(|| format!("{value:?} is not a positive number"))?,
    ))
}

pub(crate) async fn run(arguments: QuotaArguments) -> Outcome {
    let session = Session::open(&arguments.common).await?;
    let (entity, changes): (_, Vec<_>) = match arguments.command {
        QuotaCommand::List => return list(&session).await,
        QuotaCommand::Set { entity, quotas } => {
            let changes = quotas
                .iter()
                .map(|(kind, value)| (kind.name().to_owned(), Some(*value)));
            (entity.into_entity(), changes.collect())
        }
        QuotaCommand::Delete { entity, keys } => {
            let entity = entity.into_entity();
            let mut quotas = session
                .admin
                .quotas()
                .await?
                .remove(&entity)
                .unwrap_or_default();
            quotas.retain(|key, _| keys.is_empty() || keys.iter().any(|kind| kind.name() == key));
            (entity, quotas.into_keys().map(|key| (key, None)).collect())
        }
    };
    if changes.is_empty() {
        return Err(Failure::not_found("no such quota").context(show(&entity)));
    }
    let mut report = Report::new(session.format);
    report.add(
        show(&entity),
        "updated",
        session.admin.alter_quotas(&entity, &changes).await,
    );
    report.end()
}

async fn list(session: &Session) -> Outcome {
    let mut rows = Vec::new();
    let mut columns = Columns::new(&["ENTITY", "QUOTA", "VALUE#"]);
    for (entity, quotas) in session.admin.quotas().await? {
        rows.push(json!({"entity": entity, "quotas": quotas}));
        for (key, value) in quotas {
            columns.row([show(&entity), key, value.to_string()]);
        }
    }
    match session.format {
        Format::Json => print_json(&rows),
        Format::Table => columns.print(),
    }
}

fn show(entity: &QuotaEntity) -> String {
    let parts = entity
        .iter()
        .rev()
        .map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("*")));
    parts.collect::<Vec<_>>().join(",")
}

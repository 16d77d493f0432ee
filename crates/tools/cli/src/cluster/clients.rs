//! `ottla cluster clients`: the connected clients of all brokers.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use ottla_client::{DescribedClient, explain_risk};

use crate::{
    arguments::Format,
    failure::{Exit, Failure, Outcome},
    output::{Columns, print, print_json},
    session::Session,
};

pub(super) async fn run(session: &Session) -> Outcome {
    let found = session.admin.describe_clients(None).await?;
    let risks =
        |client: &DescribedClient| Vec::from_iter(client.risks.iter().map(ToString::to_string));
    if session.format == Format::Json {
        let rows = found.clients.iter().map(|client| {
            json!({
                "client_id": *client.client_id, "principal": *client.principal, "address": *client.address,
                "software": *client.software, "version": *client.version, "connections": client.connections,
                "age_ms": client.age_ms, "risks": risks(client),
            })
        });
        print_json(&Value::from_iter(rows))?;
    } else {
        let mut columns = Columns::new(&[
            "CLIENT",
            "PRINCIPAL",
            "ADDRESS",
            "SOFTWARE",
            "CONNECTIONS#",
            "RISKS",
        ]);
        for client in &found.clients {
            columns.row([
                client.client_id.to_string(),
                client.principal.to_string(),
                client.address.to_string(),
                format!("{} {}", client.software, client.version),
                client.connections.to_string(),
                risks(client).join(", "),
            ]);
        }
        columns.print()?;
        for risk in BTreeSet::from_iter(found.clients.iter().flat_map(risks)) {
            print(&format!("{risk}: {}\n", explain_risk(&risk)))?;
        }
    }
    if found.gaps.is_empty() {
        Ok(())
    } else {
        Err(Failure::new(Exit::Partial, found.gaps.join(" ")))
    }
}

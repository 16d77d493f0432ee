//! `ottla cluster clients`: the connected clients of all brokers, and their recent errors.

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
                "age_ms": client.age_ms, "risks": risks(client), "errors": errors(client),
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
        print_errors(&found.clients)?;
    }
    if found.gaps.is_empty() {
        Ok(())
    } else {
        Err(Failure::new(Exit::Partial, found.gaps.join(" ")))
    }
}

fn errors(client: &DescribedClient) -> Value {
    Value::from_iter(client.errors.iter().map(|error| {
        json!({
            "api": *error.api, "code": *error.code, "resource": *error.resource, "reason": *error.reason,
            "count": error.count, "age_ms": error.age_ms,
        })
    }))
}

fn print_errors(clients: &[DescribedClient]) -> Outcome {
    if clients.iter().all(|client| client.errors.is_empty()) {
        return Ok(());
    }
    print("\nErrors of the last 15 minutes:\n")?;
    let mut columns = Columns::new(&[
        "CLIENT", "ADDRESS", "AGO#", "COUNT#", "API", "ERROR", "RESOURCE", "REASON",
    ]);
    for client in clients {
        for error in &client.errors {
            columns.row([
                client.client_id.to_string(),
                client.address.to_string(),
                format!("{} s", error.age_ms / 1000),
                error.count.to_string(),
                error.api.to_string(),
                error.code.to_string(),
                error.resource.to_string(),
                error.reason.to_string(),
            ]);
        }
    }
    columns.print()
}

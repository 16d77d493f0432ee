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
    let risks = |it: &DescribedClient| Vec::from_iter(it.risks.iter().map(ToString::to_string));
    if session.format == Format::Json {
        let rows = found.clients.iter().map(|it| {
            json!({
                "client_id": *it.client_id, "principal": *it.principal, "address": *it.address,
                "software": *it.software, "version": *it.version, "connections": it.connections,
                "age_ms": it.age_ms, "risks": risks(it),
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
        for it in &found.clients {
            columns.row([
                it.client_id.to_string(),
                it.principal.to_string(),
                it.address.to_string(),
                format!("{} {}", it.software, it.version),
                it.connections.to_string(),
                risks(it).join(", "),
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

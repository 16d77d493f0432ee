//! Merges the brokers' lists of connected clients.

use std::collections::BTreeMap;

use futures::future::join_all;
use uuid::Uuid;

use ottla_wire::messages::{DescribeClientsRequest, describe_clients_response::DescribedClient};

use super::{Admin, AdminError, route::check_response};

/// The clients of the reachable brokers.
#[derive(Clone, Debug, Default)]
pub struct ConnectedClients {
    /// One row for all connections with the same principal, address, client id and software. A
    /// client that has disconnected is included while it has recent errors.
    pub clients: Vec<DescribedClient>,
    /// One sentence for each reason why `clients` may be incomplete, such as an unreachable broker.
    pub gaps: Vec<String>,
}

impl Admin {
    /// Asks every live broker for the clients that the caller may describe. With an `instance_id`,
    /// returns only that client, and the metrics that it has pushed.
    ///
    /// # Errors
    /// No broker returned its clients.
    pub async fn describe_clients(
        &self,
        instance_id: Option<Uuid>,
    ) -> Result<ConnectedClients, AdminError> {
        let request =
            DescribeClientsRequest::default().with_instance_id(instance_id.unwrap_or_default());
        let brokers = self.brokers(self.deadline()).await?;
        let request = &request;
        let ask = |broker| async move {
            let response = self.send_to_broker(broker, |_| request.clone()).await?;
            check_response(response.error_code, response.error_message.as_ref())?;
            Ok(response)
        };
        let responses: Vec<Result<_, AdminError>> =
            join_all(brokers.iter().copied().map(ask)).await;
        if let Some(Err(error)) = responses
            .first()
            .filter(|_| responses.iter().all(Result::is_err))
        {
            return Err(error.clone());
        }
        let mut rows = BTreeMap::new();
        let mut gaps = Vec::new();
        for (broker, response) in brokers.into_iter().zip(responses) {
            let response = response.unwrap_or_else(|error| {
                gaps.push(format!(
                    "The clients of broker {broker} are missing: {error}."
                ));
                Default::default()
            });
            if response.is_limited {
                gaps.push(format!(
                    "Broker {broker} has too many clients to list them all."
                ));
            }
            for client in response.clients {
                let key = [
                    &client.client_id,
                    &client.principal,
                    &client.address,
                    &client.software,
                    &client.version,
                ];
                rows.entry(key.map(Clone::clone))
                    .and_modify(|row| merge(row, &client))
                    .or_insert(client);
            }
        }
        Ok(ConnectedClients {
            clients: rows.into_values().collect(),
            gaps,
        })
    }
}

fn merge(row: &mut DescribedClient, other: &DescribedClient) {
    row.connections += other.connections;
    row.age_ms = row.age_ms.max(other.age_ms);
    row.risks.extend_from_slice(&other.risks);
    row.risks.sort();
    row.risks.dedup();
    for error in &other.errors {
        let key = (&error.api, &error.code, &error.resource);
        let mut known = row.errors.iter_mut();
        match known.find(|known| (&known.api, &known.code, &known.resource) == key) {
            Some(known) => {
                known.count += error.count;
                known.age_ms = known.age_ms.min(error.age_ms);
            }
            None => row.errors.push(error.clone()),
        }
    }
    row.errors.sort_by_key(|error| error.age_ms);
    if row.instance_id.is_nil() {
        row.instance_id = other.instance_id;
    }
}

/// Explains an entry of [`DescribedClient::risks`].
pub fn explain_risk(risk: &str) -> &'static str {
    match risk {
        "acks=0" => "The producer does not learn of lost records. Set acks=all.",
        "acks=1" => {
            "On Kafka, and on a topic without fsync, a failover can lose acknowledged records. Set acks=all."
        }
        "no idempotence" => {
            "A retry can duplicate or reorder records. Set enable.idempotence=true."
        }
        "busy polling" => {
            "Empty fetches return at once. Raise fetch.max.wait.ms (librdkafka: fetch.wait.max.ms) and fetch.min.bytes."
        }
        "transaction version 1" => {
            "A request that timed out can still join the next transaction. Create a new producer after a timeout, or use a client with KIP-890."
        }
        _ => "",
    }
}

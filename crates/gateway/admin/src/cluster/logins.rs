//! Tries new logins at the other nodes for DescribeHealth. Open connections outlive an expired
//! certificate or a changed password, so they do not show that the next one would fail.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use ottla_gateway::RequestContext;

use super::describe_quorum::controllers;
use crate::{Admin, state::TriedLogins};

/// The time for all logins together. A client waits 3 s for the response.
const LIMIT: Duration = Duration::from_millis(1_500);
/// How long a result is reused, so that callers cannot flood the other nodes with logins.
const REUSE: Duration = Duration::from_secs(1);

/// Returns a lowercase clause for each login that fails now, or would fail after a restart.
pub(super) async fn problems(cx: &RequestContext) -> Vec<String> {
    let mut last = Admin::of(cx).tried_logins.lock().await;
    if let Some(tried) = last.as_ref().filter(|tried| tried.at.elapsed() < REUSE) {
        return tried.problems.clone();
    }
    let problems = try_all(cx).await;
    *last = Some(TriedLogins {
        at: Instant::now(),
        problems: problems.clone(),
    });
    problems
}

async fn try_all(cx: &RequestContext) -> Vec<String> {
    let connectors = &Admin::of(cx).connectors;
    let own_id = cx.broker().broker_id();
    let mut targets = Vec::new();
    for (id, address) in controllers(cx, None) {
        targets.push((
            format!("controller {id}"),
            address.to_string(),
            &connectors.controller,
        ));
    }
    for (id, broker) in cx.image().brokers.iter() {
        if *id != own_id && !broker.fenced {
            let address = broker.replication_address.clone();
            targets.push((
                format!("broker {id}"),
                address,
                connectors.for_broker(broker),
            ));
        }
    }
    let mut logins = Vec::new();
    for (node, address, connector) in targets {
        logins.push(async move {
            let reason = connector.login_failure(&address, LIMIT).await?;
            Some(format!(
                "a new login of broker {own_id} at {node} fails: {reason}"
            ))
        });
    }
    let mut problems = Vec::from_iter(join_all(logins).await.into_iter().flatten());
    let rejection = [&connectors.inter_broker, &connectors.controller]
        .into_iter()
        .find_map(|connector| connector.security().rejected_stores());
    problems.extend(rejection.map(|error| {
        format!("broker {own_id} does not use its changed TLS stores, and must not restart with them: {error}")
    }));
    problems
}

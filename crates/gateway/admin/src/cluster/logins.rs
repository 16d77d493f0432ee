//! Checks for DescribeHealth that this broker and the dedicated controllers can authenticate to the
//! other nodes.

use futures::future::join_all;
use tokio::time::{Duration, Instant};

use ottla_gateway::RequestContext;
use ottla_rpc::{
    controller::LoginReport,
    login_check::{Node, Target},
};

use super::describe_quorum::controllers;
use crate::Admin;

/// The time limit of the whole check. A client waits 3 s for the response.
const LIMIT: Duration = Duration::from_millis(2_250);
/// How long to wait for the active controller to return the addresses of voters that are not in
/// this broker's configuration.
const ADDRESSES_TIMEOUT_MS: i32 = 500;

pub(super) async fn check(cx: &RequestContext) -> LoginReport {
    let deadline = Instant::now() + LIMIT;
    let connectors = &Admin::of(cx).connectors;
    let image = cx.image();
    let own = Node::Broker(cx.node_id());
    let mut report = LoginReport::default();
    let mut targets = controller_targets(cx, &mut report).await;
    for (id, broker) in image.brokers.iter() {
        if *id != cx.node_id() && !broker.fenced {
            targets.push(Target {
                node: Node::Broker(*id),
                address: broker.replication_address.clone(),
                connector: connectors.for_broker(broker),
            });
        }
    }
    let mut requests = Vec::new();
    for target in &targets {
        // Ask only dedicated controllers to check their logins. On a combined node, the broker has
        // the same credentials and checks them itself.
        if let Node::Controller(id) = target.node
            && image.broker(id).is_none()
        {
            let cluster_id = image.cluster_id.clone().unwrap_or_default();
            requests.push(LoginReport::request(own, cluster_id, target, deadline));
        }
    }
    let own_connectors = [&connectors.inter_broker, &connectors.controller];
    let own_logins = LoginReport::check(own, &own_connectors, &targets);
    let (own_report, others) = tokio::join!(own_logins, join_all(requests));
    for part in others.into_iter().chain([own_report]) {
        report.failures.extend(part.failures);
        report.unchecked.extend(part.unchecked);
    }
    report
}

/// Returns the controllers' listeners. A voter without a known address is added to `report` as
/// unchecked.
async fn controller_targets<'a>(
    cx: &'a RequestContext,
    report: &mut LoginReport,
) -> Vec<Target<'a>> {
    let connector = &Admin::of(cx).connectors.controller;
    let mut addresses = controllers(cx, None);
    let mut unknown = Vec::from_iter(cx.image().quorum.voters.keys().copied());
    unknown.retain(|id| *id != cx.node_id() && !addresses.contains_key(id));
    if !unknown.is_empty() {
        let quorum = cx.describe_quorum(cx.deadline(ADDRESSES_TIMEOUT_MS)).await;
        addresses = controllers(cx, quorum.ok().as_ref());
        unknown.retain(|id| !addresses.contains_key(id));
    }
    for node in unknown.into_iter().map(Node::Controller) {
        let what = format!("the logins at {node}: its address is unknown");
        report.add_unchecked(Node::Broker(cx.node_id()), node, what);
    }
    let targets = addresses.into_iter().map(|(id, address)| Target {
        node: Node::Controller(id),
        address: address.to_string(),
        connector,
    });
    targets.collect()
}

//! Tries new logins at other nodes for a health check. Open connections outlive an expired
//! certificate or a changed password, so they do not show that a new connection would fail.

use std::{fmt, time::Duration};

use futures::future::join_all;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout_at},
};

use ottla_types::BrokerId;

use crate::{
    connect::{Connector, LoginOutcome},
    controller::{
        CheckLoginsRequest, LoginReport, UncheckedLogin, controller_client::ControllerClient,
    },
};

/// The timeout for a node's trial logins, which run concurrently.
const LOGIN_LIMIT: Duration = Duration::from_millis(1_500);
/// How long a report is reused, so that callers cannot flood the other nodes with logins.
const REUSE: Duration = Duration::from_secs(1);

/// A node in one of its roles.
#[derive(Clone, Copy, Debug)]
pub enum Node {
    Broker(BrokerId),
    Controller(BrokerId),
}

impl Node {
    fn id(self) -> BrokerId {
        let (Node::Broker(id) | Node::Controller(id)) = self;
        id
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Node::Broker(id) => write!(f, "broker {id}"),
            Node::Controller(id) => write!(f, "controller {id}"),
        }
    }
}

/// Another node's listener.
pub struct Target<'a> {
    pub node: Node,
    /// The listener's address, as `host:port`.
    pub address: String,
    pub connector: &'a Connector,
}

/// A node's last login report, with the time at which that check finished.
#[derive(Default)]
pub struct ReportCache(Mutex<Option<(Instant, LoginReport)>>);

impl ReportCache {
    /// Runs `check` unless the last report is recent. Concurrent callers share one check.
    pub async fn get_or_check(&self, check: impl Future<Output = LoginReport>) -> LoginReport {
        let mut last = self.0.lock().await;
        if let Some((_, report)) = last.as_ref().filter(|(at, _)| at.elapsed() < REUSE) {
            return report.clone();
        }
        let report = check.await;
        *last = Some((Instant::now(), report.clone()));
        report
    }
}

impl LoginReport {
    /// Logs in at each target, and checks that the `connectors` of node `own` use their current TLS
    /// stores. It takes at most 1.5 s.
    pub async fn check(own: Node, connectors: &[&Connector], targets: &[Target<'_>]) -> Self {
        let mut report = LoginReport::default();
        let rejection = connectors
            .iter()
            .find_map(|connector| connector.rejected_stores());
        report.failures.extend(rejection.map(|error| {
            format!(
                "{own} does not use its changed TLS stores, and must not restart with them: {error}"
            )
        }));
        let mut logins = Vec::new();
        for target in targets {
            logins.push(target.connector.try_login(&target.address, LOGIN_LIMIT));
        }
        for (target, outcome) in targets.iter().zip(join_all(logins).await) {
            let login = format!("a new login of {own} at {}", target.node);
            match outcome {
                LoginOutcome::Accepted => {}
                LoginOutcome::Rejected(reason) => {
                    report.failures.push(format!("{login} fails: {reason}"));
                }
                LoginOutcome::Unknown(reason) => {
                    report.add_unchecked(own, target.node, format!("{login}: {reason}"));
                }
            }
        }
        report
    }

    /// Asks a controller for its login report. If none arrives by `deadline`, the controller's
    /// logins are listed as unchecked.
    pub async fn request(
        own: Node,
        cluster_id: String,
        controller: &Target<'_>,
        deadline: Instant,
    ) -> Self {
        let connector = controller.connector;
        let mut report = LoginReport::default();
        let call = async {
            let channel = connector.connect(&controller.address, |endpoint| endpoint);
            let mut client = ControllerClient::new(channel.await.ok()?);
            Some(client.check_logins(CheckLoginsRequest { cluster_id }).await)
        };
        if let Ok(Some(Ok(reply))) = timeout_at(deadline, call).await {
            return reply.into_inner();
        }
        let what = format!("the logins of {}: {own} got no report", controller.node);
        report.add_unchecked(own, controller.node, what);
        report
    }

    /// Notes that `what` could not be checked, because `from` got no response from `to`.
    pub fn add_unchecked(&mut self, from: Node, to: Node, what: String) {
        self.unchecked.push(UncheckedLogin {
            from_node_id: from.id().get(),
            to_node_id: to.id().get(),
            is_to_controller: matches!(to, Node::Controller(_)),
            what,
        });
    }
}

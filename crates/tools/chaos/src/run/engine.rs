//! What all parts of a running test share.

use std::{cell::RefCell, time::Duration};

use ottla_client::{Admin, BrokerId, ClientConfig};
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;

use super::{plan::Plan, survey::Survey};
use crate::{
    clock::Clock,
    cluster::Cluster,
    finding::{Finding, FindingKind},
    instances::Instances,
    proxy::Proxy,
};

#[derive(Clone)]
pub(super) struct Engine<'a> {
    pub(super) plan: &'a Plan,
    pub(super) cluster: &'a dyn Cluster,
    pub(super) proxy: &'a Proxy,
    pub(super) survey: &'a Survey,
    /// A client configuration that bypasses the proxy. `admin` bypasses it too.
    pub(super) direct: &'a ClientConfig,
    pub(super) admin: &'a Admin,
    pub(super) instances: &'a Instances<'a>,
    /// The findings about the application that were made while it ran.
    pub(super) findings: &'a RefCell<Vec<Finding>>,
    /// The number of faults that have begun.
    pub(super) begun: watch::Sender<usize>,
    pub(super) clock: Clock,
    pub(super) print: fn(&str),
    /// Cancelled to end the faults early: on a signal, or when the application exits.
    pub(super) stop: CancellationToken,
}

impl Engine<'_> {
    pub(super) fn progress(&self, line: &str) {
        (self.print)(line);
    }

    /// Sleeps for `duration` and returns `true`. Returns `false` at once when `stop` is cancelled.
    pub(super) async fn sleep(&self, duration: Duration) -> bool {
        timeout(duration, self.stop.cancelled()).await.is_err()
    }

    pub(super) fn address(&self, id: BrokerId) -> Option<&String> {
        let mut nodes = self.cluster.nodes().iter();
        nodes.find(|node| node.id == id)?.address.as_ref()
    }

    pub(super) fn on_fault_begun(&self) {
        self.begun.send_modify(|count| *count += 1);
    }

    /// Records a finding. If there already is a finding of this kind, only increments its count.
    pub(super) fn find(&self, kind: FindingKind, description: String) {
        let mut findings = self.findings.borrow_mut();
        match findings.iter_mut().find(|found| found.kind == kind) {
            Some(found) => found.count += 1,
            None => findings.push(Finding::new(kind, self.clock.now(), description)),
        }
    }

    /// Returns whether there is a finding of this kind, and the user has not allowed the kind.
    pub(super) fn has_failed(&self, kind: FindingKind) -> bool {
        self.has_found(kind) && !self.plan.allows(kind)
    }

    pub(super) fn has_found(&self, kind: FindingKind) -> bool {
        self.findings
            .borrow()
            .iter()
            .any(|found| found.kind == kind)
    }
}

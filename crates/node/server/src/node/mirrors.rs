//! Starts the broker's part in mirrors.

use std::sync::Arc;

use ottla_broker::BrokerHandle;
use ottla_coordinator_runtime::{groups::GroupsHandle, transactions::TransactionsHandle};
use ottla_mirror::Mirrors;
use ottla_tasks::Task;

use super::Node;

impl Node {
    pub(super) fn start_mirrors(
        &self,
        broker: BrokerHandle,
        groups: GroupsHandle,
        transactions: TransactionsHandle,
    ) -> Mirrors {
        let mirrors = Mirrors::new(broker, Arc::clone(&self.config), groups, transactions);
        let (own, services) = (mirrors.clone(), self.services.clone());
        self.services.spawn(Task::restarted("mirrors", move || {
            let (own, services) = (own.clone(), services.clone());
            // The runtime starts its threads on first use.
            async move { own.run(&services, ottla_bucket::runtime).await }
        }));
        let (own, stopped) = (mirrors.clone(), self.services.token().clone());
        self.services.tracker().spawn(async move {
            stopped.cancelled().await;
            own.stop().await;
        });
        mirrors
    }
}

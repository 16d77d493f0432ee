//! Starts the broker's part in mirrors.

use std::sync::Arc;

use futures::FutureExt as _;

use ottla_broker::BrokerHandle;
use ottla_coordinator_runtime::{
    ServeEncoded, groups::GroupsHandle, transactions::TransactionsHandle,
};
use ottla_mirror::Mirrors;

use super::Node;

impl Node {
    /// Returns what serves the calls of other brokers.
    pub(super) fn start_mirrors(
        &self,
        broker: BrokerHandle,
        groups: GroupsHandle,
        transactions: TransactionsHandle,
    ) -> ServeEncoded {
        let mirrors = Mirrors::new(broker, Arc::clone(&self.config), groups, transactions);
        let (own, stop) = (mirrors.clone(), self.stop_services.clone());
        self.tasks.spawn(async move {
            // The runtime starts its threads on first use.
            stop.run_until_cancelled(own.run(ottla_bucket::runtime))
                .await;
            own.stop().await;
        });
        self.state.mirrors.lock().replace(mirrors.clone());
        Arc::new(move |call| mirrors.clone().serve(call).boxed())
    }
}

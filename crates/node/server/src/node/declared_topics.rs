//! Creates the topics of `ottla.create.topics` that are missing when the broker starts.
//!
//! The node is not ready until its own metadata has them all. Brokers need no coordination, because
//! the controller accepts only the first creation of a name.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::Instant;
use tracing::{info, warn};

use ottla_broker::BrokerHandle;
use ottla_client::{Admin, AdminError, ErrorCode, NewTopic};
use ottla_config::{DeclaredTopic, ServerConfig};
use ottla_metadata::Image;
use ottla_tasks::Task;
use ottla_types::Backoff;

use super::{Node, READY_POLL_INTERVAL, state::NodeState};
use crate::exit::ExitReason;

/// Maximum wait for the brokers of the other voters, some of which may have no broker role.
const PEERS_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));

impl Node {
    /// Starts the task that creates the declared topics, if this node has a broker and declares any.
    pub(super) fn create_declared_topics(&self) -> Result<(), ExitReason> {
        let Some((broker, client)) = self.state.broker().zip(self.client.clone()) else {
            return Ok(());
        };
        if self.config.topics.declared.is_empty() {
            return Ok(());
        }
        let creator = Creator {
            config: Arc::clone(&self.config),
            state: Arc::clone(&self.state),
            broker: broker.clone(),
        };
        let admin = Admin::new(client).map_err(|error| ExitReason::Start(error.to_string()))?;
        self.services.spawn(Task::vital_until_done(
            "declared_topics",
            creator.run(admin),
        ));
        Ok(())
    }
}

struct Creator {
    config: Arc<ServerConfig>,
    state: Arc<NodeState>,
    broker: BrokerHandle,
}

impl Creator {
    /// Retries until all topics exist, because a topic may need brokers that have yet to start.
    async fn run(self, admin: Admin) {
        while self.state.broker_not_serving_reason().is_some() {
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
        self.wait_for_peers().await;
        let mut backoff = RETRY_BACKOFF;
        loop {
            for topic in self.missing(&self.broker.image()) {
                create(&admin, topic).await;
            }
            let deadline = Instant::now() + backoff.next_delay();
            let is_complete = |image: &Image| self.missing(image).is_empty();
            if self.broker.image_until(is_complete, deadline).await {
                break;
            }
        }
        self.state.awaits_topics.store(false, Ordering::Relaxed);
    }

    /// Waits for the other nodes of a cluster of combined nodes. Otherwise the first broker of a new
    /// cluster would get all partitions, and the default replication factor would be 1.
    async fn wait_for_peers(&self) {
        if !self.config.roles.controller {
            return;
        }
        let voters = self.config.quorum.voters().len();
        let is_settled = |image: &Image| {
            image.live_brokers().count() >= voters || self.missing(image).is_empty()
        };
        let deadline = Instant::now() + PEERS_TIMEOUT;
        self.broker.image_until(is_settled, deadline).await;
    }

    fn missing(&self, image: &Image) -> Vec<&DeclaredTopic> {
        let declared = self.config.topics.declared.iter();
        Vec::from_iter(declared.filter(|topic| image.topic(&topic.name).is_none()))
    }
}

async fn create(admin: &Admin, declared: &DeclaredTopic) {
    let mut topic = NewTopic {
        partitions: declared.partitions,
        replication_factor: declared.replication_factor,
        ..NewTopic::new(&declared.name)
    };
    if let Some(policy) = &declared.cleanup_policy {
        topic = topic.config("cleanup.policy", policy);
    }
    match admin.create_topic(topic).await {
        Ok(()) => info!(topic = %declared, "created a topic of ottla.create.topics"),
        Err(AdminError::Rejected(error)) if error.code == ErrorCode::TopicAlreadyExists => {}
        Err(error) => warn!(topic = %declared, %error,
            "cannot create a topic of ottla.create.topics, and the node is not ready without it"),
    }
}

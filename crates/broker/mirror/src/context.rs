//! The state that the mirror tasks of one broker share, and their error type.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use ottla_broker::BrokerHandle;
use ottla_client::AdminError;
use ottla_config::ServerConfig;
use ottla_coordinator::{StateTopic, transaction::TxnCoordinator};
use ottla_coordinator_runtime::{Handle, groups::GroupsHandle};
use ottla_metadata::{Command, Image, Mirror, MirrorChange, MirrorCommand, MirrorOptions, Outcome};
use ottla_rpc::peer::{MirrorCall, MirrorReply};
use ottla_tasks::Task;
use ottla_types::{BrokerId, PartitionId};

use crate::{
    client::SourceClient,
    protocol::{Fault, MirrorStatus},
};

pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A failure is reported as a problem only after this time, which is longer than a leader failover.
pub(crate) const PROBLEM_DELAY: Duration = Duration::from_secs(10);
const CHANGE_BYTES: usize = 1 << 20;

/// Why a step of mirroring failed, classified by whether another attempt can succeed on its own.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MirrorError {
    /// A node is down, or something has changed meanwhile. The next attempt may work.
    #[error("{0}")]
    Interrupted(String),
    /// Retrying will not help until an operator intervenes.
    #[error("{0}")]
    Refused(String),
}

impl MirrorError {
    pub(crate) fn unreadable(topic: StateTopic, error: &dyn std::error::Error) -> MirrorError {
        MirrorError::Refused(format!(
            "cannot read the source's {}: {error}",
            topic.name()
        ))
    }

    /// Classifies a failed request to the source. The message reads "cannot {action} on the
    /// source".
    pub(crate) fn of_source(action: &str, error: &AdminError) -> MirrorError {
        let text = format!("cannot {action} on the source: {error}");
        match error {
            // Report only the error code: the message of Kafka 4.3.1 is a dump of the request, and
            // differs each time.
            AdminError::Rejected(rejection)
                if rejection.code == ottla_client::ErrorCode::ClusterAuthorizationFailed =>
            {
                MirrorError::Refused(format!("cannot {action} on the source: {}", rejection.code))
            }
            AdminError::Rejected(rejection) if !rejection.code.is_retriable() => {
                MirrorError::Refused(text)
            }
            AdminError::Request(ottla_client::RequestError::Authentication { .. }) => {
                MirrorError::Refused(text)
            }
            _ => MirrorError::Interrupted(text),
        }
    }
}

/// The network, the executor and the randomness of one broker's mirrors.
pub trait Host: Send + Sync + 'static {
    /// Returns a client that connects to the source on first use.
    ///
    /// # Errors
    /// Fails if the options are invalid on this broker.
    fn connect(&self, options: &MirrorOptions) -> Result<Box<dyn SourceClient>, MirrorError>;

    /// Delivers a call to [`crate::Mirrors::serve`] on another broker. `None` if that fails.
    fn call(&self, broker: BrokerId, call: MirrorCall) -> BoxFuture<'static, Option<MirrorReply>>;

    /// Runs a task until it ends, or the broker stops.
    fn spawn(&self, task: Task);

    /// Returns an id that no topic has had.
    fn new_id(&self) -> Uuid {
        Uuid::new_v4()
    }
}

/// The fetch state of each partition: the time of the last successful fetch and `None`, or the time
/// at which fetches began to fail and the reason.
pub(crate) type Fetches = BTreeMap<PartitionId, (Instant, Option<Fault>)>;

pub(crate) struct Context {
    pub(crate) broker: BrokerHandle,
    pub(crate) server: Arc<ServerConfig>,
    pub(crate) groups: GroupsHandle,
    pub(crate) transactions: Handle<TxnCoordinator>,
    pub(crate) host: Box<dyn Host>,
    pub(crate) fetches: Mutex<Fetches>,
    /// The latest status of each mirror whose rounds this broker runs, by mirror name.
    pub(crate) statuses: Mutex<BTreeMap<String, MirrorStatus>>,
}

/// Returns how many of `items`, from the first on, fit in one controller command of about 1 MiB.
pub(crate) fn fitting<T: serde::Serialize>(items: &[T]) -> usize {
    let mut bytes = 0;
    let fits = |item: &&T| {
        let before = bytes;
        bytes += ottla_metadata::codec::encode(*item).len();
        before < CHANGE_BYTES
    };
    items.iter().take_while(fits).count()
}

impl Context {
    pub(crate) fn now(&self) -> Instant {
        self.broker.clock().instant()
    }

    pub(crate) async fn sleep(&self, duration: Duration) {
        self.broker.clock().sleep(duration).await;
    }

    /// Returns `None` if `future` takes longer than `limit`.
    pub(crate) async fn within<F: Future>(&self, limit: Duration, future: F) -> Option<F::Output> {
        self.broker
            .clock()
            .timeout_at(self.now() + limit, future)
            .await
            .ok()
    }

    /// Commits a change to the mirror through the controller, and waits until this broker's
    /// metadata includes it.
    pub(crate) async fn change(
        &self,
        name: &str,
        mirror: &Mirror,
        change: MirrorChange,
    ) -> Result<Outcome, MirrorError> {
        let name = name.to_owned();
        let id = mirror.id;
        let deadline = self.now() + CALL_TIMEOUT;
        let command = Command::Mirror(MirrorCommand { name, id, change });
        let executed = self.broker.execute(command, deadline).await;
        let (index, outcome) =
            executed.map_err(|error| MirrorError::Interrupted(error.to_string()))?;
        let is_current = |image: &Image| image.index >= index;
        self.broker.image_until(is_current, deadline).await;
        match outcome {
            Outcome::Refused(error) => Err(MirrorError::Interrupted(error.to_string())),
            outcome => Ok(outcome),
        }
    }
}

//! What a shard's partitions reach outside of themselves; none of it ever makes them wait.

use std::{cell::RefCell, sync::Arc};

use ottla_metadata::Image;
use ottla_storage::LogDir;
use ottla_types::{BrokerId, PartitionId};
use tokio::sync::Notify;

use crate::{
    api::ProduceError,
    cleaner::Cleaner,
    clock::Clock,
    config::{BrokerConfig, TopicSettings},
    disk::{Flushes, LogStarts, Space, Trash},
    isr_proposer::IsrProposer,
    mailbox::Mailbox,
    metrics::BrokerMetrics,
    replica_fetcher::Fetchers,
    replica_stream::FollowerStreams,
    view::PartitionRegistry,
    worker_pool::WorkerPool,
};

/// Why a producer is refused where no replica is: another broker leads, or the topic is gone.
pub(crate) fn not_here(image: &Image, id: PartitionId) -> ProduceError {
    image
        .partition(id)
        .map_or(ProduceError::UnknownPartition, |record| {
            ProduceError::NotLeader {
                leader: record.leader.map(|leader| (leader, record.leader_epoch)),
            }
        })
}

/// Takes word of damaged replicas to the controller.
type DamageReport = Box<dyn Fn(&[PartitionId]) + Send>;

/// A shard's surroundings.
pub(crate) struct Env {
    pub(crate) broker_id: BrokerId,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) clock: Clock,
    pub(crate) metrics: Arc<BrokerMetrics>,
    /// This shard's own inbox, for completions.
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) log_dir: Arc<LogDir>,
    pub(crate) flush_pool: Arc<WorkerPool>,
    pub(crate) flushes: Arc<Flushes>,
    pub(crate) io_pool: Arc<WorkerPool>,
    pub(crate) cleaner: Arc<Cleaner>,
    pub(crate) fetchers: Arc<Fetchers>,
    pub(crate) streams: Arc<FollowerStreams>,
    pub(crate) proposer: Arc<IsrProposer>,
    pub(crate) log_starts: Arc<LogStarts>,
    pub(crate) space: Arc<Space>,
    pub(crate) trash: Arc<Trash>,
    pub(crate) registry: Arc<PartitionRegistry>,
    /// Subscriptions of a new replica begin here: above those of earlier lives of the process and of
    /// the replicas that this shard has deleted, which may come back.
    pub(crate) first_subscription: u64,
    /// Told when the log directory fails.
    pub(crate) directory_failed: Arc<Notify>,
    /// What was last found by [`Env::topic_settings`], of which image and topic.
    pub(crate) last_settings: RefCell<Option<(u64, String, TopicSettings)>>,
    /// Tells the controller of replicas that are worth less than it was told.
    pub(crate) report_damage: DamageReport,
}

impl Env {
    /// The settings of a topic as `image` has them: found once for all of its partitions, which come one
    /// after the other.
    pub(crate) fn topic_settings(&self, image: &Image, topic: &str) -> TopicSettings {
        let mut last = self.last_settings.borrow_mut();
        if let Some((index, name, settings)) = &*last
            && *index == image.index
            && name == topic
        {
            return settings.clone();
        }
        let settings = (self.config.topic_settings)(image, topic);
        *last = Some((image.index, topic.to_owned(), settings.clone()));
        settings
    }

    pub(crate) fn on_directory_failed(&self) {
        self.directory_failed.notify_one();
    }
}

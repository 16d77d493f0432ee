//! Creates, reads and appends to the registry's topic through the Kafka protocol.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use uuid::Uuid;

use ottla_client::{
    Admin, AdminError, ClientConfig, ConfigError, ConsumerRecord, ErrorCode, IsolationLevel,
    NewTopic, OffsetSpec, TopicId, TopicPartition,
};
use ottla_ledger::Tenant;

use crate::{
    error::{Code, Result},
    host::Host,
    timeline::Position,
};

/// Timeout of an operation on the topic, including retries.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of one attempt. A leader that is silent for this long has been replaced.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// The header that marks this cluster's records, with the value `TOPIC_ID/WRITE_ID/OWNER`. Because
/// of the topic id, records that were mirrored from another cluster count as another registry's.
/// Other registries ignore headers.
const WRITER_HEADER: &str = "ottla.writer";
/// The tenant that is charged for records whose header names no owner.
const UNKNOWN_OWNER: &str = "unknown";

pub(super) struct Topic {
    pub(super) host: Arc<dyn Host>,
    partition: TopicPartition,
    config: ClientConfig,
    admin: OnceLock<std::result::Result<Admin, ConfigError>>,
}

impl Topic {
    pub(super) fn new(name: &str, mut config: ClientConfig, host: Arc<dyn Host>) -> Topic {
        config.client_id = "ottla-schema-registry".to_owned();
        config.request_timeout = ATTEMPT_TIMEOUT;
        Topic {
            host,
            partition: TopicPartition::new(name, 0),
            config,
            admin: OnceLock::new(),
        }
    }

    pub(super) async fn id(&self) -> Result<Option<TopicId>> {
        let topic = self.host.topic(&self.partition.topic).await;
        topic.map_err(|reason| {
            Code::Store.with(format!("The cluster metadata is unavailable: {reason}"))
        })
    }

    /// Creates the topic, unless another node does so first.
    pub(super) async fn create(&self) -> Result<()> {
        let replicas = self
            .host
            .replication_factor()
            .ok_or_else(|| Code::Store.with("The cluster's brokers are still registering."))?;
        let mut topic = NewTopic::new(&*self.partition.topic)
            .partitions(1)
            .config("cleanup.policy", "compact")
            .config("flush.messages", "1")
            .config("max.message.bytes", "8388608")
            .config("unclean.leader.election.enable", "false");
        topic.replication_factor = replicas;
        match self.admin()?.create_topic(topic).await {
            Err(AdminError::Rejected(error)) if error.code == ErrorCode::TopicAlreadyExists => {
                Ok(())
            }
            result => Ok(result?),
        }
    }

    /// Returns the end offset of the committed records, with the current leader epoch. The leader
    /// confirms its leadership before it answers (guarantee `monotonic-offsets`).
    pub(super) async fn end(&self) -> Result<Position> {
        self.offset(OffsetSpec::Latest).await
    }

    pub(super) async fn start_offset(&self) -> Result<i64> {
        Ok(self.offset(OffsetSpec::Earliest).await?.offset)
    }

    async fn offset(&self, spec: OffsetSpec) -> Result<Position> {
        let wanted = [(self.partition.clone(), spec)].into();
        let mut found = self
            .admin()?
            .list_offsets(wanted, IsolationLevel::ReadCommitted)
            .await;
        let offset = found
            .remove(&self.partition)
            .transpose()?
            .and_then(|listed| {
                Some(Position {
                    offset: listed.offset?,
                    leader_epoch: listed.leader_epoch,
                })
            });
        offset.ok_or_else(|| Code::Store.with("The schema registry's topic has no offsets."))
    }

    pub(super) async fn read(&self, offset: i64) -> Result<(Vec<ConsumerRecord>, i64)> {
        Ok(self.admin()?.read_log(&self.partition, offset).await?)
    }

    /// Appends records if the topic still has this id and ends at `offset`. Returns whether they
    /// were appended.
    pub(super) async fn append(
        &self,
        id: TopicId,
        offset: i64,
        records: &[(Vec<u8>, Option<Vec<u8>>)],
        owner: &Tenant,
    ) -> Result<bool> {
        if self.id().await? != Some(id) {
            return Ok(false);
        }
        if !self.host.is_suitable(&self.partition.topic) {
            return Err(Code::Store.with(format!(
                "Topic '{}' must have one partition and cleanup.policy=compact.",
                self.partition.topic
            )));
        }
        let writer = format!("{id}/{}/{owner}", Uuid::new_v4().simple());
        Ok(self
            .admin()?
            .append_at(
                &self.partition,
                offset,
                records,
                WRITER_HEADER,
                writer.as_bytes(),
            )
            .await?)
    }

    fn admin(&self) -> Result<&Admin> {
        let admin = self
            .admin
            .get_or_init(|| Admin::new(self.config.clone()).map(|admin| admin.timeout(TIMEOUT)));
        admin.as_ref().map_err(|error| Code::Store.with(error))
    }
}

/// Returns whether a node of this cluster wrote the record to the topic with this id.
pub(super) fn is_ours(record: &ConsumerRecord, id: TopicId) -> bool {
    writer(record).is_some_and(|writer| writer.starts_with(&id.to_string()))
}

/// Returns the tenant whose quota a record counts against.
pub(super) fn owner(record: &ConsumerRecord) -> Tenant {
    let owner = writer(record).and_then(|writer| writer.splitn(3, '/').nth(2));
    Tenant::named(owner.unwrap_or(UNKNOWN_OWNER))
}

fn writer(record: &ConsumerRecord) -> Option<&str> {
    let mut headers = record.headers.iter();
    let (_, value) = headers.find(|(name, _)| name == WRITER_HEADER)?;
    str::from_utf8(value.as_deref()?).ok()
}

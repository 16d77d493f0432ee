//! The requests that a mirror sends to its source.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_client::{
    Acl, Admin, AdminError, BrokerError, ConfigEntry, ConfigResource, ErrorCode, FetchLimits,
    FetchedLog, IsolationLevel, ListedOffset, LogPosition, Metadata, OffsetSpec, QuotaEntity,
    TopicPartition,
};
use ottla_types::BrokerId;

/// The configs of each resource by key, or why the source does not describe it.
pub type DescribedConfigs =
    BTreeMap<ConfigResource, Result<BTreeMap<String, ConfigEntry>, BrokerError>>;

/// A client of the source: an [`Admin`] in production, and a second cluster in the simulator.
///
/// Each method behaves like the [`Admin`] method of the same name, and applies its own timeout.
#[async_trait::async_trait]
pub trait SourceClient: Send + Sync {
    async fn describe_topics(&self, names: Option<&[&str]>) -> Result<Metadata, AdminError>;

    async fn refresh_leaders(&self, topics: Vec<Arc<str>>) -> Result<Arc<Metadata>, AdminError>;

    async fn list_offsets(
        &self,
        wanted: BTreeMap<TopicPartition, OffsetSpec>,
        isolation: IsolationLevel,
    ) -> BTreeMap<TopicPartition, Result<ListedOffset, AdminError>>;

    async fn fetch_logs(
        &self,
        broker: BrokerId,
        positions: &[LogPosition],
        limits: FetchLimits,
    ) -> Result<Vec<Result<FetchedLog, ErrorCode>>, AdminError>;

    async fn describe_configs_of(
        &self,
        resources: &[ConfigResource],
    ) -> Result<DescribedConfigs, AdminError>;

    async fn list_config_resources(&self) -> Result<Vec<ConfigResource>, AdminError>;

    async fn acls(&self) -> Result<Vec<Acl>, AdminError>;

    async fn quotas(&self) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, AdminError>;

    async fn scram_users(&self) -> Result<BTreeSet<String>, AdminError>;
}

#[async_trait::async_trait]
impl SourceClient for Admin {
    async fn describe_topics(&self, names: Option<&[&str]>) -> Result<Metadata, AdminError> {
        Admin::describe_topics(self, names).await
    }

    async fn refresh_leaders(&self, topics: Vec<Arc<str>>) -> Result<Arc<Metadata>, AdminError> {
        Admin::refresh_leaders(self, topics).await
    }

    async fn list_offsets(
        &self,
        wanted: BTreeMap<TopicPartition, OffsetSpec>,
        isolation: IsolationLevel,
    ) -> BTreeMap<TopicPartition, Result<ListedOffset, AdminError>> {
        Admin::list_offsets(self, wanted, isolation).await
    }

    async fn fetch_logs(
        &self,
        broker: BrokerId,
        positions: &[LogPosition],
        limits: FetchLimits,
    ) -> Result<Vec<Result<FetchedLog, ErrorCode>>, AdminError> {
        Admin::fetch_logs(self, broker, positions, limits).await
    }

    async fn describe_configs_of(
        &self,
        resources: &[ConfigResource],
    ) -> Result<DescribedConfigs, AdminError> {
        Admin::describe_configs_of(self, resources, None, false).await
    }

    async fn list_config_resources(&self) -> Result<Vec<ConfigResource>, AdminError> {
        Admin::list_config_resources(self).await
    }

    async fn acls(&self) -> Result<Vec<Acl>, AdminError> {
        Admin::acls(self).await
    }

    async fn quotas(&self) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, AdminError> {
        Admin::quotas(self).await
    }

    async fn scram_users(&self) -> Result<BTreeSet<String>, AdminError> {
        Ok(Admin::scram_users(self).await?.into_keys().collect())
    }
}

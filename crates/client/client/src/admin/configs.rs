//! Configs of topics, brokers and groups: describing and changing them.

use std::collections::BTreeMap;

use ottla_types::BrokerId;
use ottla_wire::{
    ErrorCode,
    messages::{
        DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest,
        ListConfigResourcesRequest,
        describe_configs_request::DescribeConfigsResource,
        describe_configs_response::DescribeConfigsResourceResult,
        incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
    },
};

use super::{Admin, AdminError, BrokerError, check_item, route::RetryPolicy};
use crate::leaders::text;

/// A resource that has configs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConfigResource {
    /// A topic, by name.
    Topic(String),
    /// A single broker. Requests for it are sent to that broker.
    Broker(BrokerId),
    /// The defaults of all brokers.
    BrokerDefaults,
    /// A group, by id.
    Group(String),
    /// A client metrics subscription (KIP-714).
    ClientMetrics(String),
}

impl ConfigResource {
    const fn kind(&self) -> i8 {
        match self {
            ConfigResource::Topic(_) => 2,
            ConfigResource::Broker(_) | ConfigResource::BrokerDefaults => 4,
            ConfigResource::Group(_) => 32,
            ConfigResource::ClientMetrics(_) => 16,
        }
    }

    /// Converts a wire resource type and name. Returns `None` for an unknown type.
    fn from_wire(kind: i8, name: &str) -> Option<ConfigResource> {
        match kind {
            2 => Some(ConfigResource::Topic(name.to_owned())),
            4 if name.is_empty() => Some(ConfigResource::BrokerDefaults),
            4 => Some(ConfigResource::Broker(BrokerId::new(name.parse().ok()?)?)),
            16 => Some(ConfigResource::ClientMetrics(name.to_owned())),
            32 => Some(ConfigResource::Group(name.to_owned())),
            _ => None,
        }
    }

    fn name(&self) -> String {
        match self {
            ConfigResource::Topic(name)
            | ConfigResource::Group(name)
            | ConfigResource::ClientMetrics(name) => name.clone(),
            ConfigResource::Broker(broker) => broker.to_string(),
            ConfigResource::BrokerDefaults => String::new(),
        }
    }

    const fn broker(&self) -> Option<BrokerId> {
        match self {
            ConfigResource::Broker(broker) => Some(*broker),
            ConfigResource::Topic(_)
            | ConfigResource::BrokerDefaults
            | ConfigResource::Group(_)
            | ConfigResource::ClientMetrics(_) => None,
        }
    }
}

/// The effective value of one config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The value; `None` if it is unset or sensitive.
    pub value: Option<String>,
    /// Whether the config cannot be changed at run time.
    pub is_read_only: bool,
    /// Whether the value is a secret.
    pub is_sensitive: bool,
    /// Kafka's config source id: 1 topic, 2 dynamic broker, 3 dynamic cluster default, 4 static
    /// file, 5 default.
    pub source: i8,
    /// The values set at each level, in order of precedence.
    pub synonyms: Vec<ConfigSynonym>,
    /// The config's description, if the broker returned one.
    pub documentation: Option<String>,
}

/// A config's value at one level of the precedence hierarchy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The config key at this level.
    pub name: String,
    /// The value; `None` for secrets.
    pub value: Option<String>,
    /// The config source id: see [`ConfigEntry::source`].
    pub source: i8,
}

/// An IncrementalAlterConfigs operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigChange {
    /// Set the config to this value.
    Set(String),
    /// Remove the override, reverting to the inherited value.
    Delete,
    /// Add these comma-separated values to a list config.
    Append(String),
    /// Remove these comma-separated values from a list config.
    Subtract(String),
}

/// The config changes for one resource, by key.
pub type AlterConfig = BTreeMap<String, ConfigChange>;

impl Admin {
    /// Describes the configs of one resource.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn describe_configs(
        &self,
        resource: &ConfigResource,
    ) -> Result<BTreeMap<String, ConfigEntry>, AdminError> {
        let mut described = self
            .describe_configs_of(std::slice::from_ref(resource), None, false)
            .await?;
        match described.remove(resource) {
            Some(configs) => Ok(configs?),
            None => Err(super::route::missing_in_response(&resource.name())),
        }
    }

    /// Describes the configs of several resources, of which at most one may be a broker. `keys`
    /// limits the result to those configs, and `is_verbose` includes their documentation.
    ///
    /// # Errors
    /// The entire request failed.
    pub async fn describe_configs_of(
        &self,
        resources: &[ConfigResource],
        keys: Option<&[&str]>,
        is_verbose: bool,
    ) -> Result<BTreeMap<ConfigResource, Result<Configs, BrokerError>>, AdminError> {
        let build = |version: i16| {
            let rows = resources.iter().map(|resource| {
                let keys = keys.map(|keys| keys.iter().map(|key| text(key)).collect());
                DescribeConfigsResource::default()
                    .with_resource_type(resource.kind())
                    .with_resource_name(text(&resource.name()))
                    .with_configuration_keys(keys)
            });
            let mut request = DescribeConfigsRequest::default()
                .with_resources(rows.collect())
                .with_include_synonyms(true);
            if version >= 3 {
                request.include_documentation = is_verbose;
            }
            request
        };
        let broker = resources.iter().find_map(ConfigResource::broker);
        let response: DescribeConfigsResponse = match broker {
            Some(broker) => self.send_to_broker(broker, build).await?,
            None => {
                self.send_to_any(RetryPolicy::Always, build, |_| ErrorCode::None)
                    .await?
            }
        };
        let mut described = BTreeMap::new();
        for result in response.results {
            let name = result.resource_name.as_str();
            let Some(resource) = ConfigResource::from_wire(result.resource_type, name) else {
                continue;
            };
            let configs = check_item(result.error_code, result.error_message.as_ref());
            let configs = configs.map(|()| result.configs.iter().map(entry).collect());
            described.insert(resource, configs);
        }
        Ok(described)
    }

    /// Lists the config resources, skipping types that this client does not know.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn list_config_resources(&self) -> Result<Vec<ConfigResource>, AdminError> {
        let build = |_version: i16| ListConfigResourcesRequest::default();
        let response = self
            .send_to_any(RetryPolicy::Always, build, |_| ErrorCode::None)
            .await?;
        super::route::check_response(response.error_code, None)?;
        let known = response.config_resources.iter().filter_map(|row| {
            ConfigResource::from_wire(row.resource_type, row.resource_name.as_str())
        });
        Ok(known.collect())
    }

    /// Changes configs of one resource.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn alter_configs(
        &self,
        resource: &ConfigResource,
        changes: &AlterConfig,
        validate_only: bool,
    ) -> Result<(), AdminError> {
        let build = |_version: i16| {
            let configs = changes.iter().map(|(key, change)| {
                let (operation, value) = match change {
                    ConfigChange::Set(value) => (0, Some(value)),
                    ConfigChange::Delete => (1, None),
                    ConfigChange::Append(value) => (2, Some(value)),
                    ConfigChange::Subtract(value) => (3, Some(value)),
                };
                AlterableConfig::default()
                    .with_name(text(key))
                    .with_config_operation(operation)
                    .with_value(value.map(|value| text(value)))
            });
            let row = AlterConfigsResource::default()
                .with_resource_type(resource.kind())
                .with_resource_name(text(&resource.name()))
                .with_configs(configs.collect());
            IncrementalAlterConfigsRequest::default()
                .with_resources(vec![row])
                .with_validate_only(validate_only)
        };
        // All config operations are idempotent, so the request is safe to retry.
        let response = match resource.broker() {
            Some(broker) => self.send_to_broker(broker, build).await?,
            None => {
                self.send_to_any(RetryPolicy::Always, build, |_| ErrorCode::None)
                    .await?
            }
        };
        let Some(result) = response.responses.first() else {
            return Err(super::route::missing_in_response(&resource.name()));
        };
        let outcome: Result<(), BrokerError> =
            check_item(result.error_code, result.error_message.as_ref());
        Ok(outcome?)
    }
}

/// Configs by key.
type Configs = BTreeMap<String, ConfigEntry>;

fn entry(row: &DescribeConfigsResourceResult) -> (String, ConfigEntry) {
    let owned = |value: &Option<ottla_wire::StrBytes>| value.as_ref().map(ToString::to_string);
    let synonyms = row.synonyms.iter().map(|synonym| ConfigSynonym {
        name: synonym.name.to_string(),
        value: owned(&synonym.value),
        source: synonym.source,
    });
    let entry = ConfigEntry {
        value: owned(&row.value),
        is_read_only: row.read_only,
        is_sensitive: row.is_sensitive,
        source: row.config_source,
        synonyms: synonyms.collect(),
        documentation: owned(&row.documentation),
    };
    (row.name.to_string(), entry)
}

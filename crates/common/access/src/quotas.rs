//! The configured client quotas, and the precedence among them (KIP-55, KIP-546, KIP-612).

use std::{collections::BTreeMap, fmt, net::IpAddr, str::FromStr, sync::Arc};

use serde::{Deserialize, Serialize};

/// The quantity that a quota limits on each broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaKind {
    /// Bytes of Produce requests per second.
    Produce,
    /// Bytes of fetched records per second.
    Fetch,
    /// Request handling time, in percent of one thread (KIP-124).
    Request,
    /// Partitions created or deleted per second (KIP-599).
    ControllerMutation,
    /// New connections per second from one IP address.
    ConnectionCreation,
}

impl QuotaKind {
    /// All kinds, in declaration order.
    pub const ALL: [QuotaKind; 5] = [
        QuotaKind::Produce,
        QuotaKind::Fetch,
        QuotaKind::Request,
        QuotaKind::ControllerMutation,
        QuotaKind::ConnectionCreation,
    ];

    /// Returns Kafka's config key for the quota.
    pub const fn name(self) -> &'static str {
        match self {
            QuotaKind::Produce => "producer_byte_rate",
            QuotaKind::Fetch => "consumer_byte_rate",
            QuotaKind::Request => "request_percentage",
            QuotaKind::ControllerMutation => "controller_mutation_rate",
            QuotaKind::ConnectionCreation => "connection_creation_rate",
        }
    }

    /// Validates a value for this kind of quota.
    ///
    /// # Errors
    /// The value is not positive, is too large, or is a fraction where an integer is required.
    pub fn value(self, value: f64) -> Result<QuotaValue, QuotaError> {
        let (is_integer, max) = match self {
            QuotaKind::Produce | QuotaKind::Fetch => (true, 2_f64.powi(63)),
            QuotaKind::Request | QuotaKind::ControllerMutation => (false, f64::MAX),
            QuotaKind::ConnectionCreation => (true, f64::from(i32::MAX)),
        };
        if value.is_nan() || value <= 0.0 {
            Err(QuotaError::NotPositive(self))
        } else if value > max {
            Err(QuotaError::TooLarge(self))
        } else if is_integer && value.fract() > 0.0 {
            Err(QuotaError::NotInteger(self))
        } else {
            Ok(QuotaValue(value.to_bits()))
        }
    }
}

impl FromStr for QuotaKind {
    type Err = QuotaError;

    fn from_str(key: &str) -> Result<QuotaKind, QuotaError> {
        let found = QuotaKind::ALL.into_iter().find(|kind| kind.name() == key);
        found.ok_or(QuotaError::UnknownKey)
    }
}

/// A positive, finite limit, stored as the bits of an `f64`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct QuotaValue(u64);

impl QuotaValue {
    pub const fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}

/// The user or client id part of a quota entity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EntityName {
    /// The entity does not have this part. For example, without a client id part, all client ids of
    /// a user share one quota.
    Absent,
    /// Kafka's `<default>`: each user or client id without its own quota gets this one separately.
    Default,
    Named(Arc<str>),
}

/// The clients or addresses to which a quota applies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum QuotaEntity {
    /// A user, a client id, or a pair of both.
    Client {
        /// The principal's name, without `User:`.
        user: EntityName,
        /// The `client.id` of the request header.
        client_id: EntityName,
    },
    /// An IP address, or `None` for the default of all addresses.
    Ip(Option<IpAddr>),
}

impl QuotaEntity {
    /// The inverse of [`QuotaEntity::components`].
    ///
    /// # Errors
    /// Fails if `parts` is empty, or has an unknown or repeated entity type or an invalid name.
    pub fn from_components(parts: &[(&str, Option<&str>)]) -> Result<QuotaEntity, QuotaError> {
        if parts.is_empty() {
            return Err(QuotaError::EmptyEntity);
        }
        let mut user = EntityName::Absent;
        let mut client_id = EntityName::Absent;
        for &(kind, name) in parts {
            let slot = match kind {
                "user" => &mut user,
                "client-id" => &mut client_id,
                "ip" if parts.len() == 1 => {
                    let address = name.map(str::parse::<IpAddr>).transpose();
                    let address = address.map_err(|_| QuotaError::NotAnAddress)?;
                    return Ok(QuotaEntity::Ip(
                        address.map(|address| address.to_canonical()),
                    ));
                }
                _ => return Err(QuotaError::UnknownEntityType),
            };
            if *slot != EntityName::Absent {
                return Err(QuotaError::DuplicateEntityType);
            }
            *slot = match name {
                None => EntityName::Default,
                Some("") => return Err(QuotaError::EmptyEntityName),
                Some(name) => EntityName::Named(name.into()),
            };
        }
        Ok(QuotaEntity::Client { user, client_id })
    }

    /// Returns the entity types and names as in the Kafka protocol. `None` is the default entity.
    pub fn components(&self) -> Vec<(&'static str, Option<String>)> {
        let component = |(kind, name): (&'static str, &EntityName)| match name {
            EntityName::Absent => None,
            EntityName::Default => Some((kind, None)),
            EntityName::Named(name) => Some((kind, Some(name.to_string()))),
        };
        match self {
            QuotaEntity::Client { user, client_id } => {
                let parts = [("user", user), ("client-id", client_id)];
                parts.into_iter().filter_map(component).collect()
            }
            QuotaEntity::Ip(address) => vec![("ip", address.map(|address| address.to_string()))],
        }
    }
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.components().into_iter();
        let parts =
            parts.map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("<default>")));
        f.write_str(&Vec::from_iter(parts).join(","))
    }
}

/// The quota that applies to a client, and the group of clients that shares it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientQuota {
    pub value: QuotaValue,
    pub per_user: bool,
    pub per_client_id: bool,
}

/// All client quotas of a cluster. Cheap to clone: the table is copied on write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quotas(Arc<BTreeMap<QuotaEntity, BTreeMap<QuotaKind, QuotaValue>>>);

impl Quotas {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the entities that have at least one quota.
    pub fn iter(&self) -> impl Iterator<Item = (&QuotaEntity, &BTreeMap<QuotaKind, QuotaValue>)> {
        self.0.iter()
    }

    pub fn get(&self, entity: &QuotaEntity, kind: QuotaKind) -> Option<QuotaValue> {
        self.0.get(entity)?.get(&kind).copied()
    }

    /// Sets one quota of an entity, or removes it if `value` is `None`.
    pub fn set(&mut self, entity: &QuotaEntity, kind: QuotaKind, value: Option<QuotaValue>) {
        let entities = Arc::make_mut(&mut self.0);
        let values = entities.entry(entity.clone()).or_default();
        match value {
            Some(value) => values.insert(kind, value),
            None => values.remove(&kind),
        };
        if values.is_empty() {
            entities.remove(entity);
        }
    }

    /// Returns a client's most specific quota of each kind, in the order of [`QuotaKind::ALL`].
    pub fn for_client(
        &self,
        user: &str,
        client_id: &str,
    ) -> [Option<ClientQuota>; QuotaKind::ALL.len()] {
        let by_precedence = |name: &str| {
            [
                EntityName::Named(name.into()),
                EntityName::Default,
                EntityName::Absent,
            ]
        };
        let client_ids = by_precedence(client_id);
        let mut found = [None; QuotaKind::ALL.len()];
        for user in by_precedence(user) {
            for client_id in &client_ids {
                let entity = QuotaEntity::Client {
                    user: user.clone(),
                    client_id: client_id.clone(),
                };
                for (&kind, &value) in self.0.get(&entity).into_iter().flatten() {
                    found[kind as usize].get_or_insert(ClientQuota {
                        value,
                        per_user: user != EntityName::Absent,
                        per_client_id: *client_id != EntityName::Absent,
                    });
                }
            }
        }
        found
    }

    /// Returns the connection creation rate that applies to an address.
    pub fn for_address(&self, address: IpAddr) -> Option<QuotaValue> {
        let get = |address| self.0.get(&QuotaEntity::Ip(address));
        let values = get(Some(address)).or_else(|| get(None))?;
        values.get(&QuotaKind::ConnectionCreation).copied()
    }
}

/// Why the entity, key or value of a client quota is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuotaError {
    #[error("the entity is empty")]
    EmptyEntity,
    #[error("the entity name is empty")]
    EmptyEntityName,
    #[error("the entity name is not an IP address")]
    NotAnAddress,
    #[error("the entity must be a user, a client-id, both, or an ip")]
    UnknownEntityType,
    #[error("duplicate entity type")]
    DuplicateEntityType,
    #[error("unknown quota key: expected one of {}", QuotaKind::ALL.map(QuotaKind::name).join(", "))]
    UnknownKey,
    #[error("duplicate quota key {}", .0.name())]
    DuplicateKey(QuotaKind),
    #[error("{} does not apply to this entity type", .0.name())]
    WrongEntityType(QuotaKind),
    #[error("{} must be greater than 0", .0.name())]
    NotPositive(QuotaKind),
    #[error("{} is too large", .0.name())]
    TooLarge(QuotaKind),
    #[error("{} must be an integer", .0.name())]
    NotInteger(QuotaKind),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_quota_comes_from_the_most_specific_entity_that_sets_it() {
        let name = |text: &str| match text {
            "-" => EntityName::Absent,
            "*" => EntityName::Default,
            text => EntityName::Named(text.into()),
        };
        let mut quotas = Quotas::default();
        for (level, rate) in ["-*", "-c", "*-", "**", "*c", "u-", "u*", "uc"]
            .into_iter()
            .zip(1..)
        {
            let (user, client_id) = level.split_at(1);
            let entity = QuotaEntity::Client {
                user: name(user),
                client_id: name(client_id),
            };
            let value = QuotaKind::Produce.value(f64::from(rate)).unwrap();
            quotas.set(&entity, QuotaKind::Produce, Some(value));
            let expected = ClientQuota {
                value,
                per_user: user != "-",
                per_client_id: client_id != "-",
            };
            assert_eq!(
                quotas.for_client("u", "c"),
                [Some(expected), None, None, None, None]
            );
        }
    }

    #[test]
    fn invalid_quota_values_are_rejected() {
        for value in [0.0, -1.0, 1.5, 1e30, f64::NAN, f64::INFINITY] {
            assert!(QuotaKind::Fetch.value(value).is_err(), "{value}");
        }
        assert!(QuotaKind::Request.value(0.5).is_ok());
    }
}

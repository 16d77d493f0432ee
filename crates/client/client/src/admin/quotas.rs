//! Admin calls for client quotas (KIP-546).

use std::collections::BTreeMap;

use ottla_wire::messages::{
    AlterClientQuotasRequest, DescribeClientQuotasRequest,
    alter_client_quotas_request::{EntityData, EntryData, OpData},
};

use super::{
    Admin, AdminError,
    route::{RetryPolicy, check_response, first_transient, missing_in_response},
};
use crate::leaders::text;

/// The subject of a quota: a name for each of the entity types `user`, `client-id` or `ip` that it
/// has. `None` is the default entity of that type.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

impl Admin {
    /// Returns all quotas, by entity and quota key.
    ///
    /// # Errors
    /// The request failed.
    pub async fn quotas(&self) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, AdminError> {
        let build = |_| DescribeClientQuotasRequest::default();
        let response = self
            .send_to_any(RetryPolicy::Always, build, |response| {
                first_transient([response.error_code])
            })
            .await?;
        check_response(response.error_code, response.error_message.as_ref())?;
        let entries = response.entries.iter().flatten().map(|entry| {
            let entity = entry.entity.iter().map(|part| {
                (
                    part.entity_type.to_string(),
                    part.entity_name.as_ref().map(ToString::to_string),
                )
            });
            let values = entry
                .values
                .iter()
                .map(|value| (value.key.to_string(), value.value));
            (entity.collect(), values.collect())
        });
        Ok(entries.collect())
    }

    /// Sets quotas of one entity, and removes those whose value is `None`.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn alter_quotas(
        &self,
        entity: &QuotaEntity,
        changes: &[(String, Option<f64>)],
    ) -> Result<(), AdminError> {
        let entity = entity.iter().map(|(kind, name)| {
            EntityData::default()
                .with_entity_type(text(kind))
                .with_entity_name(name.as_deref().map(text))
        });
        let changes = changes.iter().map(|(key, value)| {
            OpData::default()
                .with_key(text(key))
                .with_value(value.unwrap_or_default())
                .with_remove(value.is_none())
        });
        let entry = EntryData::default()
            .with_entity(entity.collect())
            .with_ops(changes.collect());
        let build = |_| AlterClientQuotasRequest::default().with_entries(vec![entry.clone()]);
        let response = self
            .send_to_any(RetryPolicy::Always, build, |response| {
                first_transient(response.entries.iter().map(|result| result.error_code))
            })
            .await?;
        let result = response
            .entries
            .first()
            .ok_or_else(|| missing_in_response("the entity"))?;
        check_response(result.error_code, result.error_message.as_ref())
    }
}

//! AlterClientQuotas: sets or removes the quotas of users, client ids and addresses (KIP-546).

use std::collections::BTreeMap;

use ottla_access::{QuotaEntity, QuotaError, QuotaKind};
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, denial, error_code, find_duplicates, reject},
};
use ottla_metadata::{Command, Outcome, QuotaAlteration};
use ottla_wire::{
    ErrorCode,
    messages::{
        AlterClientQuotasRequest, AlterClientQuotasResponse,
        alter_client_quotas_request::{EntityData, EntryData},
        alter_client_quotas_response as response,
    },
};

use crate::{
    controller_call::{Call, execute, merge_results},
    denied::Deny,
};

pub(crate) async fn handle(
    cx: &RequestContext,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let parsed = Vec::from_iter(request.entries.iter().map(parse));
    let duplicates = find_duplicates(parsed.iter().flatten().map(|item| item.entity.clone()));
    let checked = Vec::from_iter(parsed.into_iter().map(|item| match item {
        Ok(item) if duplicates.contains(&item.entity) => {
            reject(ErrorCode::InvalidRequest, "duplicate entity in request")
        }
        item => item.map_err(|error| Rejection::new(error_code::quota(error), error)),
    }));
    let alterations: Vec<QuotaAlteration> = checked.iter().flatten().cloned().collect();
    let items = alterations.len();
    let altered = if request.validate_only {
        vec![Ok(()); items]
    } else {
        let call = Call {
            items,
            deadline: cx.default_deadline(),
            validate_only: false,
            command: Command::AlterQuotas(alterations),
        };
        execute(cx, call, |outcome| match outcome {
            Outcome::Done => Ok(vec![Ok(()); items]),
            other => Err(other),
        })
        .await
    };
    let results = request
        .entries
        .into_iter()
        .zip(merge_results(checked, altered));
    let rows = results.map(|(entry, result)| row(entry, result.err()));
    AlterClientQuotasResponse::default().with_entries(rows.collect())
}

fn parse(entry: &EntryData) -> Result<QuotaAlteration, QuotaError> {
    let entity = parse_entity(&entry.entity)?;
    let mut values = BTreeMap::new();
    for op in &entry.ops {
        let kind: QuotaKind = op.key.parse()?;
        if matches!(entity, QuotaEntity::Ip(_)) != (kind == QuotaKind::ConnectionCreation) {
            return Err(QuotaError::WrongEntityType(kind));
        }
        let value = (!op.remove).then(|| kind.value(op.value)).transpose()?;
        if values.insert(kind, value).is_some() {
            return Err(QuotaError::DuplicateKey(kind));
        }
    }
    Ok(QuotaAlteration { entity, values })
}

fn parse_entity(parts: &[EntityData]) -> Result<QuotaEntity, QuotaError> {
    let parts = parts
        .iter()
        .map(|part| (part.entity_type.as_str(), part.entity_name.as_deref()));
    QuotaEntity::from_components(&Vec::from_iter(parts))
}

fn row(entry: EntryData, error: Option<Rejection>) -> response::EntryData {
    let entity = entry.entity.into_iter().map(|part| {
        response::EntityData::default()
            .with_entity_type(part.entity_type)
            .with_entity_name(part.entity_name)
    });
    let (code, message) = error.map(Rejection::into_parts).unzip();
    response::EntryData::default()
        .with_entity(entity.collect())
        .with_error_code(code.unwrap_or(ErrorCode::None).code())
        .with_error_message(message.map(Into::into))
}

impl Deny for AlterClientQuotasRequest {
    fn deny(self, _: i16, code: ErrorCode) -> AlterClientQuotasResponse {
        let rows = self
            .entries
            .into_iter()
            .map(|entry| row(entry, Some(denial(code))));
        AlterClientQuotasResponse::default().with_entries(rows.collect())
    }
}

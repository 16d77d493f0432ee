//! DescribeClientQuotas: lists the configured quotas that match a filter (KIP-546).

use std::net::IpAddr;

use ottla_gateway::{
    RequestContext,
    translate::{Rejection, find_duplicates, reject},
};
use ottla_wire::{
    ErrorCode,
    messages::{
        DescribeClientQuotasRequest, DescribeClientQuotasResponse,
        describe_client_quotas_request::ComponentData,
        describe_client_quotas_response::{EntityData, EntryData, ValueData},
    },
};

// Wire codes of a filter component's match type.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

pub(crate) async fn handle(
    cx: &RequestContext,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let response = DescribeClientQuotasResponse::default();
    let filter = &request.components;
    if let Err(Rejection { code, message }) = validate(filter) {
        return response
            .with_error_code(code.code())
            .with_error_message(Some(message.into()))
            .with_entries(None);
    }
    let image = cx.image();
    let entries = image.quotas.iter().filter_map(|(entity, values)| {
        let parts = entity.components();
        let is_met = |wanted| {
            parts
                .iter()
                .any(|(kind, name)| matches(wanted, kind, name.as_deref()))
        };
        if !filter.iter().all(is_met) || (request.strict && parts.len() != filter.len()) {
            return None;
        }
        let parts = parts.into_iter().map(|(kind, name)| {
            EntityData::default()
                .with_entity_type(kind.into())
                .with_entity_name(name.map(Into::into))
        });
        let values = values.iter().map(|(kind, value)| {
            ValueData::default()
                .with_key(kind.name().into())
                .with_value(value.get())
        });
        Some(
            EntryData::default()
                .with_entity(parts.collect())
                .with_values(values.collect()),
        )
    });
    response.with_entries(Some(entries.collect()))
}

fn validate(filter: &[ComponentData]) -> Result<(), Rejection> {
    let invalid = |reason: &str| reject(ErrorCode::InvalidRequest, reason);
    if !find_duplicates(filter.iter().map(|component| &component.entity_type)).is_empty() {
        return invalid("duplicate entity type in filter");
    }
    for component in filter {
        match component.entity_type.as_str() {
            "" => return invalid("the entity type is empty"),
            "ip" if filter.len() > 1 => return invalid("ip cannot be combined with other types"),
            "user" | "client-id" | "ip" => {}
            _ => return reject(ErrorCode::UnsupportedVersion, "unknown entity type"),
        }
        if !matches!(
            (component.match_type, &component._match),
            (EXACT, Some(_)) | (DEFAULT | ANY, None)
        ) {
            return invalid("the match type is unknown or does not fit the name");
        }
    }
    Ok(())
}

/// Returns whether one part of an entity satisfies a filter component.
fn matches(wanted: &ComponentData, kind: &str, name: Option<&str>) -> bool {
    let exact = wanted._match.as_deref();
    // Compare IP addresses in parsed form, because an IPv6 address has several spellings.
    let address = |name: Option<&str>| name.map(str::parse::<IpAddr>);
    wanted.entity_type.as_str() == kind
        && (wanted.match_type == ANY
            || exact == name
            || (kind == "ip" && address(exact) == address(name)))
}

//! ApiVersions: lists the served API versions and the feature levels (KIP-35, KIP-584).

use ottla_types::Level;
use ottla_wire::{
    Api, CLIENT_SOFTWARE_NAME, ErrorCode, StrBytes, encode_response,
    forwarding::Identity,
    messages::{
        ApiVersionsRequest, ApiVersionsResponse,
        api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey},
    },
};

use super::{File, ROUTES, Route};
use crate::{connection::Response, context::RequestContext};

/// Kafka's features, each with its minimum and maximum level.
const SUPPORTED: [(&str, i16, i16); 7] = [
    ("metadata.version", 7, 33),
    ("eligible.leader.replicas.version", 0, 1),
    ("kraft.version", 0, 1),
    ("transaction.version", 0, 2),
    ("group.version", 0, 1),
    ("share.version", 0, 2),
    ("streams.version", 0, 1),
];

/// Returns the minimum and maximum supported level of one of Kafka's features.
pub fn supported_levels(feature: &str) -> Option<(i16, i16)> {
    let found = SUPPORTED.iter().find(|(name, ..)| *name == feature);
    found.map(|&(_, lowest, highest)| (lowest, highest))
}

pub(super) async fn handle(
    cx: &RequestContext,
    request: ApiVersionsRequest,
) -> ApiVersionsResponse {
    let version = cx.version();
    let named = is_software_name(&request.client_software_name)
        && is_software_name(&request.client_software_version);
    let failed = |code: ErrorCode| ApiVersionsResponse::default().with_error_code(code.code());
    if (version >= 3 && !named) || request.cluster_id.is_some() != (request.node_id != -1) {
        return failed(ErrorCode::InvalidRequest);
    }
    let image = cx.image();
    // The client expected another cluster or node at this address, so its metadata is stale
    // (KIP-1242).
    if let Some(cluster_id) = &request.cluster_id
        && (image.cluster_id.as_deref() != Some(cluster_id)
            || request.node_id != cx.node_id().get())
    {
        return failed(ErrorCode::RebootstrapRequired);
    }
    if named {
        cx.peer.client.set_software(
            &request.client_software_name,
            &request.client_software_version,
        );
    }
    let is_ours = request.client_software_name == *CLIENT_SOFTWARE_NAME;
    let routes = cx.shared.routes.0.iter().copied();
    let listed = routes.filter(|route| is_ours || !route.api.is_private());
    let response = ApiVersionsResponse::default().with_api_keys(listed.map(api_version).collect());
    if version < 3 {
        return response;
    }
    // Clients before ApiVersions v4 cannot parse a feature range that starts at 0.
    let kafkas = SUPPORTED
        .iter()
        .filter(|(_, min, _)| *min > 0 || version >= 4);
    let levels = cx.config().server.cluster.supported_levels;
    let own = (Level::FEATURE, levels.min.0, levels.max.0);
    let supported = kafkas.chain([&own]).map(|(name, min, max)| {
        SupportedFeatureKey::default()
            .with_name(StrBytes::from_static_str(name))
            .with_min_version(*min)
            .with_max_version(*max)
    });
    let finalized = image.features.iter().map(|(name, level)| {
        FinalizedFeatureKey::default()
            .with_name(name.clone().into())
            .with_min_version_level(*level)
            .with_max_version_level(*level)
    });
    // Echo a forwarded identity to confirm it. `forwarding::check` has already accepted it.
    let identity = Identity::from_fields(&request.unknown_tagged_fields);
    response
        .with_unknown_tagged_fields(
            identity
                .map(|identity| identity.to_fields())
                .unwrap_or_default(),
        )
        .with_supported_features(supported.collect())
        .with_finalized_features_epoch(i64::try_from(image.index).unwrap_or(i64::MAX))
        .with_finalized_features(finalized.collect())
}

/// Returns the response to an unsupported ApiVersions version: a v0 error with the supported range.
pub(super) fn unsupported(correlation_id: i32) -> Response<File> {
    let own = ROUTES.iter().find(|route| route.api == Api::ApiVersions);
    let response = ApiVersionsResponse::default()
        .with_error_code(ErrorCode::UnsupportedVersion.code())
        .with_api_keys(Vec::from_iter(own.map(api_version)));
    encode_response(Api::ApiVersions, 0, correlation_id, &response)
        .map_or_else(Response::from, Response::Bytes)
}

fn api_version(&Route { api, versions, .. }: &Route) -> ApiVersion {
    // librdkafka disables compression unless Produce version 0 is advertised.
    let min = if api == Api::Produce { 0 } else { versions.min };
    ApiVersion::default()
        .with_api_key(api.key())
        .with_min_version(min)
        .with_max_version(versions.max)
}

/// Returns whether a client software name matches `[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?`
/// (KIP-511).
fn is_software_name(name: &str) -> bool {
    let outer = |byte: &u8| byte.is_ascii_alphanumeric();
    let inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.';
    let bytes = name.as_bytes();
    bytes.first().is_some_and(outer)
        && bytes.last().is_some_and(outer)
        && bytes.iter().copied().all(inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_names_follow_kip_511() {
        for name in ["a", "apache-kafka-java", "4.1.0", "x-1.b"] {
            assert!(is_software_name(name), "{name}");
        }
        for name in ["", "-a", "a.", "a b", "a_b", "é"] {
            assert!(!is_software_name(name), "{name}");
        }
    }

    #[test]
    fn produce_is_advertised_from_v0_and_future_versions_get_a_v0_response() {
        let produce = api_version(
            ROUTES
                .iter()
                .find(|route| route.api == Api::Produce)
                .unwrap(),
        );
        assert_eq!((produce.min_version, produce.max_version), (0, 13));
        let Response::Bytes(frame) = unsupported(9) else {
            panic!("no bytes")
        };
        // Expect the length, the correlation id, error code 35 and the ApiVersions range 0 to 5.
        assert_eq!(
            &frame[..],
            b"\0\0\0\x10\0\0\0\x09\0\x23\0\0\0\x01\0\x12\0\0\0\x05"
        );
    }
}

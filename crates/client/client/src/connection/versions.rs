//! API version negotiation, done once per connection.

use std::collections::BTreeMap;

use tokio::time::Instant;

use ottla_wire::{
    Api, CLIENT_SOFTWARE_NAME, ErrorCode, StrBytes, Versions,
    forwarding::Identity,
    messages::{ApiVersionsRequest, ApiVersionsResponse},
};

use super::Connection;
use crate::error::{RequestError, code};

/// The version ranges that a broker supports, by API key.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServedVersions {
    by_key: BTreeMap<i16, Versions>,
}

impl ServedVersions {
    pub(crate) fn get(&self, key: i16) -> Option<Versions> {
        self.by_key.get(&key).copied()
    }

    /// Returns the error for an API of which the broker serves no usable version.
    pub(crate) fn unsupported(&self, api: Api, address: &str) -> RequestError {
        let mut served = self.by_key.keys().filter_map(|key| Api::from_key(*key));
        let lacks_service = api.is_private() && !served.any(Api::is_private);
        let api = api.name();
        let address = address.to_owned();
        if lacks_service {
            RequestError::NotOttla { api, address }
        } else {
            RequestError::UnsupportedVersion { api, address }
        }
    }

    fn from_response(response: &ApiVersionsResponse) -> ServedVersions {
        let rows = response.api_keys.iter().map(|row| {
            let versions = Versions {
                min: row.min_version,
                max: row.max_version,
            };
            (row.api_key, versions)
        });
        ServedVersions {
            by_key: rows.collect(),
        }
    }
}

/// Sends ApiVersions with our highest version, and retries with a lower one if the broker does not
/// support it (KIP-511).
pub(super) async fn query(
    connection: &Connection,
    identity: Option<&Identity>,
    deadline: Instant,
) -> Result<ServedVersions, RequestError> {
    // Start with ApiVersions v4. Version 5 only adds ids that this client does not send, and
    // brokers that lack v5 would need a second round trip.
    let highest = 4;
    let mut version = highest;
    loop {
        let response = call(connection, identity, version, deadline).await?;
        match code(response.error_code) {
            ErrorCode::None
                if Identity::from_fields(&response.unknown_tagged_fields).as_ref() != identity =>
            {
                return Err(RequestError::Authentication {
                    address: connection.address().to_owned(),
                    reason: "the broker did not acknowledge the forwarded identity".to_owned(),
                });
            }
            ErrorCode::None => return Ok(ServedVersions::from_response(&response)),
            ErrorCode::UnsupportedVersion if version > 0 => {
                let served = ServedVersions::from_response(&response).get(Api::ApiVersions.key());
                // Fall back to version 0 if the broker did not return its ApiVersions range.
                version = served.map_or(0, |served| served.max.clamp(0, version - 1));
            }
            error => {
                return Err(RequestError::Connect {
                    address: connection.address().to_owned(),
                    reason: format!("ApiVersions returned {error}"),
                });
            }
        }
    }
}

/// Builds an ApiVersions request that identifies this client (KIP-511).
pub(crate) fn api_versions_request(version: i16) -> ApiVersionsRequest {
    let mut request = ApiVersionsRequest::default();
    if version >= 3 {
        request.client_software_name = StrBytes::from_static_str(CLIENT_SOFTWARE_NAME);
        request.client_software_version = StrBytes::from_static_str(env!("CARGO_PKG_VERSION"));
    }
    request
}

async fn call(
    connection: &Connection,
    identity: Option<&Identity>,
    version: i16,
    deadline: Instant,
) -> Result<ApiVersionsResponse, RequestError> {
    let mut request = api_versions_request(version);
    request.unknown_tagged_fields = identity.map(Identity::to_fields).unwrap_or_default();
    let frame = ottla_wire::encode_request(version, connection.client_id(), &request)?;
    let bytes = connection.start(frame, true, deadline)?.wait().await?;
    // An UNSUPPORTED_VERSION response is always encoded as v0. The error code comes first in every
    // version, so it can be read before decoding.
    let is_unsupported = bytes
        .first_chunk::<2>()
        .is_some_and(|number| i16::from_be_bytes(*number) == ErrorCode::UnsupportedVersion.code());
    let version = if is_unsupported { 0 } else { version };
    Ok(ottla_wire::decode_response::<ApiVersionsRequest>(
        version, bytes,
    )?)
}

/// Returns the highest version of an API that this client can fill in.
pub(crate) fn highest_sent(api: Api) -> i16 {
    match api {
        // Version 10 of these APIs needs topic ids, but the callers have only topic names.
        Api::OffsetCommit | Api::OffsetFetch => 9,
        _ => api.versions().max,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_admin_api_gives_different_errors_for_kafka_and_an_older_ottla() {
        let error = |served: Api| {
            let by_key = BTreeMap::from([(served.key(), served.versions())]);
            ServedVersions { by_key }.unsupported(Api::StartScrub, "a:1")
        };
        assert!(matches!(
            error(Api::Metadata),
            RequestError::NotOttla { .. }
        ));
        assert!(matches!(
            error(Api::ListStrays),
            RequestError::UnsupportedVersion { .. }
        ));
    }
}

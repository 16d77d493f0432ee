//! Kafka's client APIs: keys, version ranges and message schemas, compiled from `schemas.in`.
//!
//! These are the APIs that this crate can encode and decode. The gateway's route table selects the
//! ones that a broker serves.

use std::fmt::Debug;

use kafka_protocol::{
    messages,
    protocol::{Decodable, Message, Request},
};

use crate::{
    bounds::{DecodeError, Layout, Limits},
    schema::{Field, Kind, Schema, schema},
};

macro_rules! apis {
    ($(api $key:literal $api:ident flexible since $flexible:literal
        $request:ident $request_fields:tt $response:ident $response_fields:tt)*) => {
        /// A Kafka API that clients can send to a broker.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i16)]
        pub enum Api {
            $(
                #[doc = concat!(stringify!($api), ", API key ", stringify!($key))]
                $api = $key,
            )*
        }

        impl Api {
            /// All client APIs, sorted by key.
            pub const ALL: &[Api] = &[$(Api::$api),*];

            /// Returns the client API with this key, if there is one.
            #[must_use]
            pub const fn from_key(key: i16) -> Option<Api> {
                match key {
                    $($key => Some(Api::$api),)*
                    _ => None,
                }
            }

            /// Calls `visitor` with the request type of this API.
            pub fn visit<V: ApiVisitor>(self, visitor: V) -> V::Output {
                match self {
                    $(Api::$api => visitor.visit::<messages::$request>(),)*
                }
            }

            const fn spec(self) -> &'static Spec {
                match self {
                    $(Api::$api => &const {
                        Spec {
                            name: stringify!($api),
                            versions: supported_versions::<messages::$request>(),
                            first_flexible: $flexible,
                            request: schema!($request_fields),
                            response: schema!($response_fields),
                        }
                    },)*
                }
            }
        }
    };
}

macro_rules! embedded {
    ($($message:ident $fields:tt)*) => {
        $(impl Embedded for messages::$message {
            const SCHEMA: Schema = schema!($fields);
        })*
    };
}

include!("../schemas.in");

struct Spec {
    name: &'static str,
    versions: Versions,
    first_flexible: i16,
    request: Schema,
    response: Schema,
}

impl Api {
    /// Returns the API key used in request headers.
    #[must_use]
    pub const fn key(self) -> i16 {
        self as i16
    }

    /// Returns Kafka's name for the API, such as `ListOffsets`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.spec().name
    }

    /// Returns the versions of the API that this crate can encode and decode.
    #[must_use]
    pub const fn versions(self) -> Versions {
        self.spec().versions
    }

    /// Returns whether `version` uses compact lengths and tagged fields (KIP-482).
    #[must_use]
    pub const fn is_flexible(self, version: i16) -> bool {
        version >= self.spec().first_flexible
    }

    /// Returns whether the response header ends in tagged fields. The ApiVersions response header
    /// never does, because the client must parse it before it knows the broker's versions.
    pub(crate) fn has_response_header_tags(self, version: i16) -> bool {
        self != Api::ApiVersions && self.is_flexible(version)
    }

    pub(crate) fn for_request<R: Request>() -> Result<Api, DecodeError> {
        Api::from_key(R::KEY).ok_or(DecodeError::UnknownApi(R::KEY))
    }

    pub(crate) fn request_layout(self, version: i16) -> Layout {
        let mut limits = Limits::REQUEST;
        if self == Api::Produce {
            limits.name_bytes = None; // The Produce handler never copies a name per partition.
        }
        Layout {
            schema: self.spec().request,
            version,
            flexible: self.is_flexible(version),
            limits,
        }
    }

    pub(crate) fn response_layout(self, version: i16) -> Layout {
        Layout {
            schema: self.spec().response,
            limits: Limits::RESPONSE,
            ..self.request_layout(version)
        }
    }
}

/// An inclusive range of API versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// The lowest API version in the range.
    pub min: i16,
    /// The highest API version in the range.
    pub max: i16,
}

impl Versions {
    /// Returns whether `version` is in the range.
    #[must_use]
    pub const fn contains(self, version: i16) -> bool {
        self.min <= version && version <= self.max
    }
}

/// Returns the versions of message type `M` that this crate can encode and decode.
#[must_use]
pub const fn supported_versions<M: Message>() -> Versions {
    Versions {
        min: M::VERSIONS.min,
        max: M::VERSIONS.max,
    }
}

/// An operation that is generic over the request type, for an [`Api`] chosen at run time.
pub trait ApiVisitor {
    /// The result type of the visitor's operation.
    type Output;

    /// Runs the operation for request type `R`.
    fn visit<R: Request<Response: Debug> + Debug>(self) -> Self::Output;
}

/// A message carried inside a bytes field, such as a consumer's subscription in JoinGroup.
pub trait Embedded: Decodable {
    #[doc(hidden)]
    const SCHEMA: Schema;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_sorted_and_round_trip() {
        assert!(Api::ALL.is_sorted_by_key(|api| api.key()));
        for api in Api::ALL {
            assert_eq!(Api::from_key(api.key()), Some(*api));
            assert!(api.versions().min <= api.versions().max);
        }
        assert_eq!(Api::from_key(4), None);
    }

    #[test]
    fn header_versions_match_the_generated_message_types() {
        for (api, version) in crate::testing::all_versions() {
            let key = messages::ApiKey::try_from(api.key()).unwrap();
            assert_eq!(
                (
                    api.is_flexible(version),
                    api.has_response_header_tags(version)
                ),
                (
                    key.request_header_version(version) == 2,
                    key.response_header_version(version) == 1
                ),
                "{api:?} {version}"
            );
        }
    }
}

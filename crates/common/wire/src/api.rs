//! Kafka's client APIs: keys, version ranges and message schemas, compiled from `schemas.in`.
//!
//! These are the APIs that this crate can encode and decode. The gateway's route table selects the
//! ones that a broker serves.

use crate::{
    bounds::{Layout, Limits},
    message::{Message, MessageSpec, Versions},
    messages,
};

/// The name that our client reports in ApiVersions (KIP-511). The broker lists the API keys of the
/// admin service only for this client, because other clients may print or mishandle unknown keys.
pub const CLIENT_SOFTWARE_NAME: &str = "ottla-client";

/// A request message, tied to its API and to the type of its response.
pub trait Request: Message {
    const API: Api;
    type Response: Message;
}

macro_rules! apis {
    ($($key:literal $api:ident $request:ident $response:ident)*) => {
        $(impl Request for messages::$request {
            const API: Api = Api::$api;
            type Response = messages::$response;
        })*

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
                            request: messages::$request::SPEC,
                            response: messages::$response::SPEC,
                        }
                    },)*
                }
            }
        }
    };
}

include!(concat!(env!("OUT_DIR"), "/apis.rs"));

struct Spec {
    name: &'static str,
    request: &'static MessageSpec,
    response: &'static MessageSpec,
}

impl Api {
    pub const fn key(self) -> i16 {
        self as i16
    }

    /// Returns whether the API belongs to Ottla's admin service, and is unknown to Kafka.
    pub const fn is_private(self) -> bool {
        self.key() >= 20_300
    }

    /// Returns Kafka's name for the API, such as `ListOffsets`.
    pub const fn name(self) -> &'static str {
        self.spec().name
    }

    /// Returns the versions of the API that this crate can encode and decode.
    pub const fn versions(self) -> Versions {
        self.spec().request.versions
    }

    /// Returns whether `version` uses compact lengths and tagged fields (KIP-482).
    pub const fn is_flexible(self, version: i16) -> bool {
        version >= self.spec().request.first_flexible
    }

    /// Returns whether the response header ends in tagged fields. The ApiVersions response header
    /// never does, because the client must parse it before it knows the broker's versions.
    pub(crate) fn has_response_header_tags(self, version: i16) -> bool {
        self != Api::ApiVersions && self.is_flexible(version)
    }

    pub(crate) fn request_layout(self, version: i16) -> Layout {
        let mut limits = Limits::REQUEST;
        if self == Api::Produce {
            limits.name_bytes = None; // The Produce handler never copies a name per partition.
        }
        self.spec().request.layout(version, limits)
    }

    pub(crate) fn response_layout(self, version: i16) -> Layout {
        self.spec().response.layout(version, Limits::RESPONSE)
    }
}

/// An operation that is generic over the request type, for an [`Api`] chosen at run time.
pub trait ApiVisitor {
    type Output;

    fn visit<R: Request>(self) -> Self::Output;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn api_keys_are_sorted_and_map_back_to_their_api() {
        assert!(Api::ALL.is_sorted_by_key(|api| api.key()));
        for api in Api::ALL {
            assert_eq!(Api::from_key(api.key()), Some(*api));
            assert!(api.versions().min <= api.versions().max);
        }
        assert_eq!(Api::from_key(4), None);
    }
}

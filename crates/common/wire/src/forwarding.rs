//! Ottla's protocol extension that lets a node say on whose behalf it uses a connection
//! (crates/gateway/gateway/src/forwarding.rs).
//!
//! The identity is sent as JSON in a tagged field (KIP-482) of ApiVersions. A broker that accepts
//! the identity echoes the field in its response. A broker without the extension silently ignores
//! the field, so the client must check for the echo.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::value::TaggedFields;

const TAG: i32 = 20_309;
/// Maximum size of the field, which a client can send before it has logged in.
const FIELD_BYTES_MAX: usize = 4096;

/// The identity that authorization, quotas and the audit log use for a node's connection.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Identity {
    /// The node itself, which is exempt from ACLs and quotas.
    Node,
    /// A user whom the node has authenticated.
    User {
        /// The principal without its `User:` prefix.
        name: String,
        /// The address from which the user connected to the node.
        address: IpAddr,
    },
}

impl Identity {
    /// Returns the tagged field that declares or acknowledges this identity.
    pub fn to_fields(&self) -> TaggedFields {
        // Serializing a string and an address cannot fail.
        TaggedFields::from([(TAG, serde_json::to_vec(self).unwrap_or_default().into())])
    }

    /// Returns whether the field is present, even if it is malformed.
    pub fn is_declared(fields: &TaggedFields) -> bool {
        fields.contains_key(&TAG)
    }

    /// Decodes the field. Returns `None` if it is absent or malformed.
    pub fn from_fields(fields: &TaggedFields) -> Option<Identity> {
        let field = fields
            .get(&TAG)
            .filter(|field| field.len() <= FIELD_BYTES_MAX)?;
        serde_json::from_slice(field).ok()
    }
}

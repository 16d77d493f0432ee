//! SCRAM credentials (KIP-554), as the metadata log stores them and as listeners verify them.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::BrokerId;

/// The hash function of a SCRAM credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ScramMechanism {
    /// SCRAM-SHA-256.
    Sha256,
    /// SCRAM-SHA-512.
    Sha512,
}

impl ScramMechanism {
    /// Returns the SASL mechanism name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// Returns the mechanism's number in Kafka's SCRAM credential APIs.
    pub const fn code(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    /// Returns the mechanism with this number in Kafka's SCRAM credential APIs.
    pub fn from_code(code: i8) -> Option<Self> {
        [Self::Sha256, Self::Sha512]
            .into_iter()
            .find(|mechanism| mechanism.code() == code)
    }
}

/// Key material that `Debug` hides. `==` is not constant-time, so logins must not use it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretBytes(pub Vec<u8>);

impl fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// The verifier of one password (RFC 5802, section 3).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScramCredential {
    /// The PBKDF2 salt.
    pub salt: Vec<u8>,
    /// The PBKDF2 iteration count.
    pub iterations: u32,
    /// The key that verifies the client's proof.
    pub stored_key: SecretBytes,
    /// The key that authenticates the server to the client.
    pub server_key: SecretBytes,
}

/// The SCRAM credentials of one user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScramUser {
    /// The user's credentials by mechanism.
    pub credentials: BTreeMap<ScramMechanism, ScramCredential>,
    /// Whether a node configuration listed this user in `ottla.scram.initial.users`. Such an entry
    /// outlives its credentials, so that the configuration cannot revive a deleted user.
    pub initial: bool,
    /// When each credential was created, as a metadata index. A change of the password keeps it. It
    /// is missing for a credential from before feature level 5.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub created: BTreeMap<ScramMechanism, u64>,
    /// The credentials that each broker had in `ottla.scram.initial.users` at its last start.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub listed: BTreeMap<BrokerId, BTreeMap<ScramMechanism, ScramCredential>>,
    /// The credentials from that key that a change of it has replaced. The key cannot bring them back.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub retired: BTreeMap<ScramMechanism, Vec<ScramCredential>>,
}

/// All SCRAM users of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScramUsers {
    /// The users by name.
    pub users: BTreeMap<String, ScramUser>,
    /// The key from which all nodes derive the same decoy salt for an unknown user (guarantee
    /// `access-control`).
    pub decoy_key: Option<SecretBytes>,
}

impl ScramUsers {
    /// Returns whether the cluster has never had a SCRAM user.
    pub fn is_unused(&self) -> bool {
        self.users.is_empty() && self.decoy_key.is_none()
    }
}

//! The identity of a controller in the quorum.

use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_types::BrokerId;

/// A raft node id, like KRaft's replica key. It includes the directory id, so a node with a new
/// disk cannot vote or acknowledge in place of its predecessor (guarantee `unique-node-identity`).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct ReplicaKey {
    /// The controller's `node.id`.
    pub(crate) node_id: BrokerId,
    /// A random id generated when the store was created.
    pub(crate) directory_id: Uuid,
}

impl ReplicaKey {
    /// Reads a key from the fields of a gRPC message.
    pub(crate) fn parse(node_id: i32, directory_id: &[u8]) -> Result<ReplicaKey, tonic::Status> {
        let directory_id = ottla_rpc::convert::uuid(directory_id, "directory_id")
            .map_err(|error| tonic::Status::invalid_argument(error.to_string()))?;
        Ok(ReplicaKey {
            node_id: BrokerId(node_id),
            directory_id,
        })
    }
}

impl fmt::Display for ReplicaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.node_id, self.directory_id.simple())
    }
}

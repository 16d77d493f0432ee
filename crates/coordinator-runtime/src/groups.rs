//! The group coordinator as an instance of the runtime, on the topic `__consumer_offsets`.

mod calls;
mod config;
mod machine;
mod topics;

use ottla_coordinator::Coordinator;

use crate::{handle::Handle, service::Service};

pub use self::{
    calls::{DeleteGroup, DeleteOffsets, DescribeGroup, JoinGroup, TxnCommit},
    config::{GroupsConfig, OFFSETS_TOPIC},
    machine::GroupMetrics,
};
pub use ottla_coordinator::{
    CommitPartition, CommitRequest, CommitTopic, CommittedOffset, CommittedTopic, DeletedOffset,
    DescribedMember, FetchOffsetsRequest, FetchedOffset, FetchedTopic, GenerationId,
    GroupDescription, GroupError, GroupListing, GroupState, HeartbeatRequest, JoinRequest, Joined,
    JoinedMember, LeaveRequest, LeavingMember, Protocol, SyncRequest, Synced, check_group_id,
};

/// The running group coordinator of one broker.
pub type Groups = Service<Coordinator>;

/// A handle to the group coordinator of one broker.
pub type GroupsHandle = Handle<Coordinator>;

impl GroupsHandle {
    /// Lists the groups that this broker coordinates.
    ///
    /// # Errors
    /// See [`Handle::scan`].
    pub async fn list(&self) -> Result<Vec<GroupListing>, GroupError> {
        self.scan(|groups| groups.list().collect()).await
    }
}

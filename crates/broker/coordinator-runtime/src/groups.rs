//! The group coordinator as an instance of the runtime, on the topic `__consumer_offsets`.

mod calls;
mod config;
mod events;
mod machine;
mod share_calls;
mod topics;

use ottla_coordinator::Coordinator;

use crate::{
    handle::{Handle, Rows},
    service::Service,
};

pub use self::{
    calls::{
        DeleteGroup, DeleteOffsets, DescribeGroup, DescribeMembership, JoinGroup, MirroredCommit,
        StreamsHeartbeat, TxnCommit,
    },
    config::{GroupsConfig, OFFSETS_TOPIC},
    machine::GroupMetrics,
    share_calls::{
        AlterShareOffsets, DeleteShareOffsets, DescribeShareOffsets, HighestShareOffsets,
        MirroredShares,
    },
    topics::ImageTopics,
};
pub use ottla_coordinator::{
    Assigned, Assignor, ClassicState, CommitPartition, CommitRequest, CommitTopic, CommittedOffset,
    CommittedTopic, ConsumerRules, DeletedOffset, DescribedMember, FetchOffsetsRequest,
    FetchedOffset, FetchedTopic, GenerationId, GroupDescription, GroupError, GroupListing,
    GroupState, GroupType, HeartbeatRequest, JOIN_EPOCH, JoinRequest, Joined, JoinedMember,
    LEAVE_EPOCH, LeaveRequest, LeavingMember, Member, MemberHeartbeat, MemberSettings, Membership,
    MembershipState, Pattern, Protocol, Role, STATIC_LEAVE_EPOCH, Subscription, SyncRequest,
    Synced, TopicHeartbeat, Unit, Units, check_group_id, streams,
};

/// A broker's group coordinator, which serves the partitions of `__consumer_offsets` that it leads.
pub type Groups = Service<Coordinator>;

/// A cloneable handle through which requests reach this broker's group coordinator.
pub type GroupsHandle = Handle<Coordinator>;

impl GroupsHandle {
    /// Lists the groups that this broker coordinates and that `keep` accepts.
    ///
    /// # Errors
    /// Fails as [`Handle::scan`] does.
    pub async fn list(
        &self,
        keep: impl Fn(&GroupListing) -> bool,
    ) -> Result<Vec<GroupListing>, GroupError> {
        fn rows<'a>(groups: &'a Coordinator, after: Option<&str>) -> Rows<'a, GroupListing> {
            let listings = groups.list_after(after);
            Box::new(listings.map(|listing| (listing.group_id.clone(), listing)))
        }
        let mut kept = Vec::new();
        let visit = |_, listing| kept.extend(Some(listing).filter(&keep));
        self.visit_rows(rows, visit).await?;
        Ok(kept)
    }
}

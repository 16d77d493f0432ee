//! The requests and responses of the group coordinator.
//!
//! These types have no wire sentinels: an empty member id or a generation of -1 is `None` here.

use bytes::Bytes;

use ottla_types::{LeaderEpoch, PartitionIndex};

use crate::{ClassicState, CommittedOffset, GenerationId, GroupError, GroupState, GroupType};

/// An assignment protocol that a member supports, with the member's metadata for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// The protocol name, for example `range`.
    pub name: String,
    /// The subscription, opaque to the coordinator.
    pub metadata: Bytes,
}

/// A JoinGroup request, with which a member of the classic protocol enters the next generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRequest {
    pub group_id: String,
    /// The member id that the coordinator assigned; `None` on the first join.
    pub member_id: Option<String>,
    /// `group.instance.id` of a static member.
    pub group_instance_id: Option<String>,
    /// The `client.id`, used as the prefix of a generated member id.
    pub client_id: String,
    /// The client's address, formatted as `/address`.
    pub client_host: String,
    /// How long the member may go without a heartbeat.
    pub session_timeout_ms: i32,
    /// How long the coordinator waits for the member to rejoin. `None` (JoinGroup v0) means the
    /// session timeout.
    pub rebalance_timeout_ms: Option<i32>,
    /// The protocol type, for example `consumer` or `connect`.
    pub protocol_type: String,
    /// The protocols that the member supports, in order of preference.
    pub protocols: Vec<Protocol>,
    /// Whether a new dynamic member must rejoin with an assigned id before it is admitted
    /// (KIP-394).
    pub member_id_required: bool,
    /// Whether the client understands the `skip_assignment` flag (KIP-814).
    pub skip_assignment_supported: bool,
}

/// A member listed in the group leader's JoinGroup response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<String>,
    /// The member's subscription metadata for the selected protocol.
    pub metadata: Bytes,
}

/// A successful JoinGroup response, which describes the generation that the member has joined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    pub generation: GenerationId,
    pub protocol_type: String,
    /// The selected protocol (assignment strategy).
    pub protocol: String,
    /// The member id of the group leader, which computes the assignment.
    pub leader: String,
    pub member_id: String,
    /// Whether the group leader must keep the existing assignment (KIP-814).
    pub skip_assignment: bool,
    /// All members of the group; empty unless the recipient is the group leader.
    pub members: Vec<JoinedMember>,
}

/// A SyncGroup request, with which a member asks for its assignment. The group leader's request
/// also supplies the assignments of all members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncRequest {
    pub group_id: String,
    pub generation: Option<GenerationId>,
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<String>,
    /// The protocol type, which must match the group's if present.
    pub protocol_type: Option<String>,
    /// The protocol name, which must match the selected one if present.
    pub protocol: Option<String>,
    /// The assignments by member id. Only the group leader sends them.
    pub assignments: Vec<(String, Bytes)>,
}

/// A successful SyncGroup response, which carries the member's own assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synced {
    pub protocol_type: Option<String>,
    /// The selected protocol (assignment strategy).
    pub protocol: Option<String>,
    /// The assignment, opaque to the coordinator.
    pub assignment: Bytes,
}

/// A Heartbeat request of the classic protocol, which keeps a member's session alive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatRequest {
    pub group_id: String,
    /// The generation that the member last joined.
    pub generation: Option<GenerationId>,
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<String>,
}

/// Identifies a member that a LeaveGroup request removes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeavingMember {
    /// The member id; `None` if an admin client removes a static member by instance id.
    pub member_id: Option<String>,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<String>,
}

/// A LeaveGroup request, from a member itself or from an admin client that removes several members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaveRequest {
    pub group_id: String,
    pub members: Vec<LeavingMember>,
}

/// The offset to commit for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitPartition {
    pub partition: PartitionIndex,
    /// The offset of the next record to read, stored as the client sent it.
    pub offset: i64,
    /// The leader epoch of the last consumed record (KIP-320).
    pub leader_epoch: Option<LeaderEpoch>,
    pub metadata: String,
}

/// The offsets to commit for the partitions of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitTopic {
    pub name: String,
    pub partitions: Vec<CommitPartition>,
}

/// The API through which offsets are committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitKind {
    /// OffsetCommit: the offsets take effect once they are replicated.
    Plain,
    /// TxnOffsetCommit: the offsets take effect with the transaction's commit marker.
    Transactional,
    /// Offsets that a mirror copies from its source. They take effect once they are replicated.
    Mirrored,
    /// Offsets that are moved back because they are beyond the end of a truncated log. Unlike
    /// `Plain`, this is accepted from a non-member while the group has members.
    Rewind,
}

/// An OffsetCommit request, or the group's part of a TxnOffsetCommit request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitRequest {
    pub group_id: String,
    /// The generation that the member last joined; `None` for a commit from outside the group.
    pub generation: Option<GenerationId>,
    pub member_id: Option<String>,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<String>,
    /// Whether `generation` may be a member epoch, as from OffsetCommit v9 (KIP-848).
    pub member_epoch_supported: bool,
    /// A retention period for these offsets, which OffsetCommit supports before version 5.
    pub retention_ms: Option<i64>,
    pub topics: Vec<CommitTopic>,
}

/// One topic's part of the response to an offset commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedTopic {
    pub name: String,
    /// The result for each partition, in request order.
    pub partitions: Vec<(PartitionIndex, Result<(), GroupError>)>,
}

/// One group's part of an OffsetFetch request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchOffsetsRequest {
    pub group_id: String,
    /// Member id and epoch of a KIP-848 member; classic groups do not check them.
    pub member: Option<(String, i32)>,
    /// The partitions to fetch offsets for; `None` fetches all of the group's offsets.
    pub topics: Option<Vec<(String, Vec<PartitionIndex>)>>,
    /// Whether to flag offsets that have a pending transactional commit (KIP-447, guarantee
    /// `atomic-transactions`).
    pub require_stable: bool,
}

/// One partition of an OffsetFetch response. `committed` is `None` if the group has no offset for
/// it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedOffset {
    pub partition: PartitionIndex,
    pub committed: Option<CommittedOffset>,
    /// Whether the request set `require_stable` and an open transaction has a pending offset for
    /// this partition.
    pub unstable: bool,
}

/// One topic's part of an OffsetFetch response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedTopic {
    pub name: String,
    pub partitions: Vec<FetchedOffset>,
}

/// One group of a ListGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupListing {
    pub group_id: String,
    /// The protocol type; empty for a group that only stores offsets.
    pub protocol_type: String,
    pub state: GroupState,
    pub group_type: GroupType,
    pub members: usize,
}

/// One member of a group in a DescribeGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    pub client_host: String,
    /// The member's subscription for the selected protocol; empty unless the group is stable.
    pub metadata: Bytes,
    /// The member's encoded assignment; empty unless the group is stable.
    pub assignment: Bytes,
}

/// One group of a DescribeGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDescription {
    pub group_id: String,
    pub state: ClassicState,
    /// The protocol type; empty for a group that only stores offsets.
    pub protocol_type: String,
    /// The chosen protocol; empty unless the group is stable.
    pub protocol: String,
    pub members: Vec<DescribedMember>,
}

//! The states of classic groups and of broker-assigned groups, and their names in the APIs.

use ottla_types::GroupState;

/// The state of a classic group, with Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClassicState {
    Empty,
    /// Waiting for members to join the next generation.
    PreparingRebalance,
    /// The join phase has ended, and the group waits for the leader's assignment.
    CompletingRebalance,
    /// The assignment is committed and available to every member.
    Stable,
    Dead,
}

impl From<ClassicState> for GroupState {
    fn from(state: ClassicState) -> GroupState {
        match state {
            ClassicState::Empty => GroupState::Empty,
            ClassicState::PreparingRebalance => GroupState::PreparingRebalance,
            ClassicState::CompletingRebalance => GroupState::CompletingRebalance,
            ClassicState::Stable => GroupState::Stable,
            ClassicState::Dead => GroupState::Dead,
        }
    }
}

impl ClassicState {
    /// Returns the name that the APIs report.
    pub fn name(self) -> &'static str {
        GroupState::from(self).name()
    }
}

/// The state of a consumer, share or streams group, with Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MembershipState {
    Empty,
    /// A streams group's topics are missing or have the wrong partition counts.
    NotReady,
    /// The target assignment is older than the group's epoch.
    Assigning,
    /// A member has yet to reach its target assignment.
    Reconciling,
    Stable,
}

impl From<MembershipState> for GroupState {
    fn from(state: MembershipState) -> GroupState {
        match state {
            MembershipState::Empty => GroupState::Empty,
            MembershipState::NotReady => GroupState::NotReady,
            MembershipState::Assigning => GroupState::Assigning,
            MembershipState::Reconciling => GroupState::Reconciling,
            MembershipState::Stable => GroupState::Stable,
        }
    }
}

impl MembershipState {
    /// Returns the name that the APIs report.
    pub fn name(self) -> &'static str {
        GroupState::from(self).name()
    }
}

//! Zombie static members: paused processes that were replaced by another with the same
//! `group.instance.id`. They resume heartbeating and must be fenced (G-2).

use ottla_coordinator_runtime::groups::{GenerationId, GroupError, HeartbeatRequest};
use ottla_invariants::Violation;

use crate::{
    groups::{
        GroupMessage,
        members::Stage,
        requests::{Question, Reply},
    },
    params::{Micros, SECOND},
    world::World,
};

/// Interval between a zombie member's heartbeats.
const AGAIN: Micros = SECOND;

/// A zombie: the process that previously used a static member's instance id.
#[derive(Clone, Debug)]
pub(super) struct Former {
    pub(super) member_id: String,
    pub(super) generation: i32,
    /// Time of the zombie member's next heartbeat.
    pub(super) at: Micros,
    /// Request token of the zombie member's last heartbeat.
    pub(super) token: Option<u64>,
}

impl World {
    /// Sends a zombie member's heartbeat, once its replacement has joined the group.
    pub(super) fn replaced_member_wakes(&mut self, member: usize) {
        let (now, token) = (self.now, self.new_id());
        let at = &mut self.groups.members[member];
        let joined = matches!(at.stage, Stage::Joined(_) | Stage::Stable);
        let (Some(node), Some(former)) = (at.coordinator, at.former.as_mut()) else {
            return;
        };
        if !joined || now < former.at {
            return;
        }
        (former.at, former.token) = (now + AGAIN, Some(token));
        let request = HeartbeatRequest {
            group_id: at.group.clone(),
            generation: GenerationId::new(former.generation),
            member_id: former.member_id.clone(),
            group_instance_id: Some(at.name.clone()),
        };
        self.send_to_group(GroupMessage::Ask {
            node,
            member,
            token,
            question: Box::new(Question::Heartbeat(request)),
        });
    }

    /// Handles a response to a zombie member's heartbeat. Returns `false` for any other response.
    pub(super) fn replaced_member_answered(
        &mut self,
        member: usize,
        token: u64,
        reply: &Reply,
    ) -> bool {
        let at = &mut self.groups.members[member];
        let of_token = |former: &mut Former| former.token == Some(token);
        let Some(former) = at.former.take_if(of_token) else {
            return false;
        };
        match reply {
            Reply::Heartbeat(Err(GroupError::FencedInstanceId), _) => {
                self.trace.reach("a static member was fenced");
            }
            Reply::Heartbeat(Ok(()), true) => {
                let (name, group, old) = (&at.name, &at.group, &former.member_id);
                let what =
                    format!("{group}: replaced member {old} of instance {name} was not fenced");
                self.found(vec![Violation::new("G-2", what)]);
            }
            Reply::Heartbeat(
                Ok(())
                | Err(
                    GroupError::NotCoordinator
                    | GroupError::CoordinatorNotAvailable
                    | GroupError::CoordinatorLoadInProgress,
                ),
                _,
            ) => at.former = Some(former),
            _ => {}
        }
        true
    }
}

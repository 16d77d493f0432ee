//! Processes whose place in their group another one of the same instance id has taken while they
//! stood still: they go on as if nothing had happened, and must be told (G-2).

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

/// Until it asks again.
const AGAIN: Micros = SECOND;

/// Who had the member's instance id before.
#[derive(Clone, Debug)]
pub(super) struct Former {
    pub(super) member_id: String,
    pub(super) generation: i32,
    /// It asks its coordinator then.
    pub(super) at: Micros,
    /// What it has asked last.
    pub(super) token: Option<u64>,
}

impl World {
    /// It goes on, once whoever has its place is in a generation.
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

    /// Whether this answers such a process.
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
                let what = format!("{group}: {old} goes on, {name} is somebody else by now");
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

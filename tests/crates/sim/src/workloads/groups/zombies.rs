//! Zombie static members: paused processes that were replaced by another with the same
//! `group.instance.id`. They resume heartbeating and must be fenced (guarantee
//! `one-owner-per-partition`).

use ottla_coordinator_runtime::groups::{GenerationId, GroupError, HeartbeatRequest};
use ottla_invariants::Violation;

use crate::{
    event::{GroupMessage, GroupRequest, Reply},
    params::{Micros, SECOND},
    state::groups::{Stage, Zombie},
    world::World,
};

/// Interval between a zombie member's heartbeats.
const HEARTBEAT_INTERVAL: Micros = SECOND;

impl World {
    /// Sends a zombie member's heartbeat, once its replacement has joined the group.
    pub(super) fn zombie_tick(&mut self, member: usize) {
        let now = self.now;
        let token = self.new_id();
        let at = &mut self.groups.members[member];
        let joined = matches!(at.stage, Stage::Joined(_) | Stage::Stable);
        let (Some(node), Some(zombie)) = (at.coordinator, at.zombie.as_mut()) else {
            return;
        };
        if !joined || now < zombie.at {
            return;
        }
        zombie.at = now + HEARTBEAT_INTERVAL;
        zombie.token = Some(token);
        let request = HeartbeatRequest {
            group_id: at.group.clone(),
            generation: GenerationId::new(zombie.generation),
            member_id: zombie.member_id.clone(),
            group_instance_id: Some(at.name.clone()),
        };
        self.send_to_group(GroupMessage::Request {
            node,
            member,
            token,
            request: Box::new(GroupRequest::Heartbeat(request)),
        });
    }

    /// Handles a response to a zombie member's heartbeat. Returns `false` for any other response.
    pub(super) fn on_zombie_response(&mut self, member: usize, token: u64, reply: &Reply) -> bool {
        let at = &mut self.groups.members[member];
        let of_token = |zombie: &mut Zombie| zombie.token == Some(token);
        let Some(zombie) = at.zombie.take_if(of_token) else {
            return false;
        };
        match reply {
            Reply::Heartbeat(Err(GroupError::FencedInstanceId), _) => {
                self.trace.reach("a static member was fenced");
            }
            Reply::Heartbeat(Ok(()), true) => {
                let name = &at.name;
                let group = &at.group;
                let old = &zombie.member_id;
                let message =
                    format!("{group}: replaced member {old} of instance {name} was not fenced");
                self.found(vec![Violation::new("one-owner-per-partition", message)]);
            }
            Reply::Heartbeat(
                Ok(())
                | Err(
                    GroupError::NotCoordinator
                    | GroupError::CoordinatorNotAvailable
                    | GroupError::CoordinatorLoadInProgress,
                ),
                _,
            ) => at.zombie = Some(zombie),
            _ => {}
        }
        true
    }
}

//! The group heartbeat path.

use anyhow::Result;
use bytes::Bytes;

use ottla_coordinator::{
    Coordinator, GenerationId, GroupMetadataValue, GroupRules, HeartbeatRequest, MemberMetadata,
    Now, OffsetsRecord,
};
use ottla_types::MonotonicMs;

use super::{Iteration, produce::NOW};

const MEMBERS: usize = 100;

pub(super) fn heartbeat() -> Result<Iteration> {
    let now = Now {
        monotonic: MonotonicMs(1_000),
        wall: NOW,
        uncertainty_ms: 0,
    };
    let members = (0..MEMBERS).map(|number| MemberMetadata {
        member_id: format!("member-{number:03}"),
        group_instance_id: None,
        client_id: "client".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        rebalance_timeout_ms: 300_000,
        session_timeout_ms: 45_000,
        subscription: Bytes::new(),
        assignment: Bytes::new(),
    });
    let value = GroupMetadataValue {
        protocol_type: "consumer".to_owned(),
        generation: GenerationId(1),
        protocol: Some("range".to_owned()),
        leader: Some("member-000".to_owned()),
        current_state_timestamp: Some(NOW),
        members: members.collect(),
    };
    let group_id = "billing".to_owned();
    let mut coordinator = Coordinator::new(GroupRules::default());
    let record = OffsetsRecord::Group {
        group_id: group_id.clone(),
        value: Some(value),
    };
    coordinator.apply(now, record);
    coordinator.activate(now);
    let request = HeartbeatRequest {
        group_id,
        generation: Some(GenerationId(1)),
        member_id: "member-050".to_owned(),
        group_instance_id: None,
    };
    Ok(Box::new(move || {
        coordinator.heartbeat(now, &request)?;
        Ok(())
    }))
}

//! Records the events of groups and transactions: joins, assignments, departures and failed
//! commits.
//!
//! # Invariant
//! Group and transaction events only explain findings and never cause them, so a message that
//! cannot be decoded is skipped.

use bytes::Bytes;
use ottla_client::decode_assignment;
use ottla_wire::{
    Api, ErrorCode, Request, decode_request, decode_response,
    messages::{
        ConsumerGroupHeartbeatRequest, EndTxnRequest, HeartbeatRequest, InitProducerIdRequest,
        JoinGroupRequest, LeaveGroupRequest, StreamsGroupHeartbeatRequest, SyncGroupRequest,
    },
};

use super::{
    error_codes,
    recorder::{Pending, Recorder},
};
use crate::{
    clock::RunMs,
    history::{Actor, EventKind, error_name},
};

/// The kind and the text of an event.
struct Description(EventKind, String);

impl Recorder {
    pub(super) fn record_request_event(&mut self, request: &Pending, body: &Bytes) {
        let is_stopping = || self.history.ending_of(request.client).is_some();
        if let Some(Description(kind, text)) = describe_request(request, body, &is_stopping) {
            let actor = Actor::Client(request.client);
            self.history.record(request.sent_ms, actor, kind, text);
        }
    }

    pub(super) fn record_response_event(&mut self, request: &Pending, body: &Bytes, now: RunMs) {
        if let Some(Description(kind, text)) = self.describe_response(request, body) {
            let actor = Actor::Client(request.client);
            self.history.record(now, actor, kind, text);
        }
    }

    fn describe_response(&self, request: &Pending, body: &Bytes) -> Option<Description> {
        let api = request.api?;
        let code = match api {
            Api::SyncGroup => {
                let sync = response::<SyncGroupRequest>(request, body)?;
                if sync.error_code == 0 {
                    return classic_assignment(sync.assignment);
                }
                sync.error_code
            }
            Api::ConsumerGroupHeartbeat => {
                let heartbeat = response::<ConsumerGroupHeartbeatRequest>(request, body)?;
                if let Some(assigned) = heartbeat.assignment {
                    return Some(assignment(assigned.topic_partitions.iter().map(|topic| {
                        let name = self.topic_names.get(&topic.topic_id.as_u128());
                        let name = name.map_or("a topic", |name| name);
                        format!("{name} {:?}", topic.partitions)
                    })));
                }
                heartbeat.error_code
            }
            Api::StreamsGroupHeartbeat => {
                let heartbeat = response::<StreamsGroupHeartbeatRequest>(request, body)?;
                if let Some(active) = heartbeat.active_tasks {
                    return Some(assignment(active.iter().map(|tasks| {
                        format!(
                            "subtopology {} {:?}",
                            tasks.subtopology_id, tasks.partitions
                        )
                    })));
                }
                heartbeat.error_code
            }
            Api::JoinGroup => response::<JoinGroupRequest>(request, body)?.error_code,
            Api::Heartbeat => response::<HeartbeatRequest>(request, body)?.error_code,
            Api::OffsetCommit | Api::TxnOffsetCommit | Api::EndTxn => {
                error_codes::first_error(request, body)?
            }
            _ => return None,
        };
        // MEMBER_ID_REQUIRED is no error: every new member is asked to join again with its assigned
        // id (KIP-394).
        if code == 0 || code == ErrorCode::MemberIdRequired.code() {
            return None;
        }
        let text = format!("gets {} for its {}", error_name(code), api.name());
        Some(Description(EventKind::Error, text))
    }
}

/// Describes a request that is an event of a group or transaction. `is_stopping` returns whether
/// the client's instance has been asked to end.
fn describe_request(
    request: &Pending,
    body: &Bytes,
    is_stopping: &dyn Fn() -> bool,
) -> Option<Description> {
    // Only some clients send their reason for leaving a group (KIP-800), so it is guessed for the
    // rest.
    let departure = |group: &str, reason: Option<&str>| {
        let reason = match reason {
            Some(reason) => reason,
            None if is_stopping() => "it is shutting down",
            None => "it was closed, or has not polled for max.poll.interval.ms",
        };
        Description(EventKind::Leave, format!("leaves group {group}: {reason}"))
    };
    // A heartbeat with member epoch 0 joins the group, and a heartbeat with a negative epoch leaves
    // it (KIP-848).
    let membership_change = |group: &str, member_epoch: i32| match member_epoch {
        ..0 => Some(departure(group, None)),
        0 => Some(Description(
            EventKind::Join,
            format!("asks to join group {group}"),
        )),
        1.. => None,
    };

    match request.api? {
        Api::JoinGroup => {
            let join: JoinGroupRequest = decode(request, body)?;
            let text = format!(
                "asks to join group {}, with a session timeout of {} ms and a rebalance timeout of {} ms",
                join.group_id.as_str(),
                join.session_timeout_ms,
                join.rebalance_timeout_ms
            );
            Some(Description(EventKind::Join, text))
        }
        Api::LeaveGroup => {
            let leave: LeaveGroupRequest = decode(request, body)?;
            let reason = leave
                .members
                .first()
                .and_then(|member| member.reason.as_deref());
            Some(departure(&leave.group_id, reason))
        }
        Api::ConsumerGroupHeartbeat => {
            let heartbeat: ConsumerGroupHeartbeatRequest = decode(request, body)?;
            membership_change(&heartbeat.group_id, heartbeat.member_epoch)
        }
        Api::StreamsGroupHeartbeat => {
            let heartbeat: StreamsGroupHeartbeatRequest = decode(request, body)?;
            membership_change(&heartbeat.group_id, heartbeat.member_epoch)
        }
        Api::InitProducerId => {
            let id = decode::<InitProducerIdRequest>(request, body)?.transactional_id?;
            let text = format!("initializes the transactional id {}", id.as_str());
            Some(Description(EventKind::Join, text))
        }
        Api::EndTxn if decode::<EndTxnRequest>(request, body)?.committed => Some(Description(
            EventKind::TransactionCommit,
            "commits its transaction".to_owned(),
        )),
        Api::EndTxn => Some(Description(
            EventKind::TransactionAbort,
            "aborts its transaction".to_owned(),
        )),
        _ => None,
    }
}

fn classic_assignment(bytes: Bytes) -> Option<Description> {
    let partitions = decode_assignment(bytes).ok()?;
    let topics = partitions.chunk_by(|a, b| a.topic == b.topic);
    Some(assignment(topics.map(|partitions| {
        let indexes = Vec::from_iter(partitions.iter().map(|assigned| assigned.partition));
        format!("{} {indexes:?}", partitions[0].topic)
    })))
}

fn assignment(topics: impl Iterator<Item = String>) -> Description {
    let text = match Vec::from_iter(topics).join(", ").as_str() {
        "" => "is assigned no partition".to_owned(),
        list => format!("is assigned {list}"),
    };
    Description(EventKind::Assignment, text)
}

fn decode<R: Request>(request: &Pending, body: &Bytes) -> Option<R> {
    decode_request(request.version, body.clone()).ok()
}

fn response<R: Request>(request: &Pending, body: &Bytes) -> Option<R::Response> {
    decode_response::<R>(request.version, body.clone()).ok()
}

//! Collects the partitions of a ShareFetch response.

use std::collections::BTreeMap;

use uuid::Uuid;

use ottla_coordinator_runtime::share::{Acquired, PartitionError, PartitionOutcome};
use ottla_types::PartitionId;
use ottla_wire::{
    ErrorCode, ShareFetchResponse, SharePartitionResponse,
    messages::share_fetch_response::AcquiredRecords,
};

use crate::{
    context::RequestContext,
    handlers::fetch::wire_records,
    outbox::File,
    translate::{
        Rejection, error_code,
        leader_hint::{current_leader, node_endpoints},
    },
};

#[derive(Default)]
pub(super) struct Rows(BTreeMap<Uuid, BTreeMap<i32, SharePartitionResponse<File>>>);

impl Rows {
    /// Returns a partition's row, which is added if it is missing.
    pub(super) fn row(&mut self, topic_id: Uuid, index: i32) -> &mut SharePartitionResponse<File> {
        let rows = self.0.entry(topic_id).or_default();
        rows.entry(index)
            .or_insert_with(|| SharePartitionResponse::new(index))
    }

    pub(super) fn into_response(
        mut self,
        cx: &RequestContext,
        lock_ms: u64,
        outcomes: BTreeMap<PartitionId, PartitionOutcome>,
    ) -> ShareFetchResponse<File> {
        let image = cx.image();
        let mut leaders = Vec::new();
        for (id, outcome) in outcomes {
            let row = self.row(id.topic_id.uuid(), id.partition.get());
            if let Some(Err(error)) = outcome.acknowledged {
                row.acknowledge_error = Some(rejection(&error).into_parts());
            }
            match outcome.fetched {
                Some(Ok(delivery)) => {
                    row.records = wire_records(delivery.records);
                    row.acquired = delivery.acquired.iter().map(acquired).collect();
                }
                Some(Err(error)) => row.fetch_error = Some(rejection(&error).into_parts()),
                None => {}
            }
            let mut errors = row.fetch_error.iter().chain(&row.acknowledge_error);
            if errors.any(|(code, _)| *code == ErrorCode::NotLeaderOrFollower)
                && let Some(leader) = current_leader(&image, id, None)
            {
                row.current_leader = leader;
                leaders.push(leader.leader_id);
            }
        }
        let topics = self
            .0
            .into_iter()
            .map(|(topic_id, rows)| (topic_id, rows.into_values().collect()));
        ShareFetchResponse {
            error: None,
            acquisition_lock_timeout_ms: i32::try_from(lock_ms).unwrap_or(i32::MAX),
            topics: topics.collect(),
            node_endpoints: node_endpoints(&image, &cx.peer.listener, leaders),
        }
    }
}

fn acquired(acquired: &Acquired) -> AcquiredRecords {
    AcquiredRecords::default()
        .with_first_offset(acquired.offsets.start.get())
        .with_last_offset(acquired.offsets.end.get() - 1)
        .with_delivery_count(acquired.delivery_count.into())
}

fn rejection(error: &PartitionError) -> Rejection {
    match error {
        // The code needs no adapting to the API version: every share consumer knows all of Fetch's
        // error codes.
        PartitionError::Log(error) => Rejection::new(error_code::fetch(error), error),
        PartitionError::Share(error) => Rejection::new(error_code::share(*error), error),
    }
}

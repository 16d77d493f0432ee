//! A member of the consumer group, which commits what it has polled.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_client::RebalanceEvent;
use ottla_verifier::format::{Change, Line, Op};
use tokio::time::Instant;

use super::{
    Load,
    history::{place, places},
    read::{CLOSE_TIMEOUT, moved, poll, subscribe},
};
use crate::error::Result;

/// A commit that takes this long may have been retried, and its first attempt may still arrive
/// later on the abandoned connection.
const SLOW_COMMIT: Duration = Duration::from_millis(400);

pub(super) async fn consume(load: Arc<Load>, process: &'static str) -> Result {
    let history = &load.history;
    let group = load.names.group.as_str();
    let mut consumer = subscribe(&load, process, process, group).await?;
    let mut committed = BTreeMap::new();
    while load.keeps_reading(200).await {
        for event in poll(history, process, &mut consumer).await?.events {
            // Record a revocation as a loss of the partitions, because the consumer may notice it
            // only after its session has expired.
            let change = match event {
                RebalanceEvent::Assigned(_) => Change::Assigned,
                RebalanceEvent::Revoked(_) | RebalanceEvent::Lost(_) => Change::Lost,
            };
            let ownership = Line {
                group: Some(group.into()),
                change: Some(change),
                ..places(moved(&event).iter().map(place))
            };
            history.note(process, Op::Ownership, ownership)?;
            committed.clear();
        }
        let mut positions = consumer.positions();
        let assignment = consumer.assignment();
        positions.retain(|partition, _| assignment.contains(partition));
        if positions.is_empty() || positions == committed {
            continue;
        }
        let offsets = positions.iter();
        let request = Line {
            group: Some(group.into()),
            ..places(offsets.map(|(at, next)| place(at).at(next.offset.unsigned_abs())))
        };
        let began = Instant::now();
        let commit = history.invoke(process, Op::CommitOffset, request.clone())?;
        if let Err(error) = consumer.commit_offsets(&positions).await {
            commit.unknown(error)?;
            continue;
        }
        commit.ok(Line::default())?;
        if began.elapsed() > SLOW_COMMIT {
            let attempt = history.invoke(process, Op::CommitOffset, request)?;
            attempt.unknown(
                "an earlier attempt may still arrive (guarantee committed-offsets-survive)",
            )?;
        }
        committed = positions;
    }
    consumer.close(CLOSE_TIMEOUT).await;
    Ok(())
}

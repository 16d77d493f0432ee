//! Reads the groups and transactions of a restore point from the topics of their coordinators.

use bytes::Bytes;

use ottla_bucket::{Bucket, BucketError, Point};
use ottla_coordinator::{ReplayError, SourceState, StateTopic};
use ottla_records::{BatchHeader, batches};
use ottla_types::PartitionId;

use super::records::{self, Cursor, Sink};

const STATE_BYTES_MAX: usize = 256 << 20;

/// Returns the coordinator state that these topics have in a restore point, after completing the
/// transactions that were already decided.
pub(super) async fn state(
    bucket: &Bucket,
    point: &Point,
    topics: &[StateTopic],
) -> Result<SourceState, BucketError> {
    let mut state = SourceState::default();
    for &topic in topics {
        replay(bucket, point, topic, |_, header, batch| {
            state.shrink_to(STATE_BYTES_MAX);
            state.apply(topic, header, batch)
        })
        .await?;
    }
    state.finish();
    Ok(state)
}

/// Visits all batches of a topic, those of each partition in order.
pub(super) async fn replay(
    bucket: &Bucket,
    point: &Point,
    topic: StateTopic,
    visit: impl FnMut(PartitionId, &BatchHeader, &[u8]) -> Result<(), ReplayError> + Send,
) -> Result<(), BucketError> {
    let topic_id = point.image.topic_ids.get(topic.name());
    let mut replay = Replay { visit, error: None };
    for part in &point.parts {
        let own = part
            .partitions
            .iter()
            .filter(|partition| Some(&partition.id.topic_id) == topic_id);
        let mut cursors = own
            .map(|partition| (partition.id, Cursor::new(*partition, true)))
            .collect();
        records::read(bucket, part, &mut cursors, &mut replay)
            .await
            .pop()
            .map_or(Ok(()), Err)?;
    }
    replay.error.map_or(Ok(()), |error| {
        Err(BucketError::corrupt(topic.name(), error))
    })
}

struct Replay<F> {
    visit: F,
    error: Option<ReplayError>,
}

#[async_trait::async_trait]
impl<F: FnMut(PartitionId, &BatchHeader, &[u8]) -> Result<(), ReplayError> + Send> Sink
    for Replay<F>
{
    async fn accept(&mut self, id: PartitionId, records: Bytes) -> bool {
        let visited = batches(&records)
            .map_while(Result::ok)
            .try_for_each(|(header, batch)| (self.visit)(id, &header, batch));
        self.error = self.error.take().or(visited.err());
        self.error.is_none()
    }
}

//! Validates acknowledgement batches and converts them to offset ranges.

use std::collections::BTreeMap;

use uuid::Uuid;

use ottla_coordinator_runtime::share::{AckBatch, AckType};
use ottla_types::Offset;
use ottla_wire::{
    ErrorCode,
    messages::{ShareFetchRequest, share_fetch_request::AcknowledgementBatch},
};

use crate::translate::{Rejection, reject};

/// Maximum number of offset ranges in one request. A range takes 24 bytes of memory, but may take
/// only one byte on the wire.
const RANGES_MAX: usize = 100_000;

type Parsed = Result<Vec<AckBatch>, Rejection>;

/// Returns the acknowledgements of each topic id and partition that has any.
pub(super) fn parse(request: &ShareFetchRequest) -> BTreeMap<(Uuid, i32), Parsed> {
    let mut all = BTreeMap::new();
    let mut budget = RANGES_MAX;
    for topic in &request.topics {
        for partition in &topic.partitions {
            for batch in &partition.acknowledgement_batches {
                let parsed: &mut Parsed = all
                    .entry((topic.topic_id, partition.partition_index))
                    .or_insert(Ok(Vec::new()));
                if let Ok(acks) = parsed
                    && let Err(reason) = append(acks, batch, request.is_renew_ack, &mut budget)
                {
                    *parsed = reject(ErrorCode::InvalidRequest, reason);
                }
            }
        }
    }
    all
}

/// Why the acknowledgements of a partition are malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum AckError {
    #[error("acknowledgement batches must be ascending and disjoint")]
    OutOfOrder,
    #[error("a batch needs one acknowledgement type, or one for each offset")]
    WrongTypeCount,
    #[error("invalid acknowledgement type")]
    UnknownType,
    #[error("the request has too many acknowledgements")]
    TooMany,
}

fn append(
    acks: &mut Vec<AckBatch>,
    batch: &AcknowledgementBatch,
    may_renew: bool,
    budget: &mut usize,
) -> Result<(), AckError> {
    let previous_end = acks.last().map_or(0, |(offsets, _)| offsets.end.get());
    let bounds = [
        previous_end,
        batch.first_offset,
        batch.last_offset,
        i64::MAX - 1,
    ];
    if !bounds.is_sorted() {
        return Err(AckError::OutOfOrder);
    }
    let offsets = batch.last_offset - batch.first_offset + 1;
    let offsets_per_type = match batch.acknowledge_types.len() {
        1 => offsets,
        types if i64::try_from(types) == Ok(offsets) => 1,
        _ => return Err(AckError::WrongTypeCount),
    };
    let mut start = Offset::saturating(batch.first_offset);
    for code in &batch.acknowledge_types {
        let ack = match code {
            0 => AckType::Gap,
            1 => AckType::Accept,
            2 => AckType::Release,
            3 => AckType::Reject,
            4 if may_renew => AckType::Renew,
            _ => return Err(AckError::UnknownType),
        };
        let end = start.plus(offsets_per_type);
        match acks.last_mut() {
            Some((last, last_ack)) if (last.end, *last_ack) == (start, ack) => last.end = end,
            _ => {
                *budget = budget.checked_sub(1).ok_or(AckError::TooMany)?;
                acks.push((start..end, ack));
            }
        }
        start = end;
    }
    Ok(())
}

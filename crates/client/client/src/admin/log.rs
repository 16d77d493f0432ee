//! Single reads and conditional appends, for programs that manage their own offsets.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use tokio::time::Instant;

use ottla_records::{BatchBuilder, Record, batches};
use ottla_wire::{
    EXPECTED_OFFSET_TAG, ErrorCode, Request,
    messages::{
        ProduceRequest,
        fetch_response::PartitionData,
        produce_request::{PartitionProduceData, TopicProduceData},
    },
};

use super::{
    Admin, AdminError, BrokerError,
    replica_log::{LAST_BY_NAME, fetch_request},
};
use crate::{
    consumer::{
        ConsumerRecord,
        decode::{decode, visit_records},
    },
    error::check,
    leaders::{PartitionError, query_leaders_capped, wire_name},
    metadata::TopicPartition,
    offsets::IsolationLevel,
};

const READ_BYTES: i32 = 1 << 20;
const READ_WAIT_MS: i32 = 100;
/// Maximum size of a decompressed batch.
const BATCH_BYTES_MAX: usize = 128 << 20;

/// The undecoded result of one fetch.
#[derive(Clone, Debug)]
pub struct FetchedBatches {
    /// Consecutive record batches. The last one may be incomplete.
    pub bytes: Bytes,
    /// The aborted transactions, whose records must be skipped, as `(producer id, first offset)`.
    pub aborted: Vec<(i64, i64)>,
}

impl FetchedBatches {
    fn new(row: PartitionData) -> FetchedBatches {
        let aborted = row.aborted_transactions.iter().flatten();
        FetchedBatches {
            aborted: aborted
                .map(|txn| (txn.producer_id.0, txn.first_offset))
                .collect(),
            bytes: row.records.unwrap_or_default(),
        }
    }

    /// Returns the offset after the last complete batch.
    ///
    /// # Errors
    /// CORRUPT_MESSAGE if there is no complete batch.
    pub fn end_offset(&self) -> Result<i64, BrokerError> {
        let last = batches(&self.bytes).map_while(Result::ok).last();
        let (header, _) = last.ok_or_else(|| corrupt("the response has no complete batch"))?;
        Ok(header.last_offset().get() + 1)
    }

    /// Calls `visit` for each record in `offsets`, except control and aborted records. Decompresses
    /// one batch at a time.
    ///
    /// # Errors
    /// CORRUPT_MESSAGE at the first batch that is damaged or exceeds 128 MiB. The records before it
    /// have been visited.
    pub fn for_each(
        &self,
        offsets: Range<i64>,
        mut visit: impl FnMut(&Record<'_>),
    ) -> Result<(), BrokerError> {
        visit_records(
            &self.bytes,
            offsets,
            &self.aborted,
            BATCH_BYTES_MAX,
            &mut visit,
        )
        .map_err(corrupt)
    }
}

fn corrupt(reason: impl ToString) -> BrokerError {
    BrokerError {
        code: ErrorCode::CorruptMessage,
        message: Some(reason.to_string()),
    }
}

impl Admin {
    /// Fetches up to `bytes_max`, but at least one batch, from an offset below the end of the log.
    ///
    /// # Errors
    /// The offset is out of range, or no leader returned data in time.
    pub async fn fetch_batches(
        &self,
        partition: &TopicPartition,
        offset: i64,
        bytes_max: i32,
        isolation: IsolationLevel,
    ) -> Result<FetchedBatches, AdminError> {
        let request =
            fetch_request(partition, offset, bytes_max).with_isolation_level(isolation.to_wire());
        let fetching = self.send_to_leader(partition, request, |mut response| {
            let row = response.responses.pop()?.partitions.pop()?;
            match check(row.error_code).map(|()| FetchedBatches::new(row)) {
                // Retry an empty response. It is temporary: the client is throttled, or a new
                // leader's high watermark has not caught up yet.
                Ok(fetched) if fetched.bytes.is_empty() => None,
                result => Some(result),
            }
        });
        Ok(fetching.await?)
    }

    /// Reads about 1 MiB of committed records from `offset` on, and returns them with the offset
    /// to read next. At the end of the log it waits up to 100 ms.
    ///
    /// # Errors
    /// The offset is out of range, a batch is corrupt, or no leader responded in time.
    pub async fn read_log(
        &self,
        partition: &TopicPartition,
        offset: i64,
    ) -> Result<(Vec<ConsumerRecord>, i64), AdminError> {
        let request = fetch_request(partition, offset, READ_BYTES)
            .with_isolation_level(IsolationLevel::ReadCommitted.to_wire())
            .with_min_bytes(1)
            .with_max_wait_ms(READ_WAIT_MS);
        let row = self
            .send_to_leader(partition, request, |mut response| {
                let row = response.responses.pop()?.partitions.pop()?;
                Some(check(row.error_code).map(|()| row))
            })
            .await?;
        let FetchedBatches { bytes, aborted } = FetchedBatches::new(row);
        let decoded = decode(
            partition,
            &bytes,
            offset..i64::MAX,
            Some(&aborted),
            BATCH_BYTES_MAX,
        )
        .map_err(corrupt)?;
        Ok((
            decoded.records,
            decoded.next.map_or(offset, |(next, _)| next),
        ))
    }

    /// Appends `(key, value)` records atomically with acks=all, but only if the log ends at
    /// `offset`. Returns false if another writer's record was committed there. Only Ottla checks
    /// the condition.
    ///
    /// Every record gets the header `header_key`. `header_value` must be unique to this call,
    /// because after a lost response it distinguishes this call's records from another writer's.
    ///
    /// # Errors
    /// The leader rejected the batch, or the call timed out and the outcome is unknown.
    pub async fn append_at(
        &self,
        partition: &TopicPartition,
        offset: i64,
        records: &[(Vec<u8>, Option<Vec<u8>>)],
        header_key: &str,
        header_value: &[u8],
    ) -> Result<bool, AdminError> {
        let deadline = self.deadline();
        let now = crate::clock::wall_clock_ms();
        let mut batch = BatchBuilder::new(now);
        for (key, value) in records {
            if !batch.push(
                now,
                Some(key),
                value.as_deref(),
                &[(header_key, Some(header_value))],
            ) {
                return Err(PartitionError::Rejected(ErrorCode::MessageTooLarge).into());
            }
        }
        let data = PartitionProduceData::default()
            .with_index(partition.partition)
            .with_records(Some(batch.build().freeze()));
        let topic = TopicProduceData::default()
            .with_name(wire_name(&partition.topic))
            .with_partition_data(vec![data]);
        let mut request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(self.timeout_ms())
            .with_topic_data(vec![topic]);
        request.unknown_tagged_fields.insert(
            EXPECTED_OFFSET_TAG.into(),
            Bytes::copy_from_slice(&offset.to_be_bytes()),
        );
        while Instant::now() < deadline {
            let appended = self.send_to_leader(partition, request.clone(), |mut response| {
                let row = response.responses.pop()?.partition_responses.pop()?;
                Some(match check(row.error_code) {
                    Err(ErrorCode::OffsetOutOfRange) => Ok(false),
                    result => result.map(|()| row.base_offset == offset),
                })
            });
            if appended.await? {
                return Ok(true);
            }
            // The log did not end at `offset`. The batch there may be from an earlier attempt of
            // this call, so read it once it is committed. If it is truncated instead, append again.
            let (found, next) = self.read_log(partition, offset).await?;
            if next > offset {
                let first = found.first().and_then(|record| record.headers.first());
                return Ok(first.is_some_and(|(_, value)| value.as_deref() == Some(header_value)));
            }
        }
        Err(AdminError::TimedOut(None))
    }

    /// Sends a request that is safe to repeat to the partition's leader, with retries.
    async fn send_to_leader<R: Request + Clone, T>(
        &self,
        partition: &TopicPartition,
        request: R,
        read: impl Fn(R::Response) -> Option<Result<T, ErrorCode>>,
    ) -> Result<T, PartitionError> {
        let queries = BTreeMap::from([(partition.clone(), ())]);
        let read =
            |response| Vec::from_iter(read(response).map(|result| (partition.clone(), result)));
        let mut results = query_leaders_capped(
            &self.cluster,
            queries,
            LAST_BY_NAME,
            self.deadline(),
            |_, _| request.clone(),
            read,
        )
        .await;
        results
            .remove(partition)
            .unwrap_or(Err(PartitionError::TimedOut(None)))
    }
}

//! Decodes fetched batches: checks CRCs, decompresses, and skips control and aborted records.

use std::{borrow::Cow, collections::BTreeSet, ops::Range};

use bytes::Bytes;

use ottla_records::{
    BATCH_OVERHEAD, BatchError, BatchHeader, Codec, ControlType, Record, RecordIter, batches,
    check_crc, control_type, decompress,
};

use super::record::ConsumerRecord;
use crate::metadata::TopicPartition;

/// The decoded records of one partition in a fetch response.
#[derive(Debug, Default)]
pub(crate) struct Decoded {
    pub(crate) records: Vec<ConsumerRecord>,
    /// The next fetch offset and the last batch's leader epoch; `None` if there was no complete
    /// batch.
    pub(crate) next: Option<(i64, i32)>,
}

/// A fetched batch that cannot be decoded.
#[derive(Clone, Debug, thiserror::Error)]
#[error("batch at offset {offset}: {error}")]
pub(crate) struct Corrupt {
    pub(crate) offset: i64,
    pub(crate) error: BatchError,
}

/// Decodes the records in `offsets`. For `read_committed`, `aborted` lists the aborted
/// transactions as `(producer id, first offset)`.
///
/// # Errors
/// Fails if the first batch is corrupt. If a later batch is corrupt, returns the records before
/// that batch, and the next fetch reports the error.
pub(crate) fn decode(
    partition: &TopicPartition,
    bytes: &Bytes,
    offsets: Range<i64>,
    aborted: Option<&[(i64, i64)]>,
    batch_bytes_max: usize,
) -> Result<Decoded, Corrupt> {
    let mut records = Vec::new();
    let mut next = None;
    let visit = |header: &BatchHeader, batch: &[u8]| {
        let body = match body_of(header, batch, batch_bytes_max)? {
            Cow::Borrowed(body) => bytes.slice_ref(body),
            Cow::Owned(body) => body.into(),
        };
        let share = |field: &[u8]| body.slice_ref(field);
        let epoch = header.partition_leader_epoch;
        for record in RecordIter::new(header, &body) {
            let record = record?;
            if !offsets.contains(&record.offset) {
                continue;
            }
            let headers = record.headers.iter();
            records.push(ConsumerRecord {
                partition: partition.clone(),
                offset: record.offset,
                timestamp: record.timestamp,
                timestamp_type: header.attributes.timestamp_type(),
                leader_epoch: (epoch >= 0).then_some(epoch),
                key: record.key.map(share),
                value: record.value.map(share),
                headers: Vec::from_iter(headers.map(|h| (share(h.key), h.value.map(share)))),
            });
        }
        Ok(())
    };
    let result = visit_batches(bytes, offsets.clone(), aborted, &mut next, visit);
    match (result, next) {
        (Err(corrupt), None) => return Err(corrupt),
        // Drop the first records of a batch that turned out to be corrupt.
        (Err(_), Some((next, _))) => records.retain(|record| record.offset < next),
        (Ok(()), _) => {}
    }
    let next = next.map(|(offset, epoch)| (offset.min(offsets.end), epoch));
    Ok(Decoded { records, next })
}

/// Returns the uncompressed records of a batch.
fn body_of<'a>(
    header: &BatchHeader,
    batch: &'a [u8],
    bytes_max: usize,
) -> Result<Cow<'a, [u8]>, BatchError> {
    let body = batch.get(BATCH_OVERHEAD..).unwrap_or_default();
    Ok(match header.attributes.codec()? {
        Codec::None => Cow::Borrowed(body),
        codec => Cow::Owned(decompress(codec, body, bytes_max)?),
    })
}

/// Like [`decode`], but passes each record in `offsets` to `visit` without copying it, and fails on
/// any corrupt batch.
pub(crate) fn visit_records(
    bytes: &[u8],
    offsets: Range<i64>,
    aborted: &[(i64, i64)],
    batch_bytes_max: usize,
    visit: &mut dyn FnMut(&Record<'_>),
) -> Result<(), Corrupt> {
    visit_batches(
        bytes,
        offsets.clone(),
        Some(aborted),
        &mut None,
        |header, batch| {
            let body = body_of(header, batch, batch_bytes_max)?;
            for record in RecordIter::new(header, &body) {
                let record = record?;
                if offsets.contains(&record.offset) {
                    visit(&record);
                }
            }
            Ok(())
        },
    )
}

/// Calls `visit` for each batch that overlaps `offsets`, except control and aborted batches.
/// Advances `position`, the next fetch offset and last leader epoch, past every batch that it has
/// read.
fn visit_batches(
    bytes: &[u8],
    offsets: Range<i64>,
    aborted: Option<&[(i64, i64)]>,
    position: &mut Option<(i64, i32)>,
    mut visit: impl FnMut(&BatchHeader, &[u8]) -> Result<(), BatchError>,
) -> Result<(), Corrupt> {
    let mut open_aborted = Aborted::new(aborted);
    for batch in batches(bytes) {
        let at = position.map_or(offsets.start, |(next, _)| next);
        if at >= offsets.end {
            break;
        }
        let corrupt = |error: BatchError| Corrupt { offset: at, error };
        let (header, batch) = match batch {
            Ok(found) => found,
            // A fetch response may end with a partial batch.
            Err(BatchError::Short { .. }) => break,
            Err(error) => return Err(corrupt(error)),
        };
        if !check_crc(batch) {
            return Err(corrupt(BatchError::Crc));
        }
        let next = header.last_offset().get() + 1;
        let is_control = header.attributes.is_control();
        let is_transactional = header.attributes.is_transactional();
        let is_hidden = open_aborted.is_hidden(header.producer_id, next - 1, is_transactional);
        // Kafka's log cleaner can leave a control batch without its record.
        if is_control
            && header.record_count > 0
            && let Some(ControlType::Abort) = control_type(batch).map_err(corrupt)?
        {
            open_aborted.end(header.producer_id);
        }
        if next > offsets.start {
            if !is_control && !is_hidden {
                visit(&header, batch).map_err(corrupt)?;
            }
            *position = Some((next, header.partition_leader_epoch));
        }
    }
    Ok(())
}

/// Tracks which producers are inside an aborted transaction as batches are decoded.
struct Aborted<'a> {
    upcoming: Option<Vec<&'a (i64, i64)>>,
    open: BTreeSet<i64>,
}

impl<'a> Aborted<'a> {
    fn new(aborted: Option<&'a [(i64, i64)]>) -> Aborted<'a> {
        let upcoming = aborted.map(|aborted| {
            let mut upcoming: Vec<&(i64, i64)> = aborted.iter().collect();
            upcoming.sort_by_key(|(_, first)| std::cmp::Reverse(*first));
            upcoming
        });
        Aborted {
            upcoming,
            open: BTreeSet::new(),
        }
    }

    fn is_hidden(&mut self, producer_id: i64, last_offset: i64, is_transactional: bool) -> bool {
        let Some(upcoming) = &mut self.upcoming else {
            return false;
        };
        while let Some((producer, _)) = upcoming.pop_if(|(_, first)| *first <= last_offset) {
            self.open.insert(*producer);
        }
        is_transactional && self.open.contains(&producer_id)
    }

    fn end(&mut self, producer_id: i64) {
        self.open.remove(&producer_id);
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::{BatchBuilder, Codec, end_transaction_marker, stamp};
    use ottla_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

    use super::*;

    fn batch(base: i64, values: &[&str], transaction_of: Option<i64>) -> Vec<u8> {
        let mut builder = BatchBuilder::new(5).codec(Codec::Lz4);
        if let Some(producer) = transaction_of {
            builder = builder
                .producer(ProducerId(producer), ProducerEpoch::ZERO, 0)
                .transactional();
        }
        for value in values {
            builder.push(5, None, Some(value.as_bytes()), &[]);
        }
        stamped(builder.build(), base)
    }

    fn stamped(mut batch: bytes::BytesMut, base: i64) -> Vec<u8> {
        stamp(
            &mut batch,
            Offset::new(base).unwrap(),
            LeaderEpoch::saturating(3),
        );
        batch.to_vec()
    }

    fn marker(base: i64, producer: i64, commit: bool) -> Vec<u8> {
        let marker =
            end_transaction_marker(5, ProducerId(producer), ProducerEpoch::ZERO, commit, 0);
        stamped(marker, base)
    }

    fn values(
        bytes: &[Vec<u8>],
        from: i64,
        aborted: Option<&[(i64, i64)]>,
    ) -> (Vec<String>, Option<(i64, i32)>) {
        let bytes = Bytes::from(bytes.concat());
        let decoded = decode(
            &TopicPartition::new("t", 0),
            &bytes,
            from..i64::MAX,
            aborted,
            1 << 20,
        )
        .unwrap();
        let text = |record: &ConsumerRecord| {
            let value = record.value.as_deref().unwrap();
            format!("{}={}", record.offset, std::str::from_utf8(value).unwrap())
        };
        (decoded.records.iter().map(text).collect(), decoded.next)
    }

    #[test]
    fn decoding_starts_at_the_fetch_offset_and_ignores_a_partial_batch() {
        let mut partial = batch(7, &["x"], None);
        partial.truncate(70);
        let bytes = [
            batch(3, &["a", "b", "c"], None),
            batch(6, &["d"], None),
            partial,
        ];
        assert_eq!(
            values(&bytes, 4, None),
            (vec!["4=b".into(), "5=c".into(), "6=d".into()], Some((7, 3)))
        );
    }

    #[test]
    fn aborted_records_and_markers_are_skipped_and_the_position_moves_past_them() {
        let bytes = [
            batch(0, &["aborted"], Some(1)),
            batch(1, &["committed"], Some(2)),
            marker(2, 1, false),
            batch(3, &["of the next"], Some(1)),
            marker(4, 2, true),
            marker(5, 1, true),
        ];
        let (seen, next) = values(&bytes, 0, Some(&[(1, 0)]));
        assert_eq!(seen, ["1=committed", "3=of the next"]);
        assert_eq!(next, Some((6, 3)));
        let (seen, _) = values(&bytes, 0, None);
        assert_eq!(seen, ["0=aborted", "1=committed", "3=of the next"]);
    }

    #[test]
    fn an_abort_marker_below_the_fetch_offset_ends_its_transaction() {
        let bytes = [marker(2, 1, false), batch(3, &["a"], Some(1))];
        assert_eq!(values(&bytes, 3, Some(&[(1, 0)])).0, ["3=a"]);
    }

    #[test]
    fn corrupt_batch_is_reported_after_the_preceding_records() {
        let mut damaged = batch(4, &["abc"], None);
        *damaged.last_mut().unwrap() ^= 1;
        let bytes = [batch(3, &["a"], None), damaged];
        assert_eq!(values(&bytes, 3, None), (vec!["3=a".into()], Some((4, 3))));
        // The next fetch starts at the corrupt batch and returns the error.
        let bytes = Bytes::from(bytes.concat());
        let error = decode(
            &TopicPartition::new("t", 0),
            &bytes,
            4..i64::MAX,
            None,
            1 << 20,
        )
        .unwrap_err();
        assert_eq!((error.offset, error.error), (4, BatchError::Crc));
    }
}

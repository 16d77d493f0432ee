//! Fuzzes the decoders for `__consumer_offsets` records and consumer subscriptions.

use ottla_coordinator::{CommittedState, OffsetsRecord, subscribed_topics};
use ottla_types::MonotonicMs;

use crate::allocations::within;

/// Runs one input, a sequence of records. Each is a key length, the key, the value length plus one
/// (0 for a tombstone) and the value. A length takes one or two bytes.
pub fn run(input: &[u8]) {
    within(128 * input.len() + (1 << 20), || {
        let _ = subscribed_topics(input);
        let mut rest = input;
        let mut state = CommittedState::default();
        while let Some((key, value)) = take_record(&mut rest) {
            let Ok(Some(record)) = OffsetsRecord::decode(key, value) else {
                continue;
            };
            if let Ok((key, value)) = record.encode() {
                let again = OffsetsRecord::decode(&key, value.as_deref());
                assert_eq!(again.as_ref(), Ok(&Some(as_written(record.clone()))));
            }
            state.apply(MonotonicMs(0), record);
        }
        let mut after = None;
        while let Some((group, records)) = state.records_after(after.as_deref()) {
            assert!(!records.is_empty());
            after = Some(group.to_owned());
        }
    });
}

/// Clears the offset commit fields that cannot be encoded together with an expiry timestamp.
fn as_written(mut record: OffsetsRecord) -> OffsetsRecord {
    if let OffsetsRecord::Offset {
        value: Some(value), ..
    } = &mut record
        && value.expire_timestamp.is_some()
    {
        value.leader_epoch = None;
        value.topic_id = None;
    }
    record
}

fn take_record<'a>(rest: &mut &'a [u8]) -> Option<(&'a [u8], Option<&'a [u8]>)> {
    let key = take_length(rest)?;
    let key = take(rest, key)?;
    let value = match take_length(rest)? {
        0 => None,
        length => Some(take(rest, length - 1)?),
    };
    Some((key, value))
}

fn take_length(rest: &mut &[u8]) -> Option<usize> {
    let (&first, after) = rest.split_first()?;
    *rest = after;
    if first < 0x80 {
        return Some(usize::from(first));
    }
    let (&second, after) = rest.split_first()?;
    *rest = after;
    Some(usize::from(first & 0x7f) << 8 | usize::from(second))
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (taken, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(taken)
}

/// Encodes `records` in this fuzz target's input format.
pub(crate) fn encode_input(records: &[OffsetsRecord]) -> Vec<u8> {
    let mut input = Vec::new();
    let mut put = |bytes: &[u8], more: usize| {
        let length = u16::try_from(bytes.len() + more).expect("a small record");
        input.extend_from_slice(&(length | 0x8000).to_be_bytes());
        input.extend_from_slice(bytes);
    };
    for record in records {
        let (key, value) = record.encode().expect("encode record");
        put(&key, 0);
        match value {
            Some(value) => put(&value, 1),
            None => put(&[], 0),
        }
    }
    input
}

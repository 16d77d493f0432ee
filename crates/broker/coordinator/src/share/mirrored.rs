//! The state of another cluster's share partition, from Ottla's records or from Kafka's in
//! `__share_group_state` (KIP-932).

use bytes::{Buf, Bytes};

use ottla_types::Offset;

use super::{
    state::ShareState,
    window::{RecordState, UNBOUNDED, Window},
};
use crate::codec::{DecodeError, ReadOwned, Reader};

/// Kafka's delivery state codes for records that are never delivered again.
const ACKNOWLEDGED: i8 = 2;
const ARCHIVED: i8 = 4;

/// The state of a share partition on a mirror's source: its start offset, and the encoded delivery
/// states of the records from there on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirroredShare(Offset, Bytes);

impl From<ShareState> for MirroredShare {
    fn from(state: ShareState) -> MirroredShare {
        MirroredShare(state.start_offset, state.runs)
    }
}

impl MirroredShare {
    /// Applies the value of one of Kafka's ShareSnapshot or ShareUpdate records to the state
    /// `before`. Returns `None` as long as no start offset is known.
    pub(crate) fn from_kafka(
        before: Option<&MirroredShare>,
        is_snapshot: bool,
        value: &[u8],
    ) -> Result<Option<MirroredShare>, DecodeError> {
        let mut reader = Reader::new(value, true);
        if let version @ 1.. = reader.buf.try_get_u16()? {
            return Err(DecodeError::UnsupportedVersion {
                value: "ShareSnapshotValue",
                version: version.cast_signed(),
                newest: 0,
            });
        }
        // Skip the epochs before the start offset, and a snapshot's timestamps after it.
        reader.skip(if is_snapshot { 12 } else { 8 })?;
        let start = Offset::new(reader.buf.try_get_i64()?);
        reader.skip(if is_snapshot { 16 } else { 0 })?;
        let mut window = match (before.filter(|_| !is_snapshot), start) {
            (Some(MirroredShare(start, runs)), _) => Window::decode(*start, runs),
            (None, Some(start)) => Window::decode(start, &[]),
            (None, None) => return Ok(None),
        };
        if let Some(start) = start.filter(|start| window.start() < *start && *start < UNBOUNDED) {
            window.set(window.start()..start, RecordState::Finished);
        }
        for _ in 0..reader.array_length()? {
            let first = Offset::saturating(reader.buf.try_get_i64()?).max(window.start());
            let last = Offset::saturating(reader.buf.try_get_i64()?);
            let state = match (reader.buf.try_get_i8()?, reader.buf.try_get_i16()?) {
                (ACKNOWLEDGED | ARCHIVED, _) => RecordState::Finished,
                (_, count) => RecordState::Available(count.try_into().unwrap_or(u8::MAX - 1)),
            };
            reader.skip_tags()?;
            if last.since(window.start()) > i64::from(u32::MAX) {
                return Err(DecodeError::Malformed("state batch"));
            }
            let open = window.runs(first..last.next());
            for (offsets, _) in
                Vec::from_iter(open.filter(|(_, state)| *state != RecordState::Finished))
            {
                window.set(offsets, state);
            }
        }
        Ok(Some(MirroredShare(window.start(), window.encode())))
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.1.len()
    }

    /// Returns the offset after the last record that has a state.
    pub fn end(&self) -> Offset {
        Window::decode(self.0, &self.1).end()
    }

    /// Returns the start offset and the encoded state for a log that ends at `end`.
    pub fn up_to(&self, end: Offset) -> (Offset, Bytes) {
        let mut window = Window::decode(self.0, &self.1);
        if end <= window.start() {
            return (end, Bytes::new());
        }
        if end < window.end() {
            window.set(end..window.end(), RecordState::Available(0));
        }
        (window.start(), window.encode())
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;

    use super::*;

    fn update(start: i64, batches: &[(i64, i64, i8)]) -> Vec<u8> {
        let mut value = vec![0; 10];
        value.put_i64(start);
        value.put_u8(u8::try_from(batches.len() + 1).unwrap());
        for &(first, last, state) in batches {
            value.put_i64(first);
            value.put_i64(last);
            value.put_i8(state);
            value.extend([0, 1, 0]);
        }
        value
    }

    /// Kafka 4.3.1 can store a start offset that is below records which are already accepted.
    #[test]
    fn a_finished_record_stays_finished_and_the_state_is_clipped_to_the_log_end() {
        let apply = |before: Option<&_>, value: Vec<u8>| {
            MirroredShare::from_kafka(before, false, &value).unwrap()
        };
        assert_eq!(apply(None, update(-1, &[])), None);
        let first = apply(None, update(0, &[(0, 1, 2), (2, 2, 0), (3, 5, 4)]));
        let share = apply(first.as_ref(), update(-1, &[(1, 4, 0)])).unwrap();
        let at = Offset::saturating;
        let runs = Bytes::from_static;
        assert_eq!(share.up_to(at(9)), (at(2), runs(&[1, 0, 1, 3, 1, 0])));
        assert_eq!(share.up_to(at(4)), (at(2), runs(&[1, 0, 1, 1, 1, 0])));
        assert_eq!(share.up_to(at(1)), (at(1), runs(&[])));
    }
}

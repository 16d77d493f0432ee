//! Generates record values, and keys that carry each record's scheduled send time.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};

use bytes::{BufMut as _, Bytes, BytesMut};

/// Size of the random text from which values are sliced. It exceeds the batch size, so values do
/// not repeat within a batch.
const TEXT_BYTES: usize = 4 << 20;
const STAMP_BYTES: usize = 16;
/// Number of timestamp keys allocated together.
const STAMPS: usize = 1024;

/// Generator of random upper-case values, which compress like those of `kafka-producer-perf-test`.
#[derive(Clone, Debug)]
pub(crate) struct Payload {
    text: Bytes,
    size: usize,
    position: usize,
}

impl Payload {
    pub(crate) fn new(size: usize) -> Payload {
        let mut random = 0x2545_f491_4f6c_dd1d_u64;
        let letter = |_| {
            // Xorshift with a fixed seed generates the same text in every run.
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            b"ABCDEFGHIJKLMNOPQRSTUVWXYZ"[usize::try_from(random % 26).unwrap_or(0)]
        };
        Payload {
            text: (0..TEXT_BYTES.max(size)).map(letter).collect(),
            size,
            position: 0,
        }
    }

    /// Returns a generator that shares this text but starts at a client-specific position.
    pub(crate) fn for_client(&self, client: u32) -> Payload {
        let positions = (self.text.len() - self.size).max(1);
        let position = usize::try_from(client).unwrap_or(0).wrapping_mul(65_537) % positions;
        Payload {
            position,
            ..self.clone()
        }
    }

    pub(crate) fn size(&self) -> usize {
        self.size
    }

    pub(crate) fn next(&mut self) -> Bytes {
        if self.position + self.size > self.text.len() {
            self.position = 0;
        }
        let value = self.text.slice(self.position..self.position + self.size);
        self.position += self.size;
        value
    }
}

/// Encodes and decodes record keys that hold a run id and the record's scheduled send time.
#[derive(Clone, Debug)]
pub(crate) struct Stamps {
    run: u64,
    buffer: BytesMut,
}

impl Stamps {
    pub(crate) fn new() -> Stamps {
        Stamps {
            // A random run id distinguishes this run's records from others in the topic.
            run: RandomState::new().build_hasher().finish(),
            buffer: BytesMut::new(),
        }
    }

    pub(crate) fn stamp(&mut self, due_ns: u64) -> Bytes {
        if self.buffer.capacity() < STAMP_BYTES {
            self.buffer = BytesMut::with_capacity(STAMPS * STAMP_BYTES);
        }
        self.buffer.put_u64(self.run);
        self.buffer.put_u64(due_ns);
        self.buffer.split().freeze()
    }

    /// Returns the scheduled send time in `key`, or `None` if the record is not from this run.
    pub(crate) fn due_ns(&self, key: Option<&Bytes>) -> Option<u64> {
        let due = key?.strip_prefix(&self.run.to_be_bytes())?;
        Some(u64::from_be_bytes(due.try_into().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payload_values_have_the_requested_size_and_differ_from_each_other() {
        for size in [0, 1, 1000, TEXT_BYTES - 1, TEXT_BYTES + 1] {
            let mut payload = Payload::new(size).for_client(3);
            assert!((0..10).all(|_| payload.next().len() == size));
        }
        let mut payload = Payload::new(100);
        assert_ne!(payload.next(), payload.next());
        assert_ne!(payload.for_client(1).next(), payload.for_client(2).next());
    }

    #[test]
    fn a_timestamp_key_is_only_decoded_by_the_run_that_wrote_it() {
        let mut stamps = Stamps::new();
        for due_ns in 0..3000 {
            let key = stamps.stamp(due_ns);
            assert_eq!(stamps.clone().due_ns(Some(&key)), Some(due_ns));
            assert_eq!(Stamps::new().due_ns(Some(&key)), None);
        }
        assert_eq!(stamps.due_ns(Some(&Bytes::from_static(b"42"))), None);
        assert_eq!(stamps.due_ns(None), None);
    }
}

//! A queue of byte buffers that can be read as one contiguous `Buf`.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};

#[derive(Debug, Default)]
pub(super) struct Pieces {
    pieces: VecDeque<Bytes>,
    bytes: usize,
}

impl Pieces {
    pub(super) fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.bytes += piece.len();
            self.pieces.push_back(piece);
        }
    }

    pub(super) fn count(&self) -> usize {
        self.pieces.len()
    }

    /// Removes and returns the first buffer.
    pub(super) fn pop(&mut self) -> Option<Bytes> {
        let piece = self.pieces.pop_front()?;
        self.bytes -= piece.len();
        Some(piece)
    }
}

impl Buf for Pieces {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.front().map_or(&[], |piece| &piece[..])
    }

    fn advance(&mut self, mut count: usize) {
        assert!(count <= self.bytes, "{count} of {} bytes", self.bytes);
        self.bytes -= count;
        while let Some(first) = self.pieces.front_mut() {
            if count < first.len() {
                first.advance(count);
                return;
            }
            count -= first.len();
            self.pieces.pop_front();
        }
    }

    /// Takes `len` bytes, copying them only if they span several buffers.
    fn copy_to_bytes(&mut self, len: usize) -> Bytes {
        assert!(len <= self.bytes, "{len} of {} bytes", self.bytes);
        if let Some(first) = self.pieces.front_mut()
            && first.len() > len
        {
            self.bytes -= len;
            return first.split_to(len);
        }
        if self.chunk().len() == len {
            return self.pop().unwrap_or_default();
        }
        let mut whole = Vec::with_capacity(len);
        while whole.len() < len {
            let chunk = self.chunk();
            let taken = chunk.len().min(len - whole.len());
            whole.extend_from_slice(&chunk[..taken]);
            self.advance(taken);
        }
        whole.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_within_one_buffer_is_not_copied() {
        let buffer = Bytes::from(vec![7; 100]);
        let mut pieces = Pieces::default();
        for piece in [buffer.slice(..60), buffer.slice(60..)] {
            pieces.push(piece);
        }
        assert_eq!(pieces.remaining(), 100);
        pieces.advance(10);
        let inside = pieces.copy_to_bytes(30);
        assert_eq!(inside.as_ptr(), buffer[10..].as_ptr());
        let rest = pieces.copy_to_bytes(20);
        assert_eq!(rest.as_ptr(), buffer[40..].as_ptr());
        assert_eq!(pieces.copy_to_bytes(0).len(), 0);
        pieces.push(Bytes::from_static(&[8; 5]));
        let across = pieces.copy_to_bytes(43);
        assert_eq!((&across[..40], &across[40..]), (&[7; 40][..], &[8; 3][..]));
        assert_eq!(pieces.remaining(), 2);
        pieces.advance(2);
        assert!(!pieces.has_remaining() && pieces.pop().is_none());
    }
}

//! Writes Kafka's primitive types, in the classic and flexible (KIP-482) encodings.

use bytes::{BufMut, Bytes, BytesMut};

pub use ottla_records::FormatError;
pub(crate) use ottla_records::Reader;

/// Records up to this size are copied into the frame buffer, which is cheaper than a separate
/// chunk.
pub(crate) const INLINE_BYTES_MAX: usize = 2 * 1024;

/// One piece of an encoded frame. The chunks of a frame are written to the socket in order.
#[derive(Debug)]
pub enum Chunk<F> {
    Bytes(Bytes),
    /// A file range, which the gateway sends with `sendfile`.
    File {
        /// The caller's handle to the file range.
        slice: F,
        bytes: usize,
    },
}

/// The size in bytes of a frame or string that overflows its length prefix.
pub(crate) struct TooLarge(pub(crate) usize);

/// Builds a frame as a list of chunks, so that large records are not copied.
pub(crate) struct Writer<F> {
    /// The bytes after the last chunk. Callers write fixed-size values to it directly.
    pub(crate) buf: BytesMut,
    pub(crate) flexible: bool,
    /// The first chunk, which stays mutable until the frame length is known.
    head: Option<BytesMut>,
    pub(crate) tail: Vec<Chunk<F>>,
    chunk_bytes: usize,
    /// A length overflow to report from `finish`.
    pub(crate) overflow: Option<TooLarge>,
}

impl<F> Writer<F> {
    /// Starts a frame with a placeholder for its length prefix.
    pub(crate) fn new(capacity: usize, flexible: bool) -> Writer<F> {
        let mut buf = BytesMut::with_capacity(capacity);
        buf.put_i32(0);
        Writer::appending(buf, flexible)
    }

    /// Creates a writer that appends to `buf`. The caller writes the frame's length prefix.
    pub(crate) fn appending(buf: BytesMut, flexible: bool) -> Writer<F> {
        Writer {
            buf,
            flexible,
            head: None,
            tail: Vec::new(),
            chunk_bytes: 0,
            overflow: None,
        }
    }

    pub(crate) fn string(&mut self, text: Option<&str>) {
        match text {
            _ if self.flexible => self.length(text.map(str::len)),
            None => self.buf.put_i16(-1),
            Some(text) => match i16::try_from(text.len()) {
                Ok(len) => self.buf.put_i16(len),
                Err(_) => self.overflow = Some(TooLarge(text.len())),
            },
        }
        self.buf.put_slice(text.unwrap_or_default().as_bytes());
    }

    /// Writes the length prefix of an array or a bytes field; `None` means null.
    pub(crate) fn length(&mut self, len: Option<usize>) {
        if self.flexible {
            self.varint(len.map_or(0, |len| len + 1));
        } else {
            // A length above `i32::MAX` also overflows the frame length, which `finish` rejects.
            self.buf
                .put_i32(len.map_or(-1, |len| i32::try_from(len).unwrap_or(i32::MAX)));
        }
    }

    /// Writes a bytes field. A large value is shared instead of copied.
    pub(crate) fn bytes(&mut self, bytes: &Bytes) {
        if bytes.len() > INLINE_BYTES_MAX {
            return self.chunk(bytes.len(), Chunk::Bytes(bytes.clone()));
        }
        self.length(Some(bytes.len()));
        self.buf.put_slice(bytes);
    }

    /// Writes a bytes field whose value is a separate chunk of `len` bytes.
    pub(crate) fn chunk(&mut self, len: usize, chunk: Chunk<F>) {
        self.length(Some(len));
        let before = self.buf.split();
        self.chunk_bytes += before.len() + len;
        match self.head {
            None => self.head = Some(before),
            Some(_) => self.tail.push(Chunk::Bytes(before.freeze())),
        }
        self.tail.push(chunk);
    }

    /// Writes the number of tagged fields that end a struct; a no-op in classic versions.
    pub(crate) fn tag_count(&mut self, count: usize) {
        if self.flexible {
            self.varint(count);
        }
    }

    /// Writes one tagged field; a no-op in classic versions. `write_value` must not add chunks.
    pub(crate) fn tag(&mut self, tag: usize, write_value: impl FnOnce(&mut Self)) {
        if self.flexible {
            let outer = std::mem::take(&mut self.buf);
            write_value(self);
            let value = std::mem::replace(&mut self.buf, outer);
            self.raw_tag(tag, &value);
        }
    }

    /// Writes one tagged field whose value is already encoded; a no-op in classic versions.
    pub(crate) fn raw_tag(&mut self, tag: usize, value: &[u8]) {
        if self.flexible {
            self.varint(tag);
            self.varint(value.len());
            self.buf.put_slice(value);
        }
    }

    /// Fills in the frame length and returns the first chunk and the remaining chunks.
    pub(crate) fn finish(mut self) -> Result<(BytesMut, Vec<Chunk<F>>), TooLarge> {
        let bytes = self.chunk_bytes + self.buf.len() - 4;
        let len = i32::try_from(bytes).map_err(|_| TooLarge(bytes))?;
        let mut head = match self.head {
            None => self.buf,
            Some(head) if self.buf.is_empty() => head,
            Some(head) => {
                self.tail.push(Chunk::Bytes(self.buf.freeze()));
                head
            }
        };
        if let Some(prefix) = head.first_chunk_mut() {
            *prefix = len.to_be_bytes();
        }
        self.overflow.map_or(Ok((head, self.tail)), Err)
    }

    fn varint(&mut self, mut value: usize) {
        while value >= 0x80 {
            self.buf.put_u8(value.to_le_bytes()[0] | 0x80);
            value >>= 7;
        }
        self.buf.put_u8(value.to_le_bytes()[0]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_are_limited_to_32_bits() {
        let read = |bytes: &[u8]| Reader::new(bytes, true).varint();
        assert_eq!(read(&[0]), Ok(0));
        assert_eq!(read(&[0xac, 0x02]), Ok(300));
        assert_eq!(read(&[0xff, 0xff, 0xff, 0xff, 0x0f]), Ok(u32::MAX));
        assert_eq!(
            read(&[0xff, 0xff, 0xff, 0xff, 0x1f]),
            Err(FormatError::VarintTooLong)
        );
        assert_eq!(read(&[0x80]), Err(FormatError::Truncated));
    }

    #[test]
    fn an_oversized_string_or_frame_fails_to_encode() {
        let mut writer = Writer::<()>::new(0, false);
        writer.string(Some(&"x".repeat(0x7fff + 1)));
        assert!(writer.finish().is_err());

        let mut writer = Writer::new(0, true);
        let bytes = 1 << 31;
        writer.chunk(bytes, Chunk::File { slice: (), bytes });
        assert!(writer.finish().is_err());
    }
}

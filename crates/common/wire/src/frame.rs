//! Splits a byte stream into Kafka frames: an `i32` length followed by that many bytes.
//!
//! The read buffer grows with the bytes received, never by the declared length alone (guarantee
//! `malformed-input-rejected`).

use bytes::{Buf, BytesMut};

/// Minimum buffer capacity to reserve before a socket read.
const READ_BYTES_MIN: usize = 16 * 1024;
/// Maximum buffer capacity to reserve for a frame until more of its data has arrived.
const READ_BYTES_FIRST: usize = 256 * 1024;

/// An invalid frame length, after which the connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("frame length {0} is negative")]
    Negative(i32),
    #[error("frame of {bytes} bytes is over the limit of {limit_bytes}")]
    TooLarge { bytes: usize, limit_bytes: usize },
}

/// What a read buffer holds at its start: a complete frame or a partial frame.
#[derive(Debug)]
pub enum Frame {
    /// A complete frame without its length prefix, split off the buffer without copying.
    Whole(BytesMut),
    /// The frame is incomplete; the caller must read more data from the socket.
    Partial {
        /// Buffer capacity to reserve before the next read, bounded in proportion to the bytes
        /// received.
        reserve_bytes: usize,
        /// Number of frame bytes not yet received, or 0 if the length prefix is incomplete.
        missing_bytes: usize,
    },
}

/// Removes the next complete frame from `buffer`, or reports how much more to read.
///
/// # Errors
/// The length prefix is negative or exceeds `limit_bytes`. The buffer is left unchanged, and no
/// later frame can be read from it.
pub fn next_frame(buffer: &mut BytesMut, limit_bytes: usize) -> Result<Frame, FrameError> {
    let Some(prefix) = buffer.first_chunk::<4>() else {
        return Ok(Frame::Partial {
            reserve_bytes: READ_BYTES_MIN,
            missing_bytes: 0,
        });
    };
    let len = i32::from_be_bytes(*prefix);
    let bytes = usize::try_from(len).map_err(|_| FrameError::Negative(len))?;
    if bytes > limit_bytes {
        return Err(FrameError::TooLarge { bytes, limit_bytes });
    }
    let arrived = buffer.len() - 4;
    if arrived < bytes {
        let trusted = READ_BYTES_FIRST.max(arrived.saturating_mul(2));
        let missing_bytes = bytes - arrived;
        return Ok(Frame::Partial {
            reserve_bytes: missing_bytes.min(trusted).max(READ_BYTES_MIN),
            missing_bytes,
        });
    }
    buffer.advance(4);
    Ok(Frame::Whole(buffer.split_to(bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_come_out_whole_and_in_order() {
        let mut buffer = BytesMut::from(&b"\0\0\0\x02ab\0\0\0\0\0\0\0\x01"[..]);
        let Ok(Frame::Whole(first)) = next_frame(&mut buffer, 10) else {
            panic!()
        };
        assert_eq!(&first[..], b"ab");
        let Ok(Frame::Whole(second)) = next_frame(&mut buffer, 10) else {
            panic!()
        };
        assert!(second.is_empty());
        assert!(matches!(
            next_frame(&mut buffer, 10),
            Ok(Frame::Partial { .. })
        ));
        buffer.extend_from_slice(b"z");
        let Ok(Frame::Whole(third)) = next_frame(&mut buffer, 10) else {
            panic!()
        };
        assert_eq!(&third[..], b"z");
    }

    #[test]
    fn a_large_length_prefix_without_data_reserves_only_a_small_buffer() {
        let mut buffer = BytesMut::from(&b"\x06\0\0\0"[..]); // A length prefix of 96 MiB.
        match next_frame(&mut buffer, 100 << 20) {
            Ok(Frame::Partial {
                reserve_bytes,
                missing_bytes,
            }) => assert_eq!((reserve_bytes, missing_bytes), (READ_BYTES_FIRST, 96 << 20)),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn invalid_lengths_are_rejected() {
        let mut buffer = BytesMut::from(&b"\xff\xff\xff\xff"[..]);
        assert_eq!(
            next_frame(&mut buffer, 10).unwrap_err(),
            FrameError::Negative(-1)
        );
        let mut buffer = BytesMut::from(&b"\0\0\0\x0b"[..]);
        let error = next_frame(&mut buffer, 10).unwrap_err();
        assert_eq!(
            error,
            FrameError::TooLarge {
                bytes: 11,
                limit_bytes: 10
            }
        );
    }
}

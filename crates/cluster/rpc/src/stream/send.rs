//! Encodes outgoing gRPC messages of a replica stream.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{BufMut, Bytes, BytesMut};
use prost::{EncodeError, Message, encode_length_delimiter};
use tokio_stream::Stream;
use tonic::{
    Status,
    codegen::{Body, http::HeaderMap},
};

use super::{PREFIX_BYTES, pieces::Pieces};
use crate::replication::{FollowerMessage, LeaderMessage};

/// Fields up to this size are copied, which is cheaper than the system call for a separate buffer.
const COPIED_BYTES_MAX: usize = 32 << 10;

/// The protobuf keys (field number and length-delimited wire type) of the fields that hold records.
const KEY_FRAMES: u8 = 1 << 3 | 2;
const KEY_BLOCK: u8 = 2 << 3 | 2;
const KEY_BLOCK_RECORDS: u8 = 3 << 3 | 2;
const KEY_RECORDS: u8 = 7 << 3 | 2;

/// An encoded message that references its large fields instead of copying them.
#[derive(Debug, Default)]
pub(super) struct Encoded {
    pieces: Pieces,
    open: BytesMut,
}

impl Encoded {
    fn put_field(&mut self, key: u8, bytes: Bytes) -> Result<(), EncodeError> {
        self.put_key(key, bytes.len())?;
        if bytes.len() <= COPIED_BYTES_MAX {
            self.open.extend_from_slice(&bytes);
        } else {
            self.pieces.push(self.open.split().freeze());
            self.pieces.push(bytes);
        }
        Ok(())
    }

    fn put_key(&mut self, key: u8, len: usize) -> Result<(), EncodeError> {
        self.open.put_u8(key);
        encode_length_delimiter(len, &mut self.open)
    }

    fn pop(&mut self) -> Option<Bytes> {
        let piece = self.pieces.pop();
        piece.or_else(|| (!self.open.is_empty()).then(|| self.open.split().freeze()))
    }
}

/// A message that can be encoded into several buffers.
pub(super) trait Outgoing: Message {
    /// Encodes the message like [`Message::encode`], except that the field order may differ.
    fn put_into(self, encoded: &mut Encoded) -> Result<(), EncodeError>;

    /// Returns the bytes of records that [`Outgoing::put_into`] does not copy.
    fn referenced_bytes(&self) -> usize {
        0
    }
}

impl Outgoing for FollowerMessage {
    fn put_into(self, encoded: &mut Encoded) -> Result<(), EncodeError> {
        self.encode(&mut encoded.open)
    }
}

impl Outgoing for LeaderMessage {
    fn referenced_bytes(&self) -> usize {
        let in_frames = self.frames.iter().flat_map(|frame| &frame.records);
        let sizes = in_frames.chain(&self.block_records).map(Bytes::len);
        sizes.filter(|size| *size > COPIED_BYTES_MAX).sum()
    }

    fn put_into(self, encoded: &mut Encoded) -> Result<(), EncodeError> {
        for mut frame in self.frames {
            encoded.put_key(KEY_FRAMES, frame.encoded_len())?;
            let records = std::mem::take(&mut frame.records);
            frame.encode(&mut encoded.open)?;
            for bytes in records {
                encoded.put_field(KEY_RECORDS, bytes)?;
            }
        }
        if !self.block.is_empty() {
            encoded.put_field(KEY_BLOCK, self.block)?;
        }
        for bytes in self.block_records {
            encoded.put_field(KEY_BLOCK_RECORDS, bytes)?;
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// A request stream ends without trailers.
    Silent,
    /// A response stream ends with an OK status trailer.
    Status,
}

pub(super) struct Outbound<S> {
    messages: S,
    encoded: Encoded,
    end: Option<End>,
}

impl<S> Outbound<S> {
    pub(super) fn new(messages: S, end: End) -> Outbound<S> {
        Outbound {
            messages,
            encoded: Encoded::default(),
            end: Some(end),
        }
    }
}

impl<S> Body for Outbound<S>
where
    S: Stream<Item: Outgoing> + Unpin,
{
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Status>>> {
        loop {
            if let Some(piece) = self.encoded.pop() {
                return Poll::Ready(Some(Ok(http_body::Frame::data(piece))));
            }
            if self.end.is_none() {
                return Poll::Ready(None);
            }
            let Some(message) = ready!(Pin::new(&mut self.messages).poll_next(cx)) else {
                if self.end.take() == Some(End::Silent) {
                    return Poll::Ready(None);
                }
                let mut trailers = HeaderMap::new();
                Status::ok("").add_header(&mut trailers)?;
                return Poll::Ready(Some(Ok(http_body::Frame::trailers(trailers))));
            };
            encode(message, &mut self.encoded)?;
        }
    }
}

fn encode(message: impl Outgoing, encoded: &mut Encoded) -> Result<(), Status> {
    let len = u32::try_from(message.encoded_len());
    let len = len.map_err(|_| Status::out_of_range("a message of more than 4 GiB"))?;
    let copied_bytes = len as usize - message.referenced_bytes();
    encoded.open.reserve(PREFIX_BYTES + copied_bytes);
    encoded.open.put_u8(0); // The gRPC compression flag.
    encoded.open.put_u32(len);
    let put = message.put_into(encoded);
    put.map_err(|error| Status::internal(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::Frame;

    #[test]
    fn a_message_encoded_in_pieces_decodes_unchanged() {
        let large = Bytes::from(vec![5; COPIED_BYTES_MAX + 1]);
        let frame = |records: &[&Bytes]| Frame {
            partition: 3,
            high_watermark: 1 << 40,
            records: records.iter().copied().cloned().collect(),
            ..Frame::default()
        };
        let small = Bytes::from_static(b"small");
        let message = LeaderMessage {
            block: "block".into(),
            block_records: vec!["batch".into()],
            frames: vec![
                frame(&[&small, &large, &small]),
                Frame::default(),
                frame(&[]),
                frame(&[&large, &large]),
            ],
        };
        let mut encoded = Encoded::default();
        encode(message.clone(), &mut encoded).unwrap();
        let mut whole = Vec::new();
        let mut shared = 0;
        while let Some(piece) = encoded.pop() {
            shared += usize::from(piece.as_ptr() == large.as_ptr());
            whole.extend_from_slice(&piece);
        }
        assert_eq!(shared, 3, "large fields are not copied");
        assert_eq!(whole[0], 0);
        let len = u32::from_be_bytes(whole[1..5].try_into().unwrap());
        assert_eq!(len as usize, whole.len() - PREFIX_BYTES);
        assert_eq!(
            LeaderMessage::decode(&whole[PREFIX_BYTES..]).unwrap(),
            message
        );
    }
}

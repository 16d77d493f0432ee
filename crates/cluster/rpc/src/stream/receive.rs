//! Decodes incoming gRPC messages of a replica stream.

use std::{future::poll_fn, marker::PhantomData, pin::Pin};

use bytes::Buf;
use prost::Message;
use tonic::{Status, body::Body, codegen::Body as _};

use super::{PREFIX_BYTES, pieces::Pieces};

/// The maximum number of buffered HTTP/2 frames per message: far more than the largest message
/// needs in frames of [`super::HTTP2_FRAME_BYTES_MAX`]. It bounds the memory overhead of tiny
/// frames.
const PIECES_MAX: usize = 1 << 16;

/// The incoming messages of a replica stream.
///
/// Large fields share the socket's read buffers, so holding them keeps those buffers alive.
#[derive(Debug)]
pub struct Messages<M> {
    body: Body,
    arrived: Pieces,
    /// The length of the next message, once its prefix has been read.
    next_bytes: Option<usize>,
    message_bytes_max: usize,
    of: PhantomData<fn() -> M>,
}

impl<M: Message + Default> Messages<M> {
    pub(super) fn new(body: Body, message_bytes_max: usize) -> Messages<M> {
        Messages {
            body,
            arrived: Pieces::default(),
            next_bytes: None,
            message_bytes_max,
            of: PhantomData,
        }
    }

    /// Returns the next message, or `None` at the end of the stream. This method is cancel safe.
    ///
    /// # Errors
    /// The peer rejected or broke the stream, or sent a malformed or oversized message.
    pub async fn message(&mut self) -> Result<Option<M>, Status> {
        loop {
            if let Some(message) = self.take()? {
                return Ok(Some(message));
            }
            let Some(frame) = poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx)).await else {
                return self.end();
            };
            if self.arrived.count() >= PIECES_MAX {
                return Err(Status::resource_exhausted("a message has too many frames"));
            }
            match frame?.into_data() {
                Ok(piece) => self.arrived.push(piece),
                Err(frame) => {
                    let status = frame.trailers_ref().and_then(Status::from_header_map);
                    if let Some(status) = status.filter(|status| status.code() != tonic::Code::Ok) {
                        return Err(status);
                    }
                }
            }
        }
    }

    fn take(&mut self) -> Result<Option<M>, Status> {
        if self.next_bytes.is_none() && self.arrived.remaining() >= PREFIX_BYTES {
            if self.arrived.get_u8() != 0 {
                return Err(Status::unimplemented("compressed messages"));
            }
            let bytes = usize::try_from(self.arrived.get_u32()).unwrap_or(usize::MAX);
            if bytes > self.message_bytes_max {
                let limit = self.message_bytes_max;
                let reason = format!("a message of {bytes} bytes, {limit} are allowed");
                return Err(Status::out_of_range(reason));
            }
            self.next_bytes = Some(bytes);
        }
        let Some(bytes) = self.next_bytes.filter(|b| *b <= self.arrived.remaining()) else {
            return Ok(None);
        };
        self.next_bytes = None;
        let message = if self.arrived.chunk().len() >= bytes {
            // A message is much faster to decode from one contiguous buffer than from several.
            M::decode(self.arrived.copy_to_bytes(bytes))
        } else {
            M::decode((&mut self.arrived).take(bytes))
        };
        let message = message.map_err(|error| Status::internal(format!("malformed: {error}")))?;
        Ok(Some(message))
    }

    fn end(&self) -> Result<Option<M>, Status> {
        if self.next_bytes.is_some() || self.arrived.has_remaining() {
            return Err(Status::data_loss("the stream ended inside a message"));
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll};

    use bytes::Bytes;

    use super::*;
    use crate::replication::FollowerMessage;

    /// A test body that announces a 16 MiB message and then yields one byte per frame.
    struct Drip(Option<Bytes>);

    impl http_body::Body for Drip {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<http_body::Frame<Bytes>, Status>>> {
            let piece = self.0.take().unwrap_or(Bytes::from_static(&[7]));
            Poll::Ready(Some(Ok(http_body::Frame::data(piece))))
        }
    }

    #[tokio::test]
    async fn a_message_in_too_many_frames_is_rejected() {
        let body = Body::new(Drip(Some(Bytes::from_static(&[0, 1, 0, 0, 0]))));
        let mut messages = Messages::<FollowerMessage>::new(body, 16 << 20);
        let rejection = messages.message().await.unwrap_err();
        assert_eq!(rejection.code(), tonic::Code::ResourceExhausted);
        assert!(messages.arrived.count() <= PIECES_MAX);
    }
}

//! Pings another broker on a replica stream of its own, so that the ping passes the same listener,
//! login and handshake as replication (docs/internals/replication.md#slow-nodes).

use bytes::Bytes;
use futures::channel::{mpsc, oneshot};
use tracing::debug;

use ottla_rpc::{
    replication::{FollowerMessage, LeaderMessage},
    stream::Messages,
};
use ottla_types::BrokerId;

use super::Fetchers;
use crate::send_queue::PING_STREAM;

/// Padding that makes a ping larger than an Ethernet frame, so that pings also fail on a network
/// link that drops only full-sized packets.
const PADDING: &[u8] = &[0; 2_048];
/// One in this many pings is padded.
const PADDED_EVERY: u64 = 5;

/// A ping that the simulator must carry to `peer` and back. Dropping `reply` fails it.
pub struct Ping {
    pub peer: BrokerId,
    pub reply: oneshot::Sender<()>,
}

/// Sends pings to one other broker, over a stream that it reopens after a failure.
pub(crate) struct Pinger {
    peer: BrokerId,
    sent: u64,
    /// The open ping stream. A ping takes it out and puts it back on success, so that the next ping
    /// reconnects after a failure or a timeout.
    stream: Option<Stream>,
}

struct Stream {
    requests: mpsc::Sender<FollowerMessage>,
    responses: Messages<LeaderMessage>,
}

impl Pinger {
    pub(crate) fn new(peer: BrokerId) -> Pinger {
        Pinger {
            peer,
            sent: 0,
            stream: None,
        }
    }

    /// Opens the ping stream unless it is open. Each step of connecting has a timeout that adapts
    /// to the network's latency.
    pub(crate) async fn connect(&mut self, fetchers: &Fetchers) {
        let peer = self.peer;
        if fetchers.runtime.is_some() && self.stream.is_none() {
            let opened = Stream::open(fetchers, peer).await;
            self.stream = opened
                .inspect_err(|error| debug!(%peer, %error, "no ping stream"))
                .ok();
        }
    }

    /// Sends a ping and returns whether the peer responded. It has no timeout of its own.
    pub(crate) async fn ping(&mut self, fetchers: &Fetchers) -> bool {
        let peer = self.peer;
        if fetchers.runtime.is_none() {
            let (reply, response) = oneshot::channel();
            fetchers.driven_pings.lock().push(Ping { peer, reply });
            return response.await.is_ok();
        }
        let result = self.exchange().await;
        result
            .inspect_err(|error| debug!(%peer, %error, "ping failed"))
            .is_ok()
    }

    async fn exchange(&mut self) -> Result<(), super::StreamError> {
        let mut stream = self.stream.take().ok_or("not connected")?;
        // `sent` counts only successful pings, so a padded ping that failed is retried with
        // padding.
        let is_padded = self.sent.is_multiple_of(PADDED_EVERY);
        stream.requests.try_send(FollowerMessage {
            padding: Bytes::from_static(if is_padded { PADDING } else { &[] }),
            ..FollowerMessage::default()
        })?;
        let response = stream.responses.message().await?;
        response.ok_or("the stream has ended")?;
        self.stream = Some(stream);
        self.sent += 1;
        Ok(())
    }
}

impl Stream {
    async fn open(fetchers: &Fetchers, peer: BrokerId) -> Result<Stream, super::StreamError> {
        let target = fetchers.target(peer).ok_or("not registered")?;
        let (mut requests, outbound) = mpsc::channel(1);
        requests.try_send(FollowerMessage {
            hello: Some(fetchers.hello(peer, PING_STREAM, &target)),
            ..FollowerMessage::default()
        })?;
        let responses = fetchers.open(peer, &target, Box::pin(outbound)).await?;
        Ok(Stream {
            requests,
            responses,
        })
    }
}

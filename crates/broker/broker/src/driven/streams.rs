//! Replica streams of a driven broker, whose messages the simulator delivers instead of gRPC.

use std::{sync::Arc, time::Instant};

use ottla_rpc::replication::{FollowerMessage, LeaderMessage};
use ottla_types::BrokerId;

use super::{Call, DrivenBroker, Uplink};
use crate::{replication::replica_stream::FollowerStreams, send_queue::FollowerStream};

/// The leader's end of a replica stream. Dropping it closes the stream.
pub struct Downlink {
    streams: Arc<FollowerStreams>,
    stream: Arc<FollowerStream>,
    kind: u32,
}

/// The result of polling the leader's end of a replica stream for a message.
pub enum ToSend {
    Message(LeaderMessage),
    /// No message is due before this time.
    Later(Instant),
    /// The stream is open, but has nothing to send.
    Nothing,
    Closed,
}

impl Downlink {
    /// Takes the next message for the follower, if one is due.
    #[must_use]
    pub fn take(&self, now: Instant) -> ToSend {
        match self.stream.take(now.into()) {
            Ok(Some(message)) => ToSend::Message(message),
            Ok(None) => ToSend::Closed,
            Err(Some(due)) => ToSend::Later(due.into_std()),
            Err(None) => ToSend::Nothing,
        }
    }

    pub fn receive(&self, message: FollowerMessage) {
        self.streams.receive(&self.stream, message);
    }
}

impl Drop for Downlink {
    fn drop(&mut self) {
        self.streams.remove(self.kind, &self.stream);
    }
}

impl DrivenBroker {
    /// Returns the leaders that this broker needs replica streams to.
    pub fn wanted_leaders(&self) -> Vec<BrokerId> {
        self.parts.peers.fetchers.wanted()
    }

    /// Starts opening a stream to a leader. `kind` is 0 for the live stream and 1 for the catch-up
    /// stream. Returns `None` while the leader's address is unknown or this broker is unregistered.
    #[must_use]
    pub fn connect(&self, leader: BrokerId, kind: u32) -> Option<Call> {
        self.parts.peers.fetchers.call(leader, kind)
    }

    /// Handles a follower's handshake at the leader. Returns `None` if the leader rejects it.
    #[must_use]
    pub fn accept(&self, call: &Call) -> Option<Downlink> {
        let streams = Arc::clone(&self.parts.peers.streams);
        let stream = streams.open(call.hello()).ok()?;
        Some(Downlink {
            streams,
            stream,
            kind: call.hello().lane,
        })
    }

    /// Opens the follower's end of a stream that the leader has accepted.
    #[must_use]
    pub fn on_connected(&self, call: Call) -> Uplink {
        self.parts.peers.fetchers.up(call)
    }
}

//! Replica streams that somebody else carries, both ends of them.

use std::{sync::Arc, time::Instant};

use ottla_rpc::replication::{FollowerMessage, Hello, LeaderMessage};
use ottla_types::BrokerId;

use crate::{
    lane::Lane,
    replica_fetcher::driven::{Call, Uplink},
    replica_stream::FollowerStreams,
};

use super::DrivenBroker;

/// A stream that a follower has asked its leader for.
pub struct DrivenCall(Call);

impl DrivenCall {
    /// Its first message.
    #[must_use]
    pub fn hello(&self) -> &Hello {
        self.0.hello()
    }
}

/// The follower's end of a stream; it is down once dropped.
pub struct DrivenUplink(Uplink);

impl DrivenUplink {
    /// What is to be sent to the leader.
    #[must_use]
    pub fn take(&self) -> Option<FollowerMessage> {
        self.0.take()
    }

    /// What the leader has sent.
    pub fn receive(&self, message: LeaderMessage) {
        self.0.receive(message);
    }

    /// Whether the stream should stay up.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.0.is_wanted()
    }
}

/// The leader's end of a stream; it is down once dropped.
pub struct DrivenLane {
    streams: Arc<FollowerStreams>,
    lane: Arc<Lane>,
    kind: u32,
}

/// What a lane has to send.
pub enum ToSend {
    /// This, now.
    Message(LeaderMessage),
    /// Something, but not before this.
    Later(Instant),
    /// Nothing.
    Nothing,
    /// The leader has ended the stream.
    Closed,
}

impl DrivenLane {
    /// What is to be sent to the follower.
    #[must_use]
    pub fn take(&self, now: Instant) -> ToSend {
        match self.lane.take(now.into()) {
            Ok(Some(message)) => ToSend::Message(message),
            Ok(None) => ToSend::Closed,
            Err(Some(due)) => ToSend::Later(due.into_std()),
            Err(None) => ToSend::Nothing,
        }
    }

    /// What the follower has sent.
    pub fn receive(&self, message: FollowerMessage) {
        self.streams.receive(&self.lane, message);
    }
}

impl Drop for DrivenLane {
    fn drop(&mut self) {
        self.streams.remove(self.kind, &self.lane);
    }
}

impl DrivenBroker {
    /// Leaders that this broker wants streams to.
    #[must_use]
    pub fn wanted_leaders(&self) -> Vec<BrokerId> {
        self.fetchers.wanted()
    }

    /// Asks for a stream, `lane` 0 for live frames, 1 for catching up; `None` while the leader's
    /// address or this broker's registration is unknown.
    #[must_use]
    pub fn call(&self, leader: BrokerId, lane: u32) -> Option<DrivenCall> {
        self.fetchers.call(leader, lane).map(DrivenCall)
    }

    /// The leader has taken the call.
    #[must_use]
    pub fn up(&self, call: DrivenCall) -> DrivenUplink {
        DrivenUplink(self.fetchers.up(call.0))
    }

    /// A follower calls.
    ///
    /// # Errors
    /// Why it is refused.
    pub fn accept(&self, hello: &Hello) -> Result<DrivenLane, String> {
        let lane = self.streams.open(hello);
        Ok(DrivenLane {
            lane: lane.map_err(|status| status.message().to_owned())?,
            streams: Arc::clone(&self.streams),
            kind: hello.lane,
        })
    }
}

//! The follower's end of replica streams in the simulator, without gRPC.

use std::sync::{Arc, atomic::Ordering};

use ottla_rpc::replication::{FollowerMessage, Hello, LeaderMessage};
use ottla_types::BrokerId;

use super::{ConnectedStream, Fetchers, LeaderConnection, SendQueue, Target};

/// A follower's attempt to open a replica stream, which the leader has not accepted yet.
pub struct Call {
    connection: Arc<LeaderConnection>,
    kind: u32,
    target: Target,
    hello: Hello,
}

impl Call {
    pub(crate) fn hello(&self) -> &Hello {
        &self.hello
    }
}

/// The follower's end of a replica stream. Dropping it closes the stream.
pub struct Uplink {
    fetchers: Arc<Fetchers>,
    target: Target,
    session: ConnectedStream,
}

impl Fetchers {
    /// Returns the brokers that lead a partition followed by this broker.
    pub(crate) fn wanted(&self) -> Vec<BrokerId> {
        let connections = self.connections.lock();
        let wanted = connections
            .values()
            .filter(|connection| connection.wanted.load(Ordering::SeqCst) > 0);
        let mut wanted: Vec<BrokerId> = wanted.map(|connection| connection.leader).collect();
        wanted.sort_unstable();
        wanted
    }

    /// Starts opening a stream. Returns `None` while the leader or this broker is unregistered.
    pub(crate) fn call(&self, leader: BrokerId, kind: u32) -> Option<Call> {
        let target = self.target(leader)?;
        Some(Call {
            connection: self.connection(leader),
            kind,
            hello: self.hello(leader, kind, &target),
            target,
        })
    }

    /// Opens the follower's end of a stream that the leader has accepted.
    pub(crate) fn up(self: &Arc<Self>, call: Call) -> Uplink {
        let out = Arc::new(SendQueue::new(call.kind));
        Uplink {
            fetchers: Arc::clone(self),
            session: self.begin(&call.connection, call.kind, &out),
            target: call.target,
        }
    }
}

impl Uplink {
    pub fn take(&self) -> Option<FollowerMessage> {
        self.session.out.take()
    }

    pub fn receive(&self, message: LeaderMessage) {
        let leader = self.session.connection.leader;
        let out = &self.session.out;
        let received = self.fetchers.receive(leader, out, message);
        received.expect("a simulated network corrupts no message");
    }

    /// Returns whether to keep the stream open: a partition still follows that leader, and neither
    /// broker has registered again.
    pub fn is_wanted(&self) -> bool {
        let connection = &self.session.connection;
        connection.wanted.load(Ordering::SeqCst) > 0
            && self.fetchers.target(connection.leader).as_ref() == Some(&self.target)
    }
}

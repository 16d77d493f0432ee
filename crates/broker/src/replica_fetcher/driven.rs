//! Streams to leaders that somebody else carries: what goes out is taken, what comes in is given.

use std::sync::{Arc, atomic::Ordering};

use ottla_rpc::replication::{FollowerMessage, Hello, LeaderMessage};
use ottla_types::BrokerId;

use super::{Fetchers, Link, LinkSession, SendQueue, Target};

/// A stream to a leader that has been asked for.
pub(crate) struct Call {
    link: Arc<Link>,
    lane: u32,
    target: Target,
    hello: Hello,
}

impl Call {
    /// The first message.
    pub(crate) fn hello(&self) -> &Hello {
        &self.hello
    }
}

/// A stream to a leader, up until it is dropped.
pub(crate) struct Uplink {
    fetchers: Arc<Fetchers>,
    target: Target,
    session: LinkSession,
}

impl Fetchers {
    /// Leaders that some partition here follows.
    pub(crate) fn wanted(&self) -> Vec<BrokerId> {
        let links = self.links.lock();
        let wanted = links
            .values()
            .filter(|link| link.wanted.load(Ordering::SeqCst) > 0);
        let mut wanted: Vec<BrokerId> = wanted.map(|link| link.leader).collect();
        wanted.sort_unstable();
        wanted
    }

    /// Begins a stream; `None` while the leader or this broker's registration is unknown.
    pub(crate) fn call(&self, leader: BrokerId, lane: u32) -> Option<Call> {
        let target = self.target(leader)?;
        Some(Call {
            link: self.link(leader),
            lane,
            hello: self.hello(leader, lane, &target),
            target,
        })
    }

    /// The leader has taken the call.
    pub(crate) fn up(self: &Arc<Self>, call: Call) -> Uplink {
        let out = Arc::new(SendQueue::new(call.lane));
        Uplink {
            fetchers: Arc::clone(self),
            session: self.begin(&call.link, call.lane, &out),
            target: call.target,
        }
    }
}

impl Uplink {
    /// What is to be sent.
    pub(crate) fn take(&self) -> Option<FollowerMessage> {
        self.session.out.take()
    }

    /// What has come.
    pub(crate) fn receive(&self, message: LeaderMessage) {
        let (leader, out) = (self.session.link.leader, &self.session.out);
        self.fetchers.receive(leader, out, message);
    }

    /// Whether it should go on: somebody follows that leader, and both sides are who they were.
    pub(crate) fn is_wanted(&self) -> bool {
        let link = &self.session.link;
        link.wanted.load(Ordering::SeqCst) > 0
            && self.fetchers.target(link.leader).as_ref() == Some(&self.target)
    }
}

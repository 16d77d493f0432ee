//! Simulates the pings with which brokers measure the latency to each other
//! (docs/internals/replication.md#slow-nodes).

use ottla_broker::driven::Ping;
use ottla_types::BrokerEpoch;

use crate::{
    net::Place,
    params::{MS, Micros},
    world::World,
};

/// The time after which TCP sends a lost packet again.
const RETRANSMISSION: Micros = 200 * MS;

/// A ping on its way. Dropping it fails the ping.
struct Probe {
    ping: Ping,
    caller: usize,
    /// The broker epoch in the caller's hello.
    epoch: BrokerEpoch,
    callee: usize,
}

impl Probe {
    fn ends(&self) -> (Place, Place) {
        (Place::Broker(self.caller), Place::Broker(self.callee))
    }
}

impl World {
    pub(crate) fn send_pings(&mut self, caller: usize) {
        let Some(broker) = &self.nodes[caller].broker else {
            return;
        };
        for ping in broker.take_pings() {
            let callee = self.nodes.iter().position(|node| node.id == ping.peer);
            let broker = self.nodes[caller].broker.as_ref();
            let epoch = broker.and_then(|broker| broker.controller_client().broker_epoch());
            if let (Some(callee), Some(epoch)) = (callee, epoch) {
                let probe = Probe {
                    ping,
                    caller,
                    epoch,
                    callee,
                };
                let (from, to) = probe.ends();
                let delay = self.delay(from, to);
                self.after(to, delay, |world| world.ping_arrives(probe));
            }
        }
    }

    fn ping_arrives(&mut self, probe: Probe) {
        let (caller, callee) = probe.ends();
        if probe.ping.reply.is_canceled() {
            return;
        }
        if !self.net.carries_request(caller, callee) {
            return self.after(callee, RETRANSMISSION, |world| world.ping_arrives(probe));
        }
        let Some(broker) = &self.nodes[probe.callee].broker else {
            return;
        };
        let image = broker.handle().image();
        let known = image.broker(self.nodes[probe.caller].id);
        if known.is_some_and(|known| known.epoch == probe.epoch) {
            let delay = self.delay(callee, caller);
            self.after(caller, delay, |world| world.ping_returns(probe));
        }
    }

    fn ping_returns(&mut self, probe: Probe) {
        let (caller, callee) = probe.ends();
        if probe.ping.reply.is_canceled() {
            return;
        }
        if !self.net.carries_response(caller, callee) {
            return self.after(caller, RETRANSMISSION, |world| world.ping_returns(probe));
        }
        let _ = probe.ping.reply.send(());
        // The latency gauge reads the clock when its task runs, so the task must run now.
        if let Some(broker) = &mut self.nodes[probe.caller].broker {
            broker.poll_tasks();
        }
    }
}

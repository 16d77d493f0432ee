//! A script's faults of processes and of the network. They last until the script repairs them, or
//! ends.

use ottla_broker::{BrokerConfig, BrokerState};

use super::cluster::{Cluster, node};
use crate::{
    cluster::crashes::End,
    mix::FaultKind,
    net::{Defect, Place},
    params::{Fault, HUNG, Origin},
};

impl Cluster {
    /// Kills a broker. Its unsynced writes survive.
    pub fn kill(&mut self, broker: i32) {
        self.world.end(node(broker), End::Kill, HUNG);
    }

    /// Makes a running broker lose power. A random part of its unsynced changes survives.
    pub fn cut_power(&mut self, broker: i32) {
        self.note(FaultKind::PowerCut);
        self.world.end(node(broker), End::PowerCut, HUNG);
    }

    /// Shuts a broker down in a controlled way, and waits until it has stopped.
    #[track_caller]
    pub fn stop(&mut self, broker: i32) {
        self.world.nodes[node(broker)].starting = true;
        self.inject(Fault::new(FaultKind::Stop, broker, 0));
        self.wait_until("the broker to stop", |cluster| {
            cluster.running(broker).is_none()
        });
    }

    /// Starts a broker, and waits until the controllers have let it serve.
    #[track_caller]
    pub fn start(&mut self, broker: i32) {
        self.start_process(broker);
        self.wait_until("the broker to serve", |cluster| {
            cluster
                .running(broker)
                .is_some_and(|broker| broker.state() == BrokerState::Running)
        });
    }

    /// Starts a broker without waiting.
    pub fn start_process(&mut self, broker: i32) {
        self.world.start(node(broker));
    }

    /// Changes the configuration of one broker from its next start on, in place of any earlier
    /// change.
    pub fn configure(&mut self, broker: i32, configure: fn(&mut BrokerConfig)) {
        self.world.nodes[node(broker)].configure = configure;
    }

    /// Sets the wall clock of a machine ahead by this many milliseconds, also across restarts.
    pub fn shift_clock(&mut self, broker: i32, offset_ms: i64) {
        self.note(FaultKind::WrongClockAtStart);
        let at = &mut self.world.nodes[node(broker)];
        at.keeps_wrong_clock = true;
        at.wall_offset_ms = offset_ms;
    }

    /// Drops all packets between two brokers.
    pub fn cut_link(&mut self, one: i32, other: i32) {
        self.trace(format_args!(
            "cuts the link between brokers {one} and {other}"
        ));
        self.cut(Place::Broker(node(one)), Place::Broker(node(other)));
    }

    /// Isolates a broker from the other brokers and from the controllers, but not from clients.
    pub fn isolate(&mut self, broker: i32) {
        self.trace(format_args!("isolates broker {broker}"));
        let peers = (0..self.world.nodes.len()).map(Place::Broker);
        for peer in peers.chain([Place::Controllers]) {
            self.cut(Place::Broker(node(broker)), peer);
        }
    }

    /// Blocks the connections that one node opens to another, as a firewall does.
    pub fn block_calls(&mut self, caller: i32, callee: i32) {
        self.world.net.impair(
            (Place::Broker(node(caller)), Place::Broker(node(callee))),
            Defect::NoCalls,
        );
    }

    /// Keeps new metadata from a broker. Its heartbeats and commands still work.
    pub fn withhold_metadata(&mut self, broker: i32) {
        self.world.net.impair(
            (Place::Controllers, Place::Broker(node(broker))),
            Defect::NoMetadata,
        );
    }

    /// Delays the commit of a broker's commands, such as its ISR changes.
    pub fn hold_commands(&mut self, broker: i32) {
        self.world.net.impair(
            (Place::Broker(node(broker)), Place::Controllers),
            Defect::HeldCommands,
        );
    }

    /// Repairs all links, and releases metadata and commands.
    pub fn repair_network(&mut self) {
        self.trace(format_args!("repairs the network"));
        self.world.net.repair_all();
    }

    /// Leaves the cluster without an active controller.
    pub fn stop_controllers(&mut self) {
        self.world.controllers_change(HUNG);
    }

    /// Elects a new active controller after [`Cluster::stop_controllers`].
    pub fn start_controllers(&mut self) {
        self.world.controllers_elected(self.world.controllers.term);
    }

    /// Returns the broker on whose node the active controller runs, if nodes are combined.
    pub fn controller(&self) -> Option<i32> {
        Some(self.world.nodes[self.world.net.controller_node?].id.get())
    }

    /// Injects one of the faults that random seeds use. The fault ends by itself, and is skipped if
    /// no guarantee covers it in the present state. [`Cluster::count`] of its name shows whether it
    /// took effect.
    pub fn inject(&mut self, fault: Fault) {
        self.note(fault.kind);
        self.world.inject_now(fault);
    }

    /// Tells the checks that the run has this kind of fault. For example, they allow no alarm in a
    /// run with only crashes.
    pub(super) fn note(&mut self, kind: FaultKind) {
        if self.world.params.origin == Origin::Script {
            self.world.params.mix.insert(kind.into());
        }
    }

    fn cut(&mut self, one: Place, other: Place) {
        self.world.net.impair((one, other), Defect::Cut);
        self.world.net.impair((other, one), Defect::Cut);
    }
}

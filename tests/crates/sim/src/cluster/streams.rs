//! Simulated replica streams.
//!
//! Like TCP connections, they preserve order, stall during a network partition, and break if it
//! lasts or a process exits. Messages sent before a crash may arrive after it.

use std::{collections::VecDeque, time::Duration};

use ottla_broker::driven::{ToSend, Uplink};

use crate::{
    event::Event,
    late::Ends,
    net::Place,
    params::{MS, Micros, SECOND},
    state::streams::{Conn, ToFollower, ToLeader},
    world::World,
};

/// Time without connectivity after which a stream closes, like an HTTP/2 keep-alive timeout.
const KEEP_ALIVE: Micros = 4 * SECOND;
const CONNECT_TIMEOUT: Micros = SECOND;

impl World {
    /// Opens the replica streams that a follower needs, and closes unused or timed-out ones.
    pub(crate) fn poll_streams(&mut self, node: usize) {
        self.keep_alive(node);
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        let wanted = broker.wanted_leaders();
        let existing: Vec<((usize, u32), u64)> = self.nodes[node]
            .calls
            .iter()
            .map(|(key, conn)| (*key, *conn))
            .collect();
        for (key, conn) in existing {
            let Some(stream) = self.conns.get(&conn) else {
                self.nodes[node].calls.remove(&key);
                continue;
            };
            let unwanted = stream.uplink.as_ref().is_some_and(|up| !up.is_wanted());
            let slow = stream.call.is_some() && self.now > stream.began + CONNECT_TIMEOUT;
            if unwanted || slow {
                self.follower_leaves(conn, true);
            }
        }
        for leader in wanted {
            let Some(at) = self.nodes.iter().position(|other| other.id == leader) else {
                continue;
            };
            for kind in 0..2 {
                self.call(node, at, kind);
            }
        }
    }

    fn call(&mut self, node: usize, leader: usize, kind: u32) {
        let key = (leader, kind);
        let not_before = self.nodes[node].call_not_before.get(&key);
        if self.nodes[node].calls.contains_key(&key)
            || not_before.is_some_and(|at| self.now < *at)
            || leader == node
        {
            return;
        }
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        let Some(call) = broker.connect(self.nodes[leader].id, kind) else {
            return;
        };
        let pause = self.rng.between(20, 100) * MS;
        self.nodes[node]
            .call_not_before
            .insert(key, self.now + pause);
        let conn = self.new_id();
        self.nodes[node].calls.insert(key, conn);
        self.nodes[node].streams.insert(conn);
        self.nodes[leader].streams.insert(conn);
        self.conns.insert(
            conn,
            Conn {
                follower: node,
                leader,
                kind,
                began: self.now,
                call: Some(call),
                uplink: None,
                downlink: None,
                follower_gone: false,
                leader_gone: false,
                to_leader: VecDeque::new(),
                to_follower: VecDeque::new(),
                last: (0, 0),
                unreachable_since: None,
            },
        );
        self.send_to_leader(conn, ToLeader::Hello);
    }

    fn send_to_leader(&mut self, conn: u64, packet: ToLeader) {
        let delay = self.net.delay(&mut self.rng, &self.params);
        let Some(stream) = self.conns.get_mut(&conn) else {
            return;
        };
        let follower = Place::Broker(stream.follower);
        let leader = Place::Broker(stream.leader);
        let delay = delay + self.net.lag(follower, leader);
        stream.to_leader.push_back(packet);
        stream.last.0 = (self.now + delay).max(stream.last.0);
        let event = Event::Arrive {
            conn,
            to_leader: true,
        };
        self.queue.put(stream.last.0, event);
    }

    fn send_to_follower(&mut self, conn: u64, packet: ToFollower) {
        let delay = self.net.delay(&mut self.rng, &self.params);
        let Some(stream) = self.conns.get_mut(&conn) else {
            return;
        };
        let follower = Place::Broker(stream.follower);
        let leader = Place::Broker(stream.leader);
        let delay = delay + self.net.lag(leader, follower);
        stream.to_follower.push_back(packet);
        stream.last.1 = (self.now + delay).max(stream.last.1);
        let event = Event::Arrive {
            conn,
            to_leader: false,
        };
        self.queue.put(stream.last.1, event);
    }

    /// Returns the node at the receiving end of a stream in the given direction.
    pub(crate) fn receiver(&self, conn: u64, to_leader: bool) -> Option<usize> {
        let stream = self.conns.get(&conn)?;
        Some(if to_leader {
            stream.leader
        } else {
            stream.follower
        })
    }

    /// Delivers a stream's next message, or retries later if the network is partitioned.
    pub(crate) fn arrive(&mut self, conn: u64, to_leader: bool) {
        let Some(stream) = self.conns.get(&conn) else {
            return;
        };
        let follower = Place::Broker(stream.follower);
        let leader = Place::Broker(stream.leader);
        let can_send = if to_leader {
            self.net.carries_request(follower, leader)
        } else {
            self.net.carries_response(follower, leader)
        };
        if !can_send {
            let later = self.now + self.rng.between(20, 60) * MS;
            self.queue.put(later, Event::Arrive { conn, to_leader });
            return;
        }
        if to_leader {
            self.arrive_at_leader(conn);
        } else {
            self.arrive_at_follower(conn);
        }
        if let Some(stream) = self.conns.get(&conn)
            && stream.follower_gone
            && stream.leader_gone
        {
            let follower = stream.follower;
            let leader = stream.leader;
            self.nodes[follower].streams.remove(&conn);
            self.nodes[leader].streams.remove(&conn);
            self.conns.remove(&conn);
        }
    }

    fn arrive_at_leader(&mut self, conn: u64) {
        let stream_faults = self.stream_faults();
        let Some(stream) = self.conns.get_mut(&conn) else {
            return;
        };
        if let (Some(true), Some(ToLeader::Data(_)), Some(ToLeader::Data(_))) = (
            stream_faults,
            stream.to_leader.front(),
            stream.to_leader.get(1),
        ) {
            stream.to_leader.swap(0, 1);
        }
        let Some(packet) = stream.to_leader.pop_front() else {
            return;
        };
        let leader = stream.leader;
        if stream_faults == Some(false) && matches!(packet, ToLeader::Data(_)) {
            let mut again = packet.clone();
            if let ToLeader::Data(message) = &mut again {
                // Flow-control credit is never duplicated by a real transport.
                message.credit_bytes = 0;
            }
            stream.to_leader.push_front(again);
            let event = Event::Arrive {
                conn,
                to_leader: true,
            };
            self.queue.put(self.now + self.rng.below(5 * MS), event);
        }
        match packet {
            ToLeader::Hello => self.accept(conn, leader),
            ToLeader::Data(message) => {
                let late = self.ends(conn).and_then(|ends| {
                    let wanted = self.may_be_late();
                    self.late.at_leader(ends, conn, &message, wanted)
                });
                self.reached_late(late.is_some());
                let stream = self.conns.get(&conn);
                if let Some(downlink) = stream.and_then(|stream| stream.downlink.as_ref()) {
                    for message in [Some(message), late].into_iter().flatten() {
                        downlink.receive(message);
                    }
                }
            }
            ToLeader::Closed => {
                if let Some(stream) = self.conns.get_mut(&conn) {
                    stream.downlink = None;
                    stream.leader_gone = true;
                }
            }
        }
        self.pump_soon(leader);
    }

    fn accept(&mut self, conn: u64, leader: usize) {
        let Some(stream) = self.conns.get_mut(&conn) else {
            return;
        };
        let response = match (&self.nodes[leader].broker, &stream.call) {
            (Some(broker), Some(call)) => broker.accept(call),
            _ => None,
        };
        match response {
            Some(downlink) => {
                stream.downlink = Some(downlink);
                self.send_to_follower(conn, ToFollower::Accepted);
            }
            None => {
                stream.leader_gone = true;
                self.send_to_follower(conn, ToFollower::Rejected);
            }
        }
    }

    fn arrive_at_follower(&mut self, conn: u64) {
        let stream_faults = self.stream_faults();
        let Some(stream) = self.conns.get_mut(&conn) else {
            return;
        };
        if let (Some(true), Some(ToFollower::Data(_)), Some(ToFollower::Data(_))) = (
            stream_faults,
            stream.to_follower.front(),
            stream.to_follower.get(1),
        ) {
            stream.to_follower.swap(0, 1);
            self.trace.reach("a frame overtook another");
        }
        let Some(packet) = stream.to_follower.pop_front() else {
            return;
        };
        let follower = stream.follower;
        if stream_faults == Some(false) && matches!(packet, ToFollower::Data(_)) {
            stream.to_follower.push_front(packet.clone());
            let event = Event::Arrive {
                conn,
                to_leader: false,
            };
            self.queue.put(self.now + self.rng.below(5 * MS), event);
            self.trace.reach("a frame was duplicated");
        }
        match packet {
            ToFollower::Accepted => {
                let call = stream.call.take();
                if let (Some(call), Some(broker)) = (call, &self.nodes[follower].broker) {
                    stream.uplink = Some(broker.on_connected(call));
                }
            }
            ToFollower::Rejected | ToFollower::Closed => self.follower_leaves(conn, false),
            ToFollower::Data(message) => {
                let late = self.ends(conn).and_then(|ends| {
                    let wanted = self.may_be_late();
                    self.late.at_follower(ends, conn, &message, wanted)
                });
                self.reached_late(late.is_some());
                let stream = self.conns.get(&conn);
                if let Some(uplink) = stream.and_then(|stream| stream.uplink.as_ref()) {
                    for message in [Some(message), late].into_iter().flatten() {
                        uplink.receive(message);
                    }
                }
            }
        }
        self.pump_soon(follower);
    }

    /// Returns the broker incarnations at both ends of a stream, if this run replays old messages.
    fn ends(&self, conn: u64) -> Option<Ends> {
        let stream = self
            .conns
            .get(&conn)
            .filter(|_| self.params.stream_faults > 0)?;
        let incarnation = |node: usize| (node, self.nodes[node].incarnation);
        Some((
            incarnation(stream.follower),
            incarnation(stream.leader),
            stream.kind,
        ))
    }

    fn may_be_late(&mut self) -> bool {
        !self.faults.ended && self.rng.chance(self.params.stream_faults * 10)
    }

    fn reached_late(&mut self, late: bool) {
        if late {
            self.trace
                .reach("a message of a broken stream was replayed");
        }
    }

    /// Draws a delivery fault: `Some(true)` reorders a message, `Some(false)` duplicates it.
    fn stream_faults(&mut self) -> Option<bool> {
        if self.params.stream_faults == 0
            || self.faults.ended
            || !self.rng.chance(self.params.stream_faults)
        {
            return None;
        }
        Some(self.rng.chance(500))
    }

    /// Closes the follower's end of a stream, optionally notifying the leader.
    pub(crate) fn follower_leaves(&mut self, conn: u64, notify_peer: bool) {
        let Some(stream) = self.conns.get_mut(&conn) else {
            return;
        };
        stream.call = None;
        stream.uplink = None;
        stream.follower_gone = true;
        let node = stream.follower;
        let key = (stream.leader, stream.kind);
        if self.nodes[node].calls.get(&key) == Some(&conn) {
            self.nodes[node].calls.remove(&key);
        }
        if notify_peer {
            self.send_to_leader(conn, ToLeader::Closed);
        }
    }

    fn leader_leaves(&mut self, conn: u64, notify_peer: bool) {
        let Some(stream) = self.conns.get_mut(&conn) else {
            return;
        };
        stream.downlink = None;
        stream.leader_gone = true;
        if notify_peer {
            self.send_to_follower(conn, ToFollower::Closed);
        }
    }

    fn streams_of(&self, node: usize) -> Vec<u64> {
        self.nodes[node].streams.iter().copied().collect()
    }

    /// Closes all streams of a broker that has exited. Peers are notified only if its machine is
    /// still up.
    pub(crate) fn end_streams(&mut self, node: usize, notify_peer: bool) {
        for conn in self.streams_of(node) {
            let Some(stream) = self.conns.get(&conn) else {
                continue;
            };
            if stream.follower == node && !stream.follower_gone {
                self.follower_leaves(conn, notify_peer);
            } else if stream.leader == node && !stream.leader_gone {
                self.leader_leaves(conn, notify_peer);
            }
        }
    }

    /// Closes streams whose peer has been unreachable for the keep-alive timeout.
    fn keep_alive(&mut self, node: usize) {
        for conn in self.streams_of(node) {
            let Some(stream) = self.conns.get_mut(&conn) else {
                continue;
            };
            let one = stream.follower;
            let other = stream.leader;
            let silent = |at: usize| self.nodes[at].paused || self.nodes[at].broker.is_none();
            let unreachable = !self
                .net
                .is_connected(Place::Broker(one), Place::Broker(other))
                || silent(one)
                || silent(other);
            if !unreachable {
                stream.unreachable_since = None;
                continue;
            }
            let since = *stream.unreachable_since.get_or_insert(self.now);
            if self.now < since + KEEP_ALIVE {
                continue;
            }
            let follower_here = one == node && !stream.follower_gone;
            let leader_here = other == node && !stream.leader_gone;
            if follower_here {
                self.follower_leaves(conn, true);
            } else if leader_here {
                self.leader_leaves(conn, true);
            }
        }
    }

    /// Sends the node's pending replica stream messages.
    pub(crate) fn send_streams(&mut self, node: usize) {
        let instant = self.base + Duration::from_micros(self.now);
        for conn in self.streams_of(node) {
            let Some(stream) = self.conns.get(&conn) else {
                continue;
            };
            if stream.follower == node {
                let message = stream.uplink.as_ref().and_then(Uplink::take);
                if let Some(message) = message {
                    self.send_to_leader(conn, ToLeader::Data(message));
                }
                continue;
            }
            let Some(downlink) = &stream.downlink else {
                continue;
            };
            match downlink.take(instant) {
                ToSend::Message(message) => self.send_to_follower(conn, ToFollower::Data(message)),
                ToSend::Later(due) => {
                    let wait = due.saturating_duration_since(instant).as_micros();
                    let at = self.now + u64::try_from(wait).unwrap_or(0) + 1;
                    self.pump_at(node, at);
                }
                ToSend::Nothing => {}
                ToSend::Closed => self.leader_leaves(conn, true),
            }
        }
    }
}

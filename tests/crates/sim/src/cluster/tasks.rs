//! A deterministic executor, so that clients and request handlers can be written as `async` code.
//!
//! A task reaches the [`World`] only through [`Sim::with`]. There are no wakers: a client task is
//! polled when its timer or response arrives, and a broker's tasks whenever that broker runs.

use std::{cell::Cell, future::poll_fn, rc::Rc, task::Poll};

use futures::FutureExt as _;
use tokio::time::Instant;

use ottla_broker::BrokerHandle;

use crate::{
    event::{Action, Event},
    net::Place,
    params::{MS, Micros},
    world::World,
};

const REQUEST_TIMEOUT: Micros = 1_500 * MS;

/// How the network may deliver a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// The request is dropped if its sender has stopped waiting for it.
    WhileAwaited,
    /// The request can arrive after its sender has given up. With this probability per thousand,
    /// the connection breaks immediately and the request arrives much later.
    MaybeLate(u64),
}

/// A task's handle to the simulation.
#[derive(Clone)]
pub(crate) struct Sim {
    place: Place,
    task: u64,
    action: Rc<Cell<Option<Action<World>>>>,
}

/// Waits until `poll` returns a value.
pub(crate) async fn until<T>(mut poll: impl FnMut() -> Option<T>) -> T {
    poll_fn(|_| poll().map_or(Poll::Pending, Poll::Ready)).await
}

impl Sim {
    /// Runs `action` on the simulation state. No virtual time passes.
    pub(crate) async fn with<T: 'static>(
        &self,
        action: impl FnOnce(&mut World) -> T + 'static,
    ) -> T {
        let slot = Rc::new(Cell::new(None));
        let result = Rc::clone(&slot);
        self.action
            .set(Some(Box::new(move |world| slot.set(Some(action(world))))));
        until(|| result.take()).await
    }

    /// Counts a hit of a coverage point.
    pub(crate) async fn reach(&self, point: &'static str) {
        self.with(move |world| world.trace.reach(point)).await;
    }

    pub(crate) async fn sleep(&self, duration: Micros) {
        let slot = Rc::new(Cell::new(None));
        let sim = self.clone();
        let timer = Rc::clone(&slot);
        self.with(move |world| sim.wake(world, duration, timer, ()))
            .await;
        until(|| slot.take()).await;
    }

    /// Runs `handler` on a broker across the network. Returns `None` if no response arrives.
    pub(crate) async fn request<T: 'static>(
        &self,
        node: usize,
        delivery: Delivery,
        handler: impl AsyncFnOnce(Sim) -> T + 'static,
    ) -> Option<T> {
        let slot = Rc::new(Cell::new(None));
        let is_awaited = Rc::new(Cell::new(true));
        let from = self.place;
        let to = Place::Broker(node);
        let caller = self.clone();
        let response = Rc::clone(&slot);
        let serve = async move |sim: Sim| {
            let result = handler(sim.clone()).await;
            let respond = move |world: &mut World| {
                if world.net.carries_response(from, to) {
                    let delay = world.delay(to, from);
                    caller.wake(world, delay, response, Some(result));
                }
            };
            sim.with(respond).await;
        };
        let caller = self.clone();
        let timer = Rc::clone(&slot);
        let awaited = Rc::clone(&is_awaited);
        let send = move |world: &mut World| {
            let (delay, timeout) = world.request_timing(node, delivery);
            caller.wake(world, timeout, timer, None);
            world.after(to, delay + world.net.lag(from, to), move |world| {
                let is_delivered = awaited.get() || delivery != Delivery::WhileAwaited;
                if is_delivered
                    && world.nodes[node].broker.is_some()
                    && world.net.carries_request(from, to)
                {
                    world.spawn(to, serve);
                }
            });
        };
        self.with(send).await;
        let response = until(|| slot.take()).await;
        is_awaited.set(false);
        response
    }

    /// Calls each broker in turn, with a deadline. Has `None` for those that do not respond.
    pub(crate) async fn ask_all<T: 'static>(
        &self,
        call: impl AsyncFnOnce(BrokerHandle, Instant) -> Option<T> + Copy + 'static,
    ) -> Vec<Option<T>> {
        let mut responses = Vec::new();
        for node in 0..self.with(|world| world.nodes.len()).await {
            let look_up = move |world: &mut World| {
                let at = &world.nodes[node];
                Some((
                    at.broker.as_ref()?.handle(),
                    at.deadline(REQUEST_TIMEOUT / 3),
                ))
            };
            let serve = async move |sim: Sim| {
                let (broker, deadline) = sim.with(look_up).await?;
                call(broker, deadline).await
            };
            responses.push(
                self.request(node, Delivery::WhileAwaited, serve)
                    .await
                    .flatten(),
            );
        }
        responses
    }

    /// Stores `value` in `slot` after `delay` and polls this task.
    fn wake<T: 'static>(
        &self,
        world: &mut World,
        delay: Micros,
        slot: Rc<Cell<Option<T>>>,
        value: T,
    ) {
        let place = self.place;
        let task = self.task;
        world.after(place, delay, move |world| {
            slot.set(Some(value));
            world.wake_task(place, task);
        });
    }
}

impl World {
    /// Starts a task. A broker's task is paused with that broker and dropped when it crashes.
    pub(crate) fn spawn(&mut self, place: Place, run: impl AsyncFnOnce(Sim) + 'static) {
        let task = self.new_id();
        let sim = Sim {
            place,
            task,
            action: Rc::default(),
        };
        self.tasks.insert(
            (place, task),
            (
                Rc::clone(&sim.action),
                async move { run(sim).await }.boxed_local(),
            ),
        );
        self.wake_task(place, task);
    }

    pub(crate) fn poll_tasks(&mut self, node: usize) {
        if self.nodes[node].is_off() {
            return; // The power failed during this step, so nothing leaves the machine.
        }
        let place = Place::Broker(node);
        let tasks = self.tasks.range((place, 0)..=(place, u64::MAX));
        for key in tasks.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.poll_task(key);
        }
    }

    /// Drops the tasks of a broker that has crashed or stopped.
    pub(crate) fn drop_tasks(&mut self, node: usize) {
        self.nodes[node].shares = None;
        self.nodes[node].remote = None;
        self.nodes[node].mirrors = None;
        self.tasks
            .retain(|(place, _), _| *place != Place::Broker(node));
    }

    fn wake_task(&mut self, place: Place, task: u64) {
        match place {
            Place::Broker(node) if self.tasks.contains_key(&(place, task)) => self.pump_soon(node),
            _ => self.poll_task((place, task)),
        }
    }

    fn poll_task(&mut self, key: (Place, u64)) {
        let Some((slot, mut future)) = self.tasks.remove(&key) else {
            return;
        };
        while (&mut future).now_or_never().is_none() {
            let Some(action) = slot.take() else {
                self.tasks.insert(key, (slot, future));
                return;
            };
            action(self);
        }
    }

    /// Runs `action` after `delay`. At a paused broker it waits for the end of the pause.
    pub(crate) fn after(
        &mut self,
        place: Place,
        delay: Micros,
        action: impl FnOnce(&mut World) + 'static,
    ) {
        self.queue
            .put(self.now + delay, Event::Action(place, Box::new(action)));
    }

    /// Returns how long a request takes to arrive and how long its sender waits for the response.
    fn request_timing(&mut self, node: usize, delivery: Delivery) -> (Micros, Micros) {
        let delay = self.net.delay(&mut self.rng, &self.params);
        if let Delivery::MaybeLate(chance) = delivery
            && !self.faults.ended
            && self.rng.chance(chance)
        {
            let longest = (20 * MS) << self.rng.below(6);
            return (self.rng.between(delay, longest), delay);
        }
        let is_rejected = self.nodes[node].broker.is_none() && !self.nodes[node].powered_off;
        (delay, if is_rejected { delay } else { REQUEST_TIMEOUT })
    }
}

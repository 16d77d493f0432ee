//! Runs a shard on its thread. If only follower acknowledgements are queued, a network thread runs
//! the round instead (docs/internals/replication.md#acknowledgements).

use std::{io, sync::Arc, thread::JoinHandle, time::Duration};

use parking_lot::Mutex;

use ottla_tasks::{Task, TaskGroup};

use super::Shard;
use crate::mailbox::{Mailbox, NextTimer};

impl Shard {
    /// Starts the shard's thread, which ends after a request to stop. Also spawns in `tasks` the relay
    /// through which network tasks wake that thread.
    pub(crate) fn spawn(self, tasks: &TaskGroup) -> io::Result<JoinHandle<()>> {
        let thread = std::thread::Builder::new().name(format!("shard-{}", self.number));
        let mailbox = Arc::clone(&self.env.mailbox);
        // This lock is never contended, because the mailbox lets only one thread run a round at a
        // time.
        let slot = Arc::new(Mutex::new(Some(self)));
        let relay = relay(Arc::clone(&slot), Arc::clone(&mailbox));
        let thread = thread.spawn(move || run(&slot, &mailbox))?;
        tasks.spawn(Task::vital("wake_relay", relay));
        Ok(thread)
    }
}

async fn relay(slot: Arc<Mutex<Option<Shard>>>, mailbox: Arc<Mailbox>) {
    let count_acks = |acks| match &mut *slot.lock() {
        Some(shard) => shard.count_acks(acks),
        None => NextTimer::Unchanged,
    };
    mailbox.relay_wakes(count_acks).await;
}

fn run(slot: &Mutex<Option<Shard>>, mailbox: &Mailbox) {
    let mut timeout = Duration::ZERO;
    while let Some(batch) = mailbox.begin_turn(timeout) {
        let mut slot = slot.lock();
        let Some(shard) = &mut *slot else { return };
        if let Some(end) = shard.step(batch) {
            return slot.take().map_or((), |shard| shard.end(end));
        }
        timeout = shard.env.clock.until(shard.next_tick());
        drop(slot);
        mailbox.end_turn();
    }
}

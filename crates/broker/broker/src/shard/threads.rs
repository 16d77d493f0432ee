//! Runs a shard on two threads that take turns.
//!
//! When a round ends with a journal sync due, its thread releases the shard and runs the sync
//! itself, while the other thread handles new input. A single request thus needs no switch to a
//! flush thread and back, and a stalled disk still cannot block the shard (guarantee
//! `slow-nodes-demoted`). Only one of the two threads syncs at a time. Further syncs run on the
//! journal pool of their disk.
//!
//! If only follower acknowledgements are queued, a network thread runs the round itself (ADR 69).

use std::{io, sync::Arc, thread::JoinHandle, time::Duration};

use parking_lot::Mutex;

use ottla_tasks::{Task, TaskGroup};

use super::Shard;
use crate::{
    disk::journal::JournalSync,
    mailbox::{Mailbox, NextTimer},
};

impl Shard {
    /// Starts the shard's two threads, which end after a request to stop. Also spawns in `tasks`
    /// the relay through which network tasks wake those threads.
    pub(crate) fn spawn(self, tasks: &TaskGroup) -> io::Result<[JoinHandle<()>; 2]> {
        let name = format!("shard-{}", self.number);
        let mailbox = Arc::clone(&self.env.mailbox);
        // This lock is never contended, because the mailbox lets only one thread run a round at a
        // time.
        let slot = Arc::new(Mutex::new(Some(self)));
        let spawn = || {
            let slot = Arc::clone(&slot);
            let mailbox = Arc::clone(&mailbox);
            std::thread::Builder::new()
                .name(name.clone())
                .spawn(move || take_turns(&slot, &mailbox))
        };
        let threads = [spawn()?, spawn()?];
        tasks.spawn(Task::vital("wake_relay", relay(slot, mailbox)));
        Ok(threads)
    }

    /// Begins all due syncs, and returns the one that this thread should run.
    fn dispatch_syncs(&mut self) -> Option<JournalSync> {
        let mut own = None;
        while let Some(sync) = self.begin_sync() {
            if self.journals.inline.is_none() && !sync.overlaps {
                self.journals.inline = Some(sync.disk.number);
                own = Some(sync);
            } else {
                Arc::clone(&sync.disk.journal_pool).submit(|| sync.run_and_post());
            }
        }
        own
    }
}

async fn relay(slot: Arc<Mutex<Option<Shard>>>, mailbox: Arc<Mailbox>) {
    let count_acks = |acks| match &mut *slot.lock() {
        Some(shard) => shard.count_acks(acks),
        None => NextTimer::Unchanged,
    };
    mailbox.relay_wakes(count_acks).await;
}

fn take_turns(slot: &Mutex<Option<Shard>>, mailbox: &Mailbox) {
    let mut completion = None;
    let mut timeout = Duration::ZERO;
    while let Some(batch) = mailbox.begin_turn(completion.take(), timeout) {
        let mut slot = slot.lock();
        let Some(shard) = &mut *slot else { return };
        if let Some(end) = shard.step(batch) {
            return slot.take().map_or((), |shard| shard.end(end));
        }
        let sync = shard.dispatch_syncs();
        timeout = shard.env.clock.until(shard.next_tick());
        drop(slot);
        mailbox.end_turn(sync.is_some());
        completion = sync.map(JournalSync::run);
    }
}

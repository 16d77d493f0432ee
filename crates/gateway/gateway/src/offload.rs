//! Keeps TLS handshakes and requests with many elements off the network threads, where they would
//! delay every tenant (guarantee `tenant-fairness`).

use std::{
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
};

use futures::future::BoxFuture;
use tokio::{runtime::Handle, sync::Notify};
use tokio_util::task::TaskTracker;

use ottla_budget::{Budget, background};
use ottla_ledger::Tenant;

use crate::connection::{Call, PendingResponse, Response};

/// Runs a request's work on blocking threads, in one of its tenant's slots.
#[derive(Clone)]
pub(crate) struct Offload {
    pub(crate) slots: Budget,
    pub(crate) tenant: Tenant,
    pub(crate) tasks: TaskTracker,
}

impl Offload {
    /// Offloads `admit` and the futures that it returns.
    pub(crate) fn call<F: Send + 'static>(
        self,
        admit: impl FnOnce() -> Call<F> + Send + 'static,
    ) -> Call<F> {
        let admission = Box::pin(async move {
            match admit() {
                Call::Admitted(response) => Some(response),
                Call::Admitting(admission) => admission.await,
                Call::Rejected => None,
            }
        });
        Call::Admitting(Box::pin(async move {
            let response = self.run(admission).await.flatten()?;
            let response = async move { self.run(response).await.unwrap_or(Response::Close) };
            Some(Box::pin(response) as PendingResponse<F>)
        }))
    }

    /// Runs `work` to completion on blocking threads. Holds a slot only while `work` is polled, not
    /// while it waits. Returns `None` if `work` panicked.
    pub(crate) async fn run<T: Send + 'static>(&self, work: BoxFuture<'static, T>) -> Option<T> {
        let woken = Arc::new(Woken(Notify::new()));
        let mut slot = self.slots.acquire(&self.tenant, 1).await;
        let mut started = Started {
            work: Some(work),
            offload: self.clone(),
            runtime: Handle::current(),
        };
        loop {
            let waker = Waker::from(Arc::clone(&woken));
            let step = move || {
                let _slot = slot;
                started.poll(&waker).ok_or(started)
            };
            let step = self.tasks.spawn_blocking_on(step, background());
            match step.await.ok()? {
                Ok(output) => return Some(output),
                Err(pending) => started = pending,
            }
            woken.0.notified().await;
            slot = self.slots.acquire(&self.tenant, 1).await;
        }
    }
}

/// Offloaded work that has started. If its client disconnects, the work is also dropped on a
/// blocking thread, because dropping it can write an audit line for each item of the request.
struct Started<T: 'static> {
    /// `None` once the work has finished.
    work: Option<BoxFuture<'static, T>>,
    offload: Offload,
    runtime: Handle,
}

impl<T> Started<T> {
    fn poll(&mut self, waker: &Waker) -> Option<T> {
        let _entered = self.runtime.enter();
        let mut work = self.work.take()?;
        if let Poll::Ready(output) = work.as_mut().poll(&mut Context::from_waker(waker)) {
            return Some(output);
        }
        self.work = Some(work);
        None
    }
}

impl<T> Drop for Started<T> {
    fn drop(&mut self) {
        let Some(work) = self.work.take() else {
            return;
        };
        let offload = self.offload.clone();
        let runtime = self.runtime.clone();
        let discard = async move {
            let slot = offload.slots.acquire(&offload.tenant, 1).await;
            let step = move || {
                let _slot = slot;
                let _entered = runtime.enter();
                drop(work);
            };
            offload.tasks.spawn_blocking_on(step, background());
        };
        self.offload.tasks.spawn_on(discard, &self.runtime);
    }
}

struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offload() -> Offload {
        Offload {
            slots: Budget::new("slots", 1),
            tenant: Tenant::named("a"),
            tasks: TaskTracker::new(),
        }
    }

    #[tokio::test]
    async fn abandoned_work_is_dropped_off_the_network_thread() {
        struct Witness(tokio::sync::mpsc::Sender<std::thread::ThreadId>);
        impl Drop for Witness {
            fn drop(&mut self) {
                self.0.try_send(std::thread::current().id()).unwrap();
            }
        }
        let offload = offload();
        let (sender, mut dropped_on) = tokio::sync::mpsc::channel(1);
        let waiting = offload.run(Box::pin(async {
            let _witness = Witness(sender);
            std::future::pending::<()>().await;
        }));
        // The second job gets the slot as soon as the first job has been polled once.
        tokio::select! {
            biased;
            _ = waiting => {}
            _ = offload.run(Box::pin(async {})) => {}
        }
        assert_ne!(
            dropped_on.recv().await.unwrap(),
            std::thread::current().id()
        );
    }

    #[tokio::test]
    async fn offloaded_work_holds_no_network_thread_and_no_slot_while_it_waits() {
        let offload = offload();
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let waiting = offload.run(Box::pin(async { receiver.await.unwrap() }));
        let sending = offload.run(Box::pin(async { sender.send(std::thread::current().id()) }));
        let (thread, _) = tokio::join!(biased; waiting, sending);
        assert_ne!(thread.unwrap(), std::thread::current().id());
    }
}

//! Keeps requests with many elements off the network threads, where decoding or answering one
//! would delay every tenant.

use std::{
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
};

use futures::future::BoxFuture;
use tokio::{runtime::Handle, sync::Notify};
use tokio_util::task::TaskTracker;

use ottla_budget::{Budget, Tenant, background};

use crate::connection::{Admitted, Call, MemoryPermit, Response};

/// Runs a request's work on blocking threads, in one of its tenant's slots.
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
        Call::Admitting(Box::new(|permit| {
            let admission = Box::pin(async move {
                match admit() {
                    Call::Admitted(response) => Some(Admitted { response, permit }),
                    Call::Admitting(admission) => Some(admission(permit).await),
                    Call::Rejected => None,
                }
            });
            Box::pin(async move {
                match self.run(admission).await.flatten() {
                    Some(Admitted { response, permit }) => Admitted {
                        response: Box::pin(async move {
                            self.run(response).await.unwrap_or(Response::Close)
                        }),
                        permit,
                    },
                    None => Admitted {
                        response: Box::pin(async { Response::Close }),
                        permit: MemoryPermit::default(),
                    },
                }
            })
        }))
    }

    /// Holds a slot only while `work` is polled, not while it waits. `None` if it panicked.
    async fn run<T: Send + 'static>(&self, mut work: BoxFuture<'static, T>) -> Option<T> {
        let woken = Arc::new(Woken(Notify::new()));
        loop {
            let slot = self.slots.acquire(&self.tenant, 1).await;
            let waker = Waker::from(Arc::clone(&woken));
            let runtime = Handle::current();
            let step = move || {
                let (_slot, _entered) = (slot, runtime.enter());
                match work.as_mut().poll(&mut Context::from_waker(&waker)) {
                    Poll::Ready(output) => Ok(output),
                    Poll::Pending => Err(work),
                }
            };
            let step = self.tasks.spawn_blocking_on(step, background());
            match step.await.ok()? {
                Ok(output) => return Some(output),
                Err(pending) => work = pending,
            }
            woken.0.notified().await;
        }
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

    #[tokio::test]
    async fn x20_offloaded_work_holds_no_network_thread_and_no_slot_while_it_waits() {
        let offload = Offload {
            slots: Budget::new("slots", 1),
            tenant: Tenant::named("a"),
            tasks: TaskTracker::new(),
        };
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let waiting = offload.run(Box::pin(async { receiver.await.unwrap() }));
        let sending = offload.run(Box::pin(async { sender.send(std::thread::current().id()) }));
        let (thread, _) = tokio::join!(biased; waiting, sending);
        assert_ne!(thread.unwrap(), std::thread::current().id());
    }
}

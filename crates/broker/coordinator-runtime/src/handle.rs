//! The handle through which request handlers call a running coordinator service.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use ottla_coordinator::{CoordinatorError, StateBudget};
use ottla_ledger::{Tenant, Usage};
use ottla_types::{BrokerId, Offset, PartitionId};

use crate::{
    call::{Call, PendingResponse, Request},
    config::TopicSpec,
    machine::StateMachine,
    topic::InternalTopic,
};

/// How long a request waits for space in a full inbox before it fails with `NotAvailable`.
const INBOX_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of calls that one [`Handle::call_all`] has in flight: a sixteenth of the inbox.
const CALLS_MAX: usize = 128;

/// How many bytes one partition contributes to a page of [`Handle::visit_rows`]. A row counts as
/// the length of its key plus 64 bytes.
const PAGE_BYTES: usize = 32 << 10;

/// Rows with their coordinator keys, in key order.
pub type Rows<'a, T> = Box<dyn Iterator<Item = (String, T)> + 'a>;

/// Asks the service to pause until the given deadline. The service replies with a sender, and
/// resumes early when that sender is dropped.
pub(crate) type PauseRequest = (Instant, oneshot::Sender<oneshot::Sender<()>>);

/// A cloneable handle to a coordinator service. Dropping a call's future does not cancel the call.
pub struct Handle<S: StateMachine> {
    pub(crate) inbox: mpsc::Sender<Request<S>>,
    pub(crate) pauses: mpsc::Sender<PauseRequest>,
    pub(crate) topic: Arc<InternalTopic>,
    pub(crate) metrics: Arc<Mutex<S::Metrics>>,
    pub(crate) budget: StateBudget,
}

impl<S: StateMachine> Clone for Handle<S> {
    fn clone(&self) -> Handle<S> {
        Handle {
            inbox: self.inbox.clone(),
            pauses: self.pauses.clone(),
            topic: Arc::clone(&self.topic),
            metrics: Arc::clone(&self.metrics),
            budget: self.budget.clone(),
        }
    }
}

impl<S: StateMachine> Handle<S> {
    pub fn topic(&self) -> &TopicSpec {
        &self.topic.spec
    }

    /// Returns the broker that coordinates `key`, creating the internal topic if it is missing.
    ///
    /// # Errors
    /// Fails with `NotAvailable` until the topic exists and the key's partition has an unfenced
    /// leader.
    pub async fn find_coordinator(
        &self,
        key: &str,
        deadline: Instant,
    ) -> Result<BrokerId, S::Error> {
        let coordinator = self.topic.find_coordinator(key, deadline).await;
        Ok(coordinator.ok_or(CoordinatorError::NotAvailable)?)
    }

    /// Runs a call on this broker's coordinator for the call's key.
    ///
    /// # Errors
    /// Fails if the state machine rejects the call, or with a [`CoordinatorError`] of the runtime.
    pub async fn call<C: Call<S>>(&self, call: C) -> Result<C::Response, S::Error> {
        let (request, response) = Request::call(call);
        self.send(request, response).await
    }

    /// Like [`Handle::call`], for a call that may create state, which `tenant` then owns (guarantee
    /// `tenant-fairness`).
    ///
    /// # Errors
    /// Fails as [`Handle::call`] does.
    pub async fn call_as<C: Call<S>>(
        &self,
        tenant: &Tenant,
        call: C,
    ) -> Result<C::Response, S::Error> {
        let (request, response) = Request::call_as(Some(tenant.clone()), call);
        self.send(request, response).await
    }

    /// Runs the calls in chunks of concurrent calls, so that other clients are served between the
    /// chunks. Returns the results in order.
    ///
    /// # Errors
    /// Each call fails on its own, as in [`Handle::call`]. A failure does not stop the later calls.
    pub async fn call_all<C: Call<S>>(&self, calls: Vec<C>) -> Vec<Result<C::Response, S::Error>> {
        let mut results = Vec::with_capacity(calls.len());
        let mut calls = calls.into_iter();
        while calls.len() > 0 {
            let chunk = join_all(calls.by_ref().take(CALLS_MAX).map(|call| self.call(call)));
            results.extend(chunk.await);
        }
        results
    }

    /// Concatenates the results of `read` over all partitions that this broker coordinates.
    ///
    /// # Errors
    /// Fails with `LoadInProgress` while any partition is loading, and with `NotAvailable` if the
    /// service is overloaded or stopped.
    pub async fn scan<T: Send + 'static>(
        &self,
        read: impl FnMut(&S) -> Vec<T> + Send + 'static,
    ) -> Result<Vec<T>, S::Error> {
        let (request, response) = Request::scan(read);
        self.send(request, response).await
    }

    /// Returns the offset up to which each partition that this broker serves has applied its log. A
    /// write that timed out can commit later, and is applied only some time after that.
    ///
    /// # Errors
    /// Fails with `NotAvailable` if the service is overloaded or stopped.
    pub async fn applied(&self) -> Result<BTreeMap<PartitionId, Offset>, S::Error> {
        let (request, response) = Request::applied();
        self.send(request, response).await
    }

    /// Passes all rows of the partitions that this broker coordinates to `visit`. They are read in
    /// pages, so that calls are served in between. `rows` returns a partition's rows after a key.
    ///
    /// # Errors
    /// Fails as [`Handle::scan`] does.
    pub async fn visit_rows<T: Send + 'static>(
        &self,
        rows: for<'a> fn(&'a S, Option<&str>) -> Rows<'a, T>,
        mut visit: impl FnMut(String, T),
    ) -> Result<(), S::Error> {
        let mut after: Option<String> = None;
        loop {
            let pages = self.scan(move |machine| {
                let mut bytes = 0;
                let page =
                    Vec::from_iter(rows(machine, after.as_deref()).take_while(|(key, _)| {
                        let fits = bytes < PAGE_BYTES;
                        bytes += key.len() + 64;
                        fits
                    }));
                vec![(bytes >= PAGE_BYTES, page)]
            });
            let pages = pages.await?;
            // All partitions are complete up to the lowest key at which one of them stopped.
            let full = pages.iter().filter(|(is_full, _)| *is_full);
            let end = full
                .filter_map(|(_, page)| Some(&page.last()?.0))
                .min()
                .cloned();
            for (key, row) in pages.into_iter().flat_map(|(_, page)| page) {
                if end.as_ref().is_none_or(|end| key <= *end) {
                    visit(key, row);
                }
            }
            if end.is_none() {
                return Ok(());
            }
            after = end;
        }
    }

    /// Pauses the coordinator, so that it serves no call and fires no timer, until the returned
    /// guard is dropped or `until` passes. When this returns, all earlier writes of the coordinator
    /// are in the shards' mailboxes. Returns `None` if the service cannot be paused now.
    pub async fn pause(&self, until: Instant) -> Option<impl Send + use<S>> {
        let (sender, paused) = oneshot::channel();
        self.pauses.try_send((until, sender)).ok()?;
        paused.await.ok()
    }

    /// Returns the memory usage of stored state and of active state, in this order, summed over
    /// leaders and standbys.
    pub fn usage(&self) -> [Usage; 2] {
        self.budget.usage()
    }

    /// Returns the coordinator's gauges, which are refreshed every two seconds.
    pub fn metrics(&self) -> S::Metrics {
        self.metrics.lock().clone()
    }

    async fn send<T>(
        &self,
        request: Request<S>,
        response: PendingResponse<T, S::Error>,
    ) -> Result<T, S::Error> {
        // Dropping a request that could not be enqueued fails its response with `NotAvailable`.
        if let Err(mpsc::error::TrySendError::Full(request)) = self.inbox.try_send(request) {
            drop(self.inbox.send_timeout(request, INBOX_TIMEOUT).await);
        }
        response.wait().await
    }
}

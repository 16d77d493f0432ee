//! The calling side of the streams between brokers, for transactions, share groups and statistics.
//!
//! A stream is opened by the first call to a peer. When it breaks, its calls fail and the next call
//! opens a new one. The callers own retries and backoff.

use std::{collections::HashMap, error::Error, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::debug;

use ottla_broker::BrokerHandle;
use ottla_rpc::{
    Connector,
    peer::{Call, Outcome, Reply, call::Body, peer_client::PeerClient, reply},
};
use ottla_types::BrokerId;

pub(crate) const CALLS_MAX: usize = 8_192;
/// Maximum size of one call or reply. A reply with the consumer lag of half a million committed
/// offsets fits.
pub(crate) const CALL_BYTES_MAX: usize = 64 << 20;
/// The connect timeout, and the interval and timeout of HTTP/2 pings.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(2);

/// The unanswered calls of a stream by id; `None` once the stream has ended.
type Waiters = Mutex<Option<HashMap<u64, oneshot::Sender<Reply>>>>;

struct Stream {
    address: String,
    calls: mpsc::Sender<Call>,
    waiters: Arc<Waiters>,
    last_id: u64,
}

/// One call stream to each other broker. Large calls, such as those for statistics, use a separate
/// `PeerStreams`, so that they do not delay transactions.
pub struct PeerStreams {
    pub(crate) broker: BrokerHandle,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    streams: Mutex<HashMap<BrokerId, Stream>>,
    failures: Arc<Mutex<ottla_tasks::RepeatedFailure>>,
}

impl PeerStreams {
    /// Creates a `PeerStreams` without opening a stream. Each stream is opened by its first call.
    pub fn new(broker: BrokerHandle) -> PeerStreams {
        PeerStreams {
            broker,
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            streams: Mutex::default(),
            failures: Arc::default(),
        }
    }

    /// Closes all streams, and ends the tasks that use them.
    pub async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Calls a peer and returns exactly `count` outcomes. Without a valid reply by the deadline,
    /// all are [`Outcome::Retry`].
    pub(crate) async fn call(
        &self,
        peer: BrokerId,
        body: Body,
        count: usize,
        deadline: Instant,
    ) -> Vec<Outcome> {
        let reply = async {
            timeout_at(deadline, self.send(peer, body)?)
                .await
                .ok()?
                .ok()
        };
        outcomes_of(&reply.await.unwrap_or_default(), count)
    }

    /// Sends a call with an encoded body immediately. The future yields `None` if the call failed,
    /// and has no timeout.
    pub fn call_encoded(
        &self,
        peer: BrokerId,
        body: Body,
    ) -> impl Future<Output = Option<Bytes>> + use<> {
        let reply = self.send(peer, body);
        async { reply?.await.ok()?.encoded }
    }

    /// Like [`Self::call_encoded`], for a call whose reply is a message.
    pub fn call_message(
        &self,
        peer: BrokerId,
        body: Body,
    ) -> impl Future<Output = Option<reply::Body>> + use<> {
        let reply = self.send(peer, body);
        async { reply?.await.ok()?.body }
    }

    /// Sends a call. The receiver fails if the stream breaks.
    fn send(&self, peer: BrokerId, body: Body) -> Option<oneshot::Receiver<Reply>> {
        let image = self.broker.image();
        let broker = image.broker(peer)?;
        let address = &broker.replication_address;
        let mut streams = self.streams.lock();
        let is_usable =
            |stream: &Stream| stream.address == *address && stream.waiters.lock().is_some();
        if !streams.get(&peer).is_some_and(is_usable) {
            streams.insert(
                peer,
                self.open(self.broker.connector(broker).clone(), address.clone()),
            );
        }
        let stream = streams.get_mut(&peer)?;
        let mut waiters = stream.waiters.lock();
        let waiters = waiters
            .as_mut()
            .filter(|waiters| waiters.len() < CALLS_MAX)?;
        stream.last_id += 1;
        let id = stream.last_id;
        let body = Some(body);
        stream.calls.try_send(Call { id, body }).ok()?;
        let (sender, receiver) = oneshot::channel();
        waiters.insert(id, sender);
        Some(receiver)
    }

    fn open(&self, connector: Connector, address: String) -> Stream {
        let (calls, queued) = mpsc::channel(CALLS_MAX);
        let waiters = Arc::new(Mutex::new(Some(HashMap::new())));
        let stream = Stream {
            address: address.clone(),
            calls,
            waiters: Arc::clone(&waiters),
            last_id: 0,
        };
        let failures = Arc::clone(&self.failures);
        let clock = self.broker.clock().clone();
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            let ended = stop
                .run_until_cancelled(exchange(&connector, &address, queued, &waiters))
                .await;
            waiters.lock().take();
            if let Some(Err(error)) = ended {
                if failures.lock().on_failure(clock.now().0) {
                    tracing::warn!(address, %error, "calls to other brokers keep failing");
                } else {
                    debug!(address, %error, "call stream failed");
                }
            }
        });
        stream
    }
}

/// Returns the `count` outcomes in a reply. If the reply has another number of outcomes, for
/// example none because the peer does not know the call, every item gets [`Outcome::Retry`].
fn outcomes_of(reply: &Reply, count: usize) -> Vec<Outcome> {
    Some(Vec::from_iter(reply.outcomes()))
        .filter(|outcomes| outcomes.len() == count)
        .unwrap_or_else(|| vec![Outcome::Retry; count])
}

/// Connects, sends the queued calls and delivers the replies, until the stream ends.
async fn exchange(
    connector: &Connector,
    address: &str,
    mut queued: mpsc::Receiver<Call>,
    waiters: &Waiters,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let channel = connector
        .connect(address, |endpoint| {
            endpoint
                .connect_timeout(LIVENESS_TIMEOUT)
                .http2_keep_alive_interval(LIVENESS_TIMEOUT)
                .keep_alive_timeout(LIVENESS_TIMEOUT)
        })
        .await?;
    let mut client = PeerClient::new(channel).max_decoding_message_size(CALL_BYTES_MAX);
    let calls = futures::stream::poll_fn(move |cx| queued.poll_recv(cx));
    let mut replies = connector
        .response(address, LIVENESS_TIMEOUT, client.exchange(calls))
        .await??
        .into_inner();
    while let Some(reply) = replies.message().await? {
        let waiter = waiters
            .lock()
            .as_mut()
            .and_then(|waiters| waiters.remove(&reply.id));
        if let Some(waiter) = waiter {
            drop(waiter.send(reply));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_or_partial_reply_is_a_failure() {
        let mut reply = Reply::default();
        assert_eq!(outcomes_of(&reply, 1), [Outcome::Retry]);
        reply.outcomes.push(Outcome::Ok.into());
        assert_eq!(outcomes_of(&reply, 1), [Outcome::Ok]);
        assert_eq!(outcomes_of(&reply, 2), [Outcome::Retry; 2]);
    }
}

//! The objects in the bucket, and each broker's connection to the store and to its backup peers.

use std::{
    ops::Range,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
        mpsc,
    },
};

use bytes::Bytes;
use futures::{FutureExt as _, channel::oneshot, future::BoxFuture};
use tokio::time::Instant;

use ottla_broker::BrokerHandle;
use ottla_bucket::{Bucket, BucketError, ObjectSizes, Store, testing::MemoryStore};
use ottla_config::ServerConfig;
use ottla_remote::{Peers, Remote};
use ottla_rpc::peer::{BackupCall, BackupReply};
use ottla_types::BrokerId;

use crate::rng::Rng;

/// The store of a run, and what the checks know about it.
pub(crate) struct Objects {
    pub(crate) store: MemoryStore,
    /// The checks' access to the store, without delays or faults.
    pub(crate) direct: Bucket,
    pub(crate) rng: Rng,
}

impl Objects {
    pub(crate) fn new(seed: u64) -> Objects {
        let store = MemoryStore::new(drop);
        Objects {
            direct: Bucket::new(Arc::new(store.clone()), 0),
            store,
            rng: Rng::new(seed ^ 0x73_746f_7265),
        }
    }
}

/// What a broker asks of the simulator.
pub(crate) enum Work {
    Task(BoxFuture<'static, ()>),
    Request(Request),
    Call(BrokerId, BackupCall, oneshot::Sender<Option<BackupReply>>),
    /// Pauses the transaction coordinator until the deadline, or until the guard is dropped.
    Pause(Instant, Weak<()>),
}

/// A request to the store.
pub(crate) struct Request {
    pub(crate) operation: &'static str,
    pub(crate) name: String,
    /// Takes effect when it is polled.
    pub(crate) effect: BoxFuture<'static, ()>,
    /// Whether the broker gets the result, or an error.
    pub(crate) reply: oneshot::Sender<bool>,
}

/// One broker process's use of the bucket.
pub(crate) struct SimRemote {
    pub(crate) remote: Remote,
    pub(crate) client: Client,
    pub(crate) work: mpsc::Receiver<Work>,
    pub(crate) pause: Option<(Instant, Weak<()>)>,
}

impl SimRemote {
    pub(crate) fn start(
        broker: BrokerHandle,
        (bucket, server): (Bucket, ServerConfig),
        (client, work): (Client, mpsc::Receiver<Work>),
    ) -> Option<SimRemote> {
        let remote = Remote::new(broker, bucket, Arc::new(server), Box::new(client.clone()))?;
        for task in remote.tasks() {
            client.send(Work::Task(task.unsupervised()));
        }
        Some(SimRemote {
            remote,
            client,
            work,
            pause: None,
        })
    }
}

/// Passes a broker's requests and calls to the simulator.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    store: MemoryStore,
    work: mpsc::Sender<Work>,
    /// Set for the final read, in which no time passes.
    pub(crate) is_instant: Arc<AtomicBool>,
    /// Each download in flight holds a clone.
    downloads: Arc<()>,
}

impl Client {
    pub(crate) fn new(store: MemoryStore) -> (Client, mpsc::Receiver<Work>) {
        let (work, receiver) = mpsc::channel();
        let client = Client {
            store,
            work,
            is_instant: Arc::default(),
            downloads: Arc::default(),
        };
        (client, receiver)
    }

    pub(crate) fn is_downloading(&self) -> bool {
        Arc::weak_count(&self.downloads) > 0
    }

    fn send(&self, work: Work) {
        drop(self.work.send(work));
    }

    async fn request<T: Send + 'static, F>(
        &self,
        (operation, name): (&'static str, &str),
        run: impl FnOnce(MemoryStore, String) -> F,
    ) -> Result<T, BucketError>
    where
        F: Future<Output = Result<T, BucketError>> + Send + 'static,
    {
        let run = run(self.store.clone(), name.to_owned());
        if self.is_instant.load(Relaxed) {
            return run.await;
        }
        let (done, result) = oneshot::channel();
        let (reply, replied) = oneshot::channel();
        self.send(Work::Request(Request {
            operation,
            name: name.to_owned(),
            effect: run.map(|result| drop(done.send(result))).boxed(),
            reply,
        }));
        match replied.await {
            Ok(true) => result.await.expect("a request runs before its reply"),
            _ => Err(BucketError::unavailable(name, "no reply")),
        }
    }
}

#[async_trait::async_trait]
impl Store for Client {
    async fn put(&self, name: &str, parts: Vec<Bytes>, is_new: bool) -> Result<(), BucketError> {
        let put =
            async move |store: MemoryStore, name: String| store.put(&name, parts, is_new).await;
        self.request(("put", name), put).await
    }

    async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, BucketError> {
        let get = async move |store: MemoryStore, name: String| store.get(&name, range).await;
        self.request(("get", name), get).await
    }

    async fn list(&self, directory: &str) -> Result<ObjectSizes, BucketError> {
        let list = async |store: MemoryStore, name: String| store.list(&name).await;
        self.request(("list", directory), list).await
    }

    async fn list_directories(&self, directory: &str) -> Result<Vec<String>, BucketError> {
        let list = async |store: MemoryStore, name: String| store.list_directories(&name).await;
        self.request(("list", directory), list).await
    }

    async fn delete(&self, names: &[String]) -> Result<(), BucketError> {
        let all = names.to_vec();
        let delete = async move |store: MemoryStore, _| store.delete(&all).await;
        self.request(("delete", &names.join(" ")), delete).await
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        if self.is_instant.load(Relaxed) {
            return task.now_or_never().expect("the store responds at once");
        }
        let guard = Arc::downgrade(&self.downloads);
        self.send(Work::Task(task.map(|()| drop(guard)).boxed()));
    }

    fn new_id(&self) -> uuid::Uuid {
        self.store.new_id()
    }
}

impl Peers for Client {
    fn call(&self, broker: BrokerId, call: BackupCall) -> BoxFuture<'static, Option<BackupReply>> {
        let (sender, reply) = oneshot::channel();
        self.send(Work::Call(broker, call, sender));
        reply.map(Result::unwrap_or_default).boxed()
    }

    fn pause_transactions(&self, deadline: Instant) -> BoxFuture<'_, Box<dyn Send>> {
        let guard = Arc::new(());
        self.send(Work::Pause(deadline, Arc::downgrade(&guard)));
        async { Box::new(guard) as Box<dyn Send> }.boxed()
    }
}

/// Returns the result of a direct request to the store.
pub(crate) fn direct<T>(request: impl Future<Output = T>) -> T {
    request.now_or_never().expect("the store responds at once")
}

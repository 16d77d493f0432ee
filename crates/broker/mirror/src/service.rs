//! The entry points of mirroring: the task that a broker runs, the handler for calls from other
//! brokers, and the status for operators.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{AbortHandle, abortable},
};
use tokio::sync::Mutex;

use ottla_broker::{BrokerHandle, cluster_job_broker};
use ottla_client::Topic;
use ottla_config::ServerConfig;
use ottla_coordinator::transaction::TxnCoordinator;
use ottla_coordinator_runtime::{Handle, groups::GroupsHandle};
use ottla_metadata::{Mirror, MirrorOptions};
use ottla_rpc::peer::{MirrorCall, MirrorReply};
use ottla_tasks::Task;

use crate::{
    context::{Context, Host, MirrorError},
    enforcement, member,
    messages::encode_reply,
    protocol::{Call, MirrorStatus, Reply},
    pull,
    runner::{self, LoopState},
    settings::Target,
    source::Source,
    survey::inspect,
    topics::local_name,
};

/// The minimum time between two checks of the metadata, which changes with every consistent cut.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
const PROBLEMS_NAMED: usize = 10;

/// A cheap handle to one broker's part in all mirrors.
#[derive(Clone)]
pub struct Mirrors(Arc<Context>);

/// The tasks of one mirror on this broker, for one state and one set of options.
struct Running {
    mirror: Arc<Mirror>,
    runs_rounds: bool,
    loop_state: Arc<Mutex<LoopState>>,
    tasks: Vec<AbortHandle>,
}

impl Mirrors {
    /// Creates the handle. No task starts until [`Mirrors::run`] is called.
    pub fn new(
        broker: BrokerHandle,
        server: Arc<ServerConfig>,
        groups: GroupsHandle,
        transactions: Handle<TxnCoordinator>,
        host: Box<dyn Host>,
    ) -> Mirrors {
        Mirrors(Arc::new(Context {
            host,
            broker,
            server,
            groups,
            transactions,
            fetches: Default::default(),
            statuses: Default::default(),
        }))
    }

    /// Starts and stops the tasks of each mirror as the metadata changes, until the future is
    /// dropped.
    pub async fn run(&self) {
        let cx = &self.0;
        cx.broker.wait_live().await;
        let mut changes = cx.broker.image_changes();
        let mut all = BTreeMap::<String, Running>::new();
        loop {
            changes.mark_unchanged();
            let image = cx.broker.image();
            let mut before = std::mem::take(&mut all);
            let runs_rounds = cx.broker.runs_cluster_jobs(&image);
            for (name, mirror) in image.mirrors.iter() {
                let old = before.remove(name);
                let key = |mirror: &Mirror| (mirror.id, mirror.state, mirror.options.clone());
                match old {
                    Some(old)
                        if old.runs_rounds == runs_rounds && key(&old.mirror) == key(mirror) =>
                    {
                        all.insert(name.clone(), old);
                        continue;
                    }
                    _ => drop(cx.statuses.lock().remove(name)),
                }
                let is_valid = |running: &&Running| {
                    running.mirror.id == mirror.id && running.runs_rounds == runs_rounds
                };
                let loop_state = old
                    .as_ref()
                    .filter(is_valid)
                    .map(|running| Arc::clone(&running.loop_state));
                let mut running = Running {
                    mirror: Arc::clone(mirror),
                    runs_rounds,
                    loop_state: loop_state.unwrap_or_default(),
                    tasks: Vec::new(),
                };
                drop(old);
                self.start(name, &mut running);
                all.insert(name.clone(), running);
            }
            drop(before);
            cx.statuses
                .lock()
                .retain(|name, _| runs_rounds && all.contains_key(name));
            cx.sleep(CHECK_INTERVAL).await;
            if all.is_empty() && changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn start(&self, name: &str, running: &mut Running) {
        let parts = || {
            (
                Arc::clone(&self.0),
                name.to_owned(),
                Arc::clone(&running.mirror),
            )
        };
        if running.mirror.state.is_pulling() {
            let (cx, name, mirror) = parts();
            let task = async move { pull::run(&cx, &name, &mirror.options).await };
            running.tasks.push(self.spawn("mirror_pull", task));
        }
        if running.runs_rounds {
            let (cx, name, mirror) = parts();
            let loop_state = Arc::clone(&running.loop_state);
            let task = async move {
                runner::run(&cx, &name, &mirror, &mut *loop_state.lock().await).await
            };
            running.tasks.push(self.spawn("mirror_rounds", task));
        }
    }

    /// Runs endless work until it is aborted.
    fn spawn(
        &self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> AbortHandle {
        let (work, handle) = abortable(work);
        self.0
            .host
            .spawn(Task::vital_until_done(name, work.map(drop)));
        handle
    }

    /// Serves a call from another broker. Returns `None` if the call is malformed.
    pub async fn serve(self, call: MirrorCall) -> Option<MirrorReply> {
        let reply = member::serve(&self.0, call.try_into().ok()?).await;
        Some(encode_reply(reply))
    }

    /// Checks that the mirror `name` could run with these options, and returns the source's cluster
    /// id.
    ///
    /// # Errors
    /// Fails if the source cannot be read or is this cluster, if this cluster already has a topic
    /// with the name of a selected source topic, or if it would not enforce the source's ACLs.
    pub async fn check(
        &self,
        name: &str,
        options: &MirrorOptions,
    ) -> Result<Option<String>, MirrorError> {
        let source = Source::open(&self.0, options)?;
        let (listing, mut survey) = inspect(&source, &Target::of(&self.0)).await?;
        let image = self.0.broker.image();
        let is_here =
            |(name, topic): (&String, &Topic)| image.topic_ids.get(name).copied() == topic.id;
        if listing.cluster_id == image.cluster_id && listing.topics.iter().all(is_here) {
            return Err(MirrorError::Refused(
                "the source is this cluster itself".to_owned(),
            ));
        }
        for local in listing.topics.keys().map(|topic| local_name(name, topic)) {
            let is_own = |id| {
                image
                    .mirrored
                    .get(id)
                    .is_some_and(|mirrored| mirrored.mirror == name)
            };
            if !image.mirrors.contains_key(name)
                && image.topic_ids.get(&local).is_some_and(|id| !is_own(id))
            {
                survey.problems.push(format!(
                    "this cluster has a topic {local}: delete it, or select other topics"
                ));
            }
        }
        // An existing mirror can always get a new address or password. Its status reports the ACLs.
        let is_same_selection = image.mirrors.get(name).is_some_and(|mirror| {
            mirror.options.topics == options.topics && mirror.options.access() == options.access()
        });
        if survey.problems.is_empty() && !is_same_selection {
            let unenforced = enforcement::check(&source, self.0.server.authorizer.as_ref()).await?;
            survey
                .problems
                .extend(unenforced.map(|reason| reason.to_string()));
        }
        survey.problems.truncate(PROBLEMS_NAMED);
        if survey.problems.is_empty() {
            Ok(survey.cluster_id)
        } else {
            Err(MirrorError::Refused(survey.problems.join("; ")))
        }
    }

    /// Returns the status of the mirrors that this broker runs, and that have finished a round.
    pub fn own_statuses(&self) -> BTreeMap<String, MirrorStatus> {
        self.0.statuses.lock().clone()
    }

    /// Returns whether this broker runs the control loops of all mirrors, and so reports their
    /// status.
    pub fn runs_rounds(&self) -> bool {
        self.0.broker.runs_cluster_jobs(&self.0.broker.image())
    }

    /// Returns the status of all mirrors from the broker that runs their control loops. The result
    /// is empty if that broker does not respond.
    pub async fn statuses(&self) -> BTreeMap<String, MirrorStatus> {
        let image = self.0.broker.image();
        let Some(runner) = cluster_job_broker(&image).filter(|_| !image.mirrors.is_empty()) else {
            return BTreeMap::new();
        };
        match member::call(&self.0, runner, Call::Status).await {
            Ok(Reply::Status(all)) => all.into_iter().collect(),
            _ => BTreeMap::new(),
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

//! Drives the [`Balancer`] on the active controller: runs a round when its inputs have changed,
//! proposes the resulting commands, and responds to the brokers.
//!
//! # Invariants
//! * Rounds run on a blocking thread, and take a bounded share of one core.
//! * A status reflects every change that was committed before it was requested.
//! * No operator's command to the balancer is committed between a round's planning and its moves.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep, sleep_until},
};

use ottla_metadata::{
    BalanceCommand, Command,
    balancer::{Balancer, Request, Round, Scope, Status, Survey, Totals},
};
use ottla_tasks::{Task, TaskGroup};

use crate::{cluster::Cluster, leadership::Active, raft::Quorum, sessions::SessionHub};

/// The pause between two rounds of the balancer: the longer of a fixed time and a multiple of the
/// time that the last round took.
#[derive(Clone, Copy)]
struct Pace {
    pause_min: Duration,
    cost_factor: u32,
}

const AFTER_REQUEST: Pace = Pace {
    pause_min: Duration::from_millis(20),
    cost_factor: 4,
};
const AFTER_CHANGE: Pace = Pace {
    pause_min: Duration::from_millis(250),
    cost_factor: 10,
};
const AFTER_USAGE: Pace = Pace {
    pause_min: Duration::from_secs(5),
    cost_factor: 200,
};
/// How often the balancer's driver checks whether a network link between brokers has started or
/// stopped working.
const LINKS_INTERVAL: Duration = Duration::from_millis(500);
/// The number of calls that may be queued, and that may wait for a round.
const CALLS_MAX: usize = 256;

type Call = (Request, oneshot::Sender<Status>);

pub(crate) struct BalancerHub {
    quorum: Arc<Quorum>,
    cluster: Arc<Cluster>,
    sessions: Arc<SessionHub>,
    calls: Mutex<Option<mpsc::Sender<Call>>>,
    metrics: Mutex<BalancerMetrics>,
    /// Held during a round, until its commands are applied.
    rounds: tokio::sync::Mutex<()>,
}

/// The balancer's pending work and its counters on this controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BalancerMetrics {
    /// The blocked, moving and planned partitions of the last round, without moves that may not
    /// start yet; zero on a standby controller.
    pub totals: Totals,
    pub rounds: u64,
    /// The moves and cancellations that this process has proposed.
    pub moves: u64,
}

/// The state of the balancer's driver while this controller is active.
#[derive(Default)]
struct Driver {
    balancer: Balancer,
    /// The calls that wait for the next round.
    waiting: Vec<(Scope, oneshot::Sender<Status>)>,
    /// The last round's findings, including moves that may not start yet. Reused for status
    /// requests until the inputs change.
    preview: Option<Survey>,
    /// The metadata revision for which no further round is needed; `None` if a round is due.
    revision: Option<u64>,
    has_new_usage: bool,
    recheck_at: Option<Duration>,
}

impl BalancerHub {
    pub(crate) fn new(
        quorum: Arc<Quorum>,
        cluster: Arc<Cluster>,
        sessions: Arc<SessionHub>,
    ) -> Self {
        BalancerHub {
            quorum,
            cluster,
            sessions,
            calls: Mutex::default(),
            metrics: Mutex::default(),
            rounds: tokio::sync::Mutex::default(),
        }
    }

    /// Starts a balancer. Call it before announcing that this controller is active.
    pub(crate) fn begin(self: &Arc<Self>, active: &Arc<Active>, tasks: &TaskGroup) {
        let (sender, calls) = mpsc::channel(CALLS_MAX);
        *self.calls.lock() = Some(sender);
        let hub = self.clone();
        let active = active.clone();
        let balancing = async move {
            let driving = hub.drive(active.since, calls);
            active.ended.run_until_cancelled(driving).await;
            hub.metrics.lock().totals = Totals::default();
        };
        tasks.spawn(Task::vital_until_done("balancer", balancing).stops_itself());
    }

    /// Sends a request to the balancer. Returns `None` if this controller is not active, or too
    /// many calls are waiting.
    pub(crate) async fn call(&self, request: Request) -> Option<Status> {
        let (respond, response) = oneshot::channel();
        let calls = self.calls.lock().clone()?;
        calls.try_send((request, respond)).ok()?;
        response.await.ok()
    }

    /// Waits for the round in progress, and delays the next one until the guard is dropped. Otherwise
    /// the moves of a decommission could start after its cancellation.
    pub(crate) async fn exclude_rounds(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.rounds.lock().await
    }

    pub(crate) fn metrics(&self) -> BalancerMetrics {
        *self.metrics.lock()
    }

    async fn drive(&self, since: Instant, mut calls: mpsc::Receiver<Call>) {
        let mut driver = Driver::default();
        let mut index = self.cluster.index_changes();
        let mut ended = since;
        let mut cost = Duration::ZERO;
        self.sessions.settled().await;
        loop {
            index.mark_unchanged();
            if driver
                .balancer
                .set_working_links(self.sessions.working_links())
            {
                driver.revision = None;
            }
            let is_current = driver.revision == Some(self.cluster.revision());
            let paced = |pace: Pace| ended + pace.pause_min.max(cost * pace.cost_factor);
            let recheck = driver.recheck_at.and_then(|at| since.checked_add(at));
            let dues = [
                (!driver.waiting.is_empty()).then(|| paced(AFTER_REQUEST)),
                (!is_current).then(|| paced(AFTER_CHANGE)),
                driver.has_new_usage.then(|| paced(AFTER_USAGE)),
                recheck.map(|at| at.max(paced(AFTER_CHANGE))),
            ];
            let due = dues.into_iter().flatten().min();
            tokio::select! {
                biased;
                () = sleep_until(due.unwrap_or(since)), if due.is_some() => {
                    cost = self.round(&mut driver, since).await;
                    ended = Instant::now();
                }
                Some(call) = calls.recv() => self.accept(&mut driver, call, since),
                changed = index.changed(), if is_current => if changed.is_err() { return },
                () = sleep(LINKS_INTERVAL) => {}
            }
        }
    }

    fn accept(&self, driver: &mut Driver, (request, respond): Call, since: Instant) {
        let scope = match request {
            Request::Report(usage) => {
                if driver.balancer.report(usage) {
                    driver.revision = None;
                }
                driver.has_new_usage = true;
                driver.preview = None;
                return drop(respond.send(Status::default()));
            }
            Request::Sizes(id) => {
                let status = Status {
                    sizes: self
                        .cluster
                        .read(|image, _| driver.balancer.sizes(image, id)),
                    ..Status::default()
                };
                return drop(respond.send(status));
            }
            Request::Describe(scope) => scope,
            Request::Start => {
                let start = |image: &_, _: &_| driver.balancer.start_now(image, since.elapsed());
                self.cluster.read(start);
                driver.revision = None;
                Scope::Cluster
            }
        };
        let is_current = driver.revision == Some(self.cluster.revision());
        match driver.preview.as_ref().filter(|_| is_current) {
            Some(survey) => drop(respond.send(survey.status(scope))),
            None if driver.waiting.len() < CALLS_MAX => driver.waiting.push((scope, respond)),
            None => {}
        }
    }

    /// Runs one round of the balancer and proposes its commands. Returns the time that planning
    /// took.
    async fn round(&self, driver: &mut Driver, since: Instant) -> Duration {
        let _round = self.rounds.lock().await;
        let began = Instant::now();
        let revision = self.cluster.revision();
        let image = self.cluster.read(|image, _| image.clone());
        let live = self.sessions.live();
        let preview = !driver.waiting.is_empty();
        let mut balancer = std::mem::take(&mut driver.balancer);
        let planning = tokio::task::spawn_blocking(move || {
            let round = balancer.round(&image, &live, began - since, preview);
            (balancer, round)
        });
        let (balancer, round) = planning.await.unwrap_or_else(|error| {
            tracing::error!(%error, "the balancer failed");
            (Balancer::default(), Round::default())
        });
        let cost = began.elapsed();
        for (scope, respond) in driver.waiting.drain(..) {
            let _ = respond.send(round.survey.status(scope));
        }
        *driver = Driver {
            // Another round follows a proposal even if it fails or has no effect.
            revision: round.commands.is_empty().then_some(revision),
            preview: preview.then_some(round.survey),
            recheck_at: round.recheck_at,
            balancer,
            ..Driver::default()
        };
        {
            let mut metrics = self.metrics.lock();
            metrics.totals = round.totals;
            metrics.rounds += 1;
        }
        for command in round.commands {
            self.propose(command).await;
        }
        cost
    }

    async fn propose(&self, command: BalanceCommand) {
        match &command {
            BalanceCommand::Move(moves) => {
                tracing::info!(partitions = moves.len(), "the balancer moves replicas");
                self.metrics.lock().moves += moves.len() as u64;
            }
            command => tracing::info!(?command, "the balancer changes a broker"),
        }
        let live = self.sessions.live();
        if let Err(error) = self
            .quorum
            .propose(Command::Balance(command), live.clone())
            .await
        {
            tracing::info!(%error, "the balancer's command was not committed");
        }
        self.sessions.passed_over(&live);
    }
}

//! One run: opens the cluster, starts the clients, plays the faults, checks and cleans up.
//!
//! # Invariants
//! * The cluster is closed, which undoes every fault, however the run ends.
//! * Once the clients have started, an error is part of the outcome, so there is a report.

mod health;
mod inject;
mod plan;
mod rounds;
mod survey;

use std::{future::pending, io, path::Path, process::Stdio, time::Duration};

use futures::future::LocalBoxFuture;
use ottla_client::{Admin, AdminError, ClientConfig, ErrorCode, NewTopic};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub use self::plan::{Command, Faults, Nodes, Plan};
use self::{
    health::Unhealthy,
    rounds::{Engine, RECOVERY_LIMIT},
    survey::Survey,
};
use crate::{
    application::{Application, Ending},
    clock::Clock,
    cluster::{Cluster, Compose, Processes},
    error::{Context, Result},
    observed::Window,
    outcome::{Outcome, Verdict},
    proxy::Proxy,
    workload::{self, Names, Workload},
};

/// The time that a running cluster gets to show that it is healthy.
const ATTACH_LIMIT: Duration = Duration::from_secs(5);
/// The time that the application gets after SIGTERM, to flush and commit.
const GRACE: Duration = Duration::from_secs(30);
const ADMIN_TIMEOUT: Duration = Duration::from_secs(20);

/// What a run needs from the program around it.
pub struct Hooks {
    /// Shows one line of progress.
    pub progress: fn(&str),
    /// Compares the replicas of these topics.
    pub check_replicas: fn(ClientConfig, Vec<String>) -> LocalBoxFuture<'static, ReplicaCheck>,
    /// The number of interrupts so far. The first ends the faults, the second skips the checks.
    pub interrupts: watch::Receiver<u32>,
}

/// The replicas are consistent if both lists are empty.
#[derive(Default)]
pub struct ReplicaCheck {
    pub violations: Vec<String>,
    pub unchecked: Vec<String>,
}

impl Hooks {
    async fn interrupted(&self, times: u32) {
        let mut interrupts = self.interrupts.clone();
        if interrupts.wait_for(|count| *count >= times).await.is_err() {
            pending().await
        }
    }
}

/// Runs `plan`, which has passed [`Plan::check`]. An error means that no fault was injected.
pub fn run(plan: Plan, hooks: Hooks) -> LocalBoxFuture<'static, Result<Outcome>> {
    Box::pin(async move {
        let directory = tempfile::Builder::new().prefix("ottla-chaos-").tempdir();
        let directory = directory.context("create a temporary directory")?;
        let cluster = open(&plan, &hooks, directory.path()).await?;
        let mut outcome = Outcome {
            cluster: cluster.description(),
            workload: plan.command.as_ref().map_or("built-in".to_owned(), |it| {
                it.words.join(" ".as_ref()).to_string_lossy().into_owned()
            }),
            ..Outcome::default()
        };
        let addresses = cluster.nodes().iter().filter_map(|it| it.address.clone());
        let mut direct = ClientConfig::new(addresses);
        direct.client_id = "ottla-chaos".to_owned();
        let run = Run {
            admin: (Admin::new(direct.clone()).context("find the brokers")?).timeout(ADMIN_TIMEOUT),
            plan: &plan,
            hooks: &hooks,
            cluster: &*cluster,
            directory: directory.path(),
            direct,
            names: Names::random(),
        };
        run.execute(&mut outcome).await?;
        outcome.decide();
        let has_files = !plan.has_user_data() || plan.command.is_none();
        if outcome.verdict == Verdict::Failed && has_files {
            outcome.directory = Some(directory.keep());
        }
        Ok(outcome)
    })
}

async fn open(plan: &Plan, hooks: &Hooks, directory: &Path) -> Result<Box<dyn Cluster>> {
    Ok(match &plan.nodes {
        Nodes::Compose { file, project } => {
            Box::new(Compose::attach(file, project.as_deref(), hooks.progress).await?)
        }
        Nodes::Processes {
            binary,
            overrides,
            log_dirs,
        } => {
            let own = workload::OVERRIDES
                .iter()
                .filter(|_| plan.command.is_none());
            let own = own.map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
            let overrides: Vec<_> = own.chain(overrides.iter().cloned()).collect();
            let processes = Processes::start(binary, directory, 3, *log_dirs, &overrides).await?;
            (hooks.progress)(&format!("the console is at {}", processes.console_url()));
            Box::new(processes)
        }
        Nodes::Rig(rig) => Box::new(rig.clone()),
    })
}

struct Run<'a> {
    plan: &'a Plan,
    hooks: &'a Hooks,
    cluster: &'a dyn Cluster,
    directory: &'a Path,
    /// Reaches the brokers without the proxy, as does `admin`.
    direct: ClientConfig,
    admin: Admin,
    names: Names,
}

impl Run<'_> {
    async fn execute(&self, outcome: &mut Outcome) -> Result {
        let mut has_topics = false;
        let prepared = tokio::select! {
            prepared = self.prepare(&mut has_topics) => prepared,
            () = self.hooks.interrupted(1) => Ok(()),
        };
        if prepared.is_ok() && *self.hooks.interrupts.borrow() == 0 {
            let tested = self.test(outcome).await;
            outcome.gaps.extend(tested.err().map(|error| error.0));
            outcome.failures.extend(self.cluster.panics().await);
        }
        if *self.hooks.interrupts.borrow() > 0 {
            outcome.gaps.insert(0, "the run was interrupted".to_owned());
        }
        let closed = self.cluster.close().await.context("undo the faults");
        outcome.gaps.extend(closed.err().map(|error| error.0));
        if has_topics && self.plan.has_user_data() {
            let deleted = self.names.delete(&self.admin).await;
            outcome.notes.extend(deleted.err().map(|error| error.0));
        }
        prepared
    }

    /// Waits for a healthy cluster, creates the topics, and refuses faults that it cannot take.
    /// Sets `has_topics` once the workload's topics may exist.
    async fn prepare(&self, has_topics: &mut bool) -> Result {
        self.plan.check_support(self.cluster)?;
        let limit = match self.plan.has_user_data() {
            true => ATTACH_LIMIT,
            false => RECOVERY_LIMIT,
        };
        let health = health::wait(self.cluster, &self.admin, limit).await?;
        let health = health.map_err(Unhealthy::at_start)?;
        self.plan
            .check_safety(&health::facts(&self.admin, &health).await?)?;
        for topic in &self.plan.topics {
            self.create(topic.clone()).await?;
        }
        if self.plan.command.is_none() {
            *has_topics = true;
            for topic in self.names.new_topics(health.brokers.len()) {
                self.create(topic).await?;
            }
        }
        Ok(())
    }

    async fn create(&self, topic: NewTopic) -> Result {
        let step = format!("create the topic {}", topic.name);
        match self.admin.create_topic(topic).await {
            Err(AdminError::Rejected(it)) if it.code == ErrorCode::TopicAlreadyExists => Ok(()),
            created => created.context(step),
        }
    }

    /// Runs the clients under faults, and judges them.
    async fn test(&self, outcome: &mut Outcome) -> Result {
        let (clock, nodes) = (Clock::start(), self.cluster.nodes());
        let proxy = Proxy::start(nodes, clock).await?;
        let survey = Survey::new(&self.direct, nodes, clock)?;
        let engine = Engine {
            plan: self.plan,
            cluster: self.cluster,
            proxy: &proxy,
            survey: &survey,
            direct: &self.direct,
            admin: &self.admin,
            clock,
            print: self.hooks.progress,
            stop: CancellationToken::new(),
        };
        let signals = async {
            self.hooks.interrupted(1).await;
            engine.stop.cancel();
            engine
                .progress("interrupted: undoing the faults and checking; again to skip the checks");
            self.hooks.interrupted(2).await;
        };
        let ran = tokio::select! {
            ran = self.run_clients(&engine, outcome) => ran,
            never = survey.track(&proxy) => match never {},
            () = signals => Ok(()),
        };
        (outcome.duration_ms, outcome.leaders) = (clock.now(), survey.history());
        outcome.gaps.extend(ran.err().map(|error| error.0));
        outcome.notes.extend(self.plan.missed(&outcome.faults));
        tokio::select! {
            biased;
            () = self.hooks.interrupted(2) => Ok(()),
            judged = self.judge(proxy, outcome) => judged,
        }
    }

    async fn run_clients(&self, engine: &Engine<'_>, outcome: &mut Outcome) -> Result {
        let (seed, rounds) = self.plan.rounds(self.cluster, &mut outcome.notes);
        outcome.seed = seed;
        let bootstrap = engine.proxy.bootstrap();
        let source = seed.map_or("scenario".to_owned(), |seed| format!("seed {seed}"));
        engine.progress(&format!("{} at {bootstrap}; {source}", outcome.cluster));
        let Some(command) = &self.plan.command else {
            let (names, length) = (self.names.clone(), self.plan.duration());
            let workload = Workload::start(names, bootstrap, self.directory, engine.clock, length)?;
            if engine.play(rounds, outcome).await {
                engine.progress("checking the records");
                workload.finish(&self.direct, outcome).await?;
                self.check_replicas(outcome).await;
            }
            return Ok(());
        };
        let stdout = match command.stdout_to_stderr {
            true => io::stderr().into(),
            false => Stdio::inherit(),
        };
        let mut application =
            Application::start(&command.words, &bootstrap, stdout, Stdio::inherit())?;
        let exit = async {
            application.exited().await;
            engine.stop.cancel();
            pending().await
        };
        let play = async {
            let is_healthy = engine.play(rounds, outcome).await;
            if is_healthy && !command.waits_for_exit {
                engine.wait_for_resumption(outcome).await;
            }
            is_healthy
        };
        let is_healthy = tokio::select! {
            is_healthy = play => is_healthy,
            never = exit => never,
        };
        let has_traffic = engine.proxy.has_traffic();
        if command.waits_for_exit && is_healthy && has_traffic && !engine.stop.is_cancelled() {
            engine.progress("waiting for the application to exit");
            engine.stop.run_until_cancelled(application.exited()).await;
        }
        match application.stop(GRACE).await {
            Ending::Finished | Ending::Stopped => {}
            Ending::Killed => outcome.notes.push(format!(
                "the application was killed, because it still ran {} s after SIGTERM",
                GRACE.as_secs()
            )),
            Ending::Failed(how) => outcome.failures.push(format!("the application {how}")),
        }
        Ok(())
    }

    async fn check_replicas(&self, outcome: &mut Outcome) {
        let topics = self.names.topics().map(str::to_owned).into();
        let checked = (self.hooks.check_replicas)(self.direct.clone(), topics).await;
        if checked.violations.is_empty() && checked.unchecked.is_empty() {
            let note = "the replicas of every partition agree";
            outcome.notes.push(note.to_owned());
        }
        outcome.failures.extend(checked.violations);
        outcome.gaps.extend(checked.unchecked);
    }

    /// Adds the proxy's diagnosis of each client.
    async fn judge(&self, proxy: Proxy, outcome: &mut Outcome) -> Result {
        let windows = outcome.faults.iter().map(|fault| Window {
            start_ms: fault.start_ms,
            end_ms: fault.recovered_ms.unwrap_or(outcome.duration_ms),
        });
        let windows: Vec<Window> = windows.collect();
        let observed = proxy.finish(&self.direct, &windows).await?;
        outcome.clients = observed.clients;
        // Without faults the reason is already known.
        if !windows.is_empty() {
            outcome.gaps.extend(observed.gaps);
        }
        if self.plan.command.is_none() {
            // The history shows what the requests cannot.
            (outcome.clients.iter_mut()).for_each(|client| client.unknowns.clear());
        }
        Ok(())
    }
}

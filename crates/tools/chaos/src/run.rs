//! One run: opens the cluster, starts the clients, plays the faults, checks and cleans up.
//!
//! # Invariants
//! * The cluster is closed, which undoes every fault, however the run ends.
//! * Once the clients have started, an error is part of the outcome, so there is a report.

mod aim;
mod countdown;
mod coverage;
mod drain;
mod engine;
mod health;
mod inject;
mod interim;
mod on_call;
mod plan;
mod progress;
mod rounds;
mod shell;
mod site;
mod supervise;
mod survey;
mod trial;

use std::{
    cell::RefCell, fs, future::pending, os::unix::fs::PermissionsExt, path::Path, sync::Arc,
    time::Duration,
};

use futures::future::LocalBoxFuture;
use ottla_client::{Admin, AdminError, ClientConfig, ErrorCode, NewTopic};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::{
    engine::Engine,
    health::Unhealthy,
    rounds::RECOVERY_LIMIT,
    site::Site,
    survey::Survey,
    trial::{FaultSource, Trial},
};
pub use self::{
    on_call::{Call, Service},
    plan::{Checks, Faults, Nodes, Plan, Registry},
};
use crate::{
    application::Environment,
    audit::{self, Tally},
    clock::{Clock, RunMs},
    cluster::Cluster,
    error::{ChaosError, Context, Result},
    explanation::explain,
    history::History,
    instances::{Instances, Program},
    outcome::Outcome,
    output,
    property::Property,
    proxy::{self, ListenerOptions, Proxy},
    schemas::Schemas,
    starvation::LoadMeter,
    workload::{Names, Workload},
};

/// How long to wait for an already running cluster to report that it is healthy.
const ATTACH_LIMIT: Duration = Duration::from_secs(5);
const ADMIN_TIMEOUT: Duration = Duration::from_secs(20);
/// The report shows the application's output from this long before a finding's first step until
/// this long after its last step.
const OUTPUT_MARGIN_MS: u64 = 5_000;

/// What a run needs from the program around it.
pub struct Hooks {
    /// Shows one line of progress.
    pub progress: fn(&str),
    /// Compares the replicas of these topics.
    pub check_replicas: fn(ClientConfig, Vec<String>) -> LocalBoxFuture<'static, ReplicaCheck>,
    /// The number of interrupts (Ctrl-C) so far. The first interrupt ends the faults, and the
    /// second skips the checks.
    pub interrupts: watch::Receiver<u32>,
    /// Creates a client of the schema registry at these URLs.
    pub schemas: fn(&str) -> Box<dyn Schemas>,
    /// The connection to the user's tests. Set only for [`Faults::OnCall`].
    pub service: Option<Service>,
}

/// The result of comparing replicas. They are consistent if both lists are empty.
#[derive(Default)]
pub struct ReplicaCheck {
    pub violations: Vec<String>,
    pub unchecked: Vec<String>,
}

impl Hooks {
    pub(crate) fn is_interrupted(&self) -> bool {
        *self.interrupts.borrow() > 0
    }

    async fn interrupted(&self, times: u32) {
        let mut interrupts = self.interrupts.clone();
        if interrupts.wait_for(|count| *count >= times).await.is_err() {
            pending().await
        }
    }
}

/// Runs `plan`, which must have passed [`Plan::check`]. Fails only if the run could not start,
/// before any fault was injected.
pub fn run<'a>(plan: &'a Plan, hooks: &'a Hooks) -> LocalBoxFuture<'a, Result<Outcome>> {
    Box::pin(async move {
        let nonce = rand::random();
        let expected = if plan.checks.has_baseline {
            Some(baseline(plan, hooks, nonce, Duration::ZERO).await?)
        } else {
            None
        };
        let Finished {
            mut outcome,
            evidence,
            directory,
        } = run_once(plan, hooks, nonce, Purpose::Test).await?;
        if let Some((expected, outputs)) = expected.zip(evidence.outputs) {
            // The output of an application with caches or time windows depends on the input rate,
            // so the second baseline is fed as slowly as the test run.
            let compared = audit::baseline::compare(
                &expected,
                &outputs,
                baseline(plan, hooks, nonce, plan.feed_span()),
                &mut outcome,
            )
            .await;
            outcome.gaps.extend(compared.err().map(|error| error.0));
        }
        outcome.decide(&plan.policy());
        let history = &evidence.history;
        outcome
            .properties
            .splice(..0, coverage::of_cluster(&outcome));
        outcome
            .properties
            .extend(coverage::unchecked(plan, history, &outcome));
        outcome.properties.sort_by_key(|property| property.status);
        outcome.untried_faults = coverage::untried_faults(plan, history, &outcome);
        explain(history, &mut outcome);
        if let Some(command) = &plan.command {
            attach_output(directory.path(), command.instances, &mut outcome);
        }
        outcome.files = Some(directory);
        Ok(outcome)
    })
}

/// Adds what the instances printed around the main finding, or else in the whole run.
fn attach_output(directory: &Path, instances: usize, outcome: &mut Outcome) {
    let finding = outcome.main_finding();
    let story = finding.map_or(&[][..], |finding| &finding.story);
    let from_ms = story
        .first()
        .map_or(0, |step| step.at_ms.saturating_sub(OUTPUT_MARGIN_MS));
    let to_ms = story
        .last()
        .map_or(RunMs::MAX, |step| step.at_ms + OUTPUT_MARGIN_MS);
    let records = finding.into_iter().flat_map(|finding| &finding.records);
    let ids = Vec::from_iter(records.map(|record| record.name.as_str()));
    outcome.output = output::excerpt(directory, instances, &(from_ms..=to_ms), &ids);
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Test,
    /// A run without faults, whose input is spread over this time.
    Baseline(Duration),
}

/// A run whose verdict is not decided yet.
struct Finished {
    outcome: Outcome,
    evidence: Evidence,
    directory: TempDir,
}

#[derive(Default)]
struct Evidence {
    history: Arc<History>,
    /// What the application wrote, if the plan has a baseline.
    outputs: Option<Tally>,
}

/// Returns what the application writes without faults.
async fn baseline(plan: &Plan, hooks: &Hooks, nonce: u16, span: Duration) -> Result<Tally> {
    let Finished {
        outcome,
        evidence,
        directory,
    } = run_once(plan, hooks, nonce, Purpose::Baseline(span)).await?;
    let problem = outcome
        .failed_findings()
        .filter(|found| found.client.is_none() && !plan.allows(found.kind))
        .map(|found| &found.description)
        .chain(&outcome.gaps)
        .next();
    evidence
        .outputs
        .filter(|_| problem.is_none())
        .ok_or_else(|| {
            ChaosError(format!(
                "the run without faults gives no baseline (its output and logs are in {}): {}",
                directory.keep().display(),
                problem.map_or("the application did not finish its work", String::as_str)
            ))
        })
}

fn run_once<'a>(
    plan: &'a Plan,
    hooks: &'a Hooks,
    nonce: u16,
    purpose: Purpose,
) -> LocalBoxFuture<'a, Result<Finished>> {
    Box::pin(async move {
        let directory = tempfile::Builder::new()
            .prefix("ottla-chaos-")
            .permissions(PermissionsExt::from_mode(0o700))
            .tempdir();
        let directory = directory.context("create a temporary directory")?;
        if let Some(command) = &plan.reset {
            tokio::select! {
                reset = reset(command, directory.path()) => reset?,
                () = hooks.interrupted(1) => return Err(ChaosError("--reset was interrupted".to_owned())),
            }
        }
        let site = site::open(plan, hooks.progress, directory.path()).await?;
        let mut outcome = Outcome {
            cluster: site.cluster.description(),
            workload: match plan.command.as_ref().map(|command| &command.program) {
                Some(Program::Words(words)) => {
                    words.join(" ".as_ref()).to_string_lossy().into_owned()
                }
                Some(Program::Service(name)) => format!("the service {name}"),
                None if plan.is_built_in() => "built-in".to_owned(),
                None => "the clients of a test".to_owned(),
            },
            ..Outcome::default()
        };
        let mut direct = ClientConfig::new(
            site.cluster
                .nodes()
                .iter()
                .filter_map(|node| node.address.clone()),
        );
        direct.client_id = "ottla-chaos".to_owned();
        let run = Run {
            admin: Admin::new(direct.clone())
                .context("find the brokers")?
                .timeout(ADMIN_TIMEOUT),
            plan,
            hooks,
            nonce,
            purpose,
            cluster: &*site.cluster,
            site: &site,
            directory: directory.path(),
            direct,
            names: Names::random(),
        };
        let evidence = run.execute(&mut outcome).await?;
        Ok(Finished {
            outcome,
            evidence,
            directory,
        })
    })
}

async fn reset(command: &str, directory: &Path) -> Result {
    let completed = shell::run(command, &Environment::new(), &directory.join("reset.log")).await?;
    let last_line = completed
        .output
        .last()
        .map_or("it printed nothing", String::as_str);
    match completed.failure {
        Some(how) => Err(ChaosError(format!(
            "the command of --reset {how}: {last_line}"
        ))),
        None => Ok(()),
    }
}

struct Run<'a> {
    nonce: u16,
    purpose: Purpose,
    site: &'a Site,
    plan: &'a Plan,
    hooks: &'a Hooks,
    cluster: &'a dyn Cluster,
    directory: &'a Path,
    /// A client configuration that bypasses the proxy. `admin` bypasses it too.
    direct: ClientConfig,
    admin: Admin,
    names: Names,
}

impl Run<'_> {
    async fn execute(&self, outcome: &mut Outcome) -> Result<Evidence> {
        let mut has_topics = false;
        let mut evidence = Evidence::default();
        let prepared = tokio::select! {
            prepared = self.prepare(&mut has_topics) => prepared,
            () = self.hooks.interrupted(1) => Ok(()),
        };
        if prepared.is_ok() && !self.hooks.is_interrupted() {
            let tested = self.test(outcome, &mut evidence).await;
            outcome.gaps.extend(tested.err().map(|error| error.0));
            outcome.failures.extend(self.cluster.panics().await);
        }
        if self.hooks.is_interrupted() {
            outcome.gaps.insert(0, "the run was interrupted".to_owned());
        }
        let closed = self.cluster.close().await.context("undo the faults");
        outcome.gaps.extend(closed.err().map(|error| error.0));
        if let Some(service) = &self.site.service {
            outcome
                .gaps
                .extend(service.restore().await.err().map(|error| error.0));
        }
        if has_topics && self.plan.has_user_data() {
            let deleted = self.names.delete(&self.admin).await;
            outcome.notes.extend(deleted.err().map(|error| error.0));
        }
        prepared.map(|()| evidence)
    }

    /// Waits for a healthy cluster, refuses faults that are unsupported or unsafe on it, and
    /// creates the topics. Sets `has_topics` once the built-in workload's topics may exist.
    async fn prepare(&self, has_topics: &mut bool) -> Result {
        self.plan.check_support(self.cluster)?;
        let limit = if self.plan.has_user_data() && !self.cluster.was_repaired() {
            ATTACH_LIMIT
        } else {
            RECOVERY_LIMIT
        };
        let health = health::wait(self.cluster, &self.admin, limit).await?;
        let health = health.map_err(Unhealthy::at_start)?;
        self.plan
            .check_safety(&health::facts(&self.admin, &health).await?)?;
        for topic in self.plan.all_topics() {
            self.create(topic).await?;
        }
        if let Some(service) = &self.site.service {
            service.suspend().await?;
        }
        if self.plan.is_built_in() {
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
            Err(AdminError::Rejected(rejection))
                if rejection.code == ErrorCode::TopicAlreadyExists =>
            {
                Ok(())
            }
            created => created.context(step),
        }
    }

    /// Starts the proxy, and returns it with the environment variables that tell an application the
    /// proxy's address and the directory `state`.
    async fn start_proxy(&self, clock: Clock, state: &Path) -> Result<(Proxy, Environment)> {
        let site = self.site;
        let mut environment = Environment::new();
        let mut options = ListenerOptions {
            security: site
                .credentials
                .install(&self.admin, self.directory, &mut environment)
                .await?,
            ..ListenerOptions::default()
        };
        match &site.service {
            Some(service) => options.host = service.gateway,
            None => environment.extend(
                site.registry_urls
                    .clone()
                    .map(|urls| ("SCHEMA_REGISTRY_URL", urls)),
            ),
        }
        let proxy = Proxy::start(&site.upstream, clock, options).await?;
        // The state directory is writable for everyone, because a container may run as any user.
        // Other users of this host cannot enter its parent directory.
        fs::create_dir(state)
            .and_then(|()| fs::set_permissions(state, PermissionsExt::from_mode(0o777)))
            .context("create a directory")?;
        environment.extend([
            ("KAFKA_BOOTSTRAP_SERVERS", proxy.bootstrap()),
            // Without this variable, an `ottla` command in a test script would act on the user's
            // own cluster.
            ("OTTLA_BOOTSTRAP", proxy.bootstrap()),
            ("OTTLA_CHAOS_STATE", state.display().to_string()),
        ]);
        Ok((proxy, environment))
    }

    /// Runs the clients under faults, and judges them.
    async fn test(&self, outcome: &mut Outcome, evidence: &mut Evidence) -> Result {
        let clock = Clock::start();
        let nodes = self.cluster.nodes();
        let state = self.directory.join("state");
        let (proxy, environment) = self.start_proxy(clock, &state).await?;
        let instances = Instances {
            command: self.plan.command.as_ref(),
            service: self.site.service.as_ref(),
            environment,
            state: &state,
            logs: self.directory,
            proxy: &proxy,
            clock,
            running: RefCell::default(),
        };
        let findings = RefCell::default();
        let load = LoadMeter::default();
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
            instances: &instances,
            findings: &findings,
            begun: watch::Sender::default(),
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
            ran = self.run_clients(&engine, outcome) => ran.map(|written| evidence.outputs = written),
            never = load.track() => match never {},
            never = survey.track(&proxy) => match never {},
            () = signals => Ok(()),
        };
        outcome.duration_ms = clock.now();
        outcome.leaders = survey.history();
        outcome.gaps.extend(ran.err().map(|error| error.0));
        outcome.findings.extend(findings.take());
        // An external test rig overloads its machine on purpose, so load excuses nothing there.
        if !matches!(self.plan.nodes, Nodes::Rig(_)) {
            outcome.load = load.load();
        }
        tokio::select! {
            biased;
            () = self.hooks.interrupted(2) => Ok(()),
            judged = self.judge(proxy, evidence, outcome) => judged,
        }
    }

    async fn run_clients(
        &self,
        engine: &Engine<'_>,
        outcome: &mut Outcome,
    ) -> Result<Option<Tally>> {
        let (seed, rounds) = self.plan.rounds(self.cluster, &mut outcome.notes);
        outcome.seed = seed;
        let (fault_source, source) = match (self.purpose, &self.hooks.service) {
            (Purpose::Baseline(span), _) => (
                FaultSource::Baseline(span),
                "no faults, for the baseline".to_owned(),
            ),
            (Purpose::Test, Some(service)) => {
                (FaultSource::OnCall(service), "faults on call".to_owned())
            }
            (Purpose::Test, None) => (
                FaultSource::Rounds(rounds),
                seed.map_or("faults from a scenario".to_owned(), |seed| {
                    format!("seed {seed}")
                }),
            ),
        };
        let bootstrap = engine.proxy.bootstrap();
        engine.progress(&format!("{} at {bootstrap}; {source}", outcome.cluster));
        match fault_source {
            FaultSource::Rounds(rounds) if self.plan.is_built_in() => {
                let names = self.names.clone();
                let length = self.plan.duration();
                let workload =
                    Workload::start(names, bootstrap, self.directory, engine.clock, length)?;
                if engine.play(rounds, async |_| Ok(false), outcome).await {
                    engine.progress("checking the records");
                    workload.finish(&self.direct, outcome).await?;
                    self.check_replicas(outcome).await;
                }
                Ok(None)
            }
            fault_source => {
                let trial = Trial {
                    engine,
                    nonce: self.nonce,
                    schemas: &|| self.site.registry_urls.as_deref().map(self.hooks.schemas),
                    is_interrupted: &|| self.hooks.is_interrupted(),
                };
                Box::pin(trial.run(fault_source, outcome)).await
            }
        }
    }

    async fn check_replicas(&self, outcome: &mut Outcome) {
        let topics = self.names.topics().map(str::to_owned).into();
        let checked = (self.hooks.check_replicas)(self.direct.clone(), topics).await;
        let property = Property::new("the replicas of every partition agree", &[])
            .unless((!checked.unchecked.is_empty()).then_some("some could not be read"))
            .failed_if(!checked.violations.is_empty());
        outcome.properties.push(property);
        outcome.failures.extend(checked.violations);
        outcome.gaps.extend(checked.unchecked);
    }

    /// Adds the proxy's diagnosis of each client.
    async fn judge(&self, proxy: Proxy, evidence: &mut Evidence, outcome: &mut Outcome) -> Result {
        proxy.record_timeouts(&self.admin).await;
        evidence.history = Arc::new(proxy.finish().await);
        let observed = proxy::judge(
            &self.direct,
            evidence.history.clone(),
            outcome.fault_windows(),
        )
        .await?;
        if !self.plan.is_built_in() {
            outcome
                .properties
                .splice(..0, coverage::of_clients(&evidence.history, &observed));
        }
        outcome.findings.extend(observed.findings);
        outcome.clients = observed.clients;
        outcome.throughput = observed.throughput;
        // If no fault was injected, the outcome already has a better reason for having no verdict.
        if !outcome.faults.is_empty() {
            outcome.gaps.extend(observed.gaps);
        }
        if self.plan.is_built_in() {
            // The built-in workload records its own operations, so nothing about its clients is
            // unknown.
            outcome
                .clients
                .iter_mut()
                .for_each(|client| client.unknowns.clear());
        }
        Ok(())
    }
}

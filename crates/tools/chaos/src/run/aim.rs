//! Injects a fault into the application at the request where the fault does most harm.

use std::time::Duration;

use ottla_wire::Api;
use tokio::time::{Instant, sleep, timeout};

use super::{engine::Engine, supervise};
use crate::{
    clock::seconds,
    diagnosis::progress,
    error::Result,
    fault::{Action, Disturbance, Fault, Halt, Moment, Target},
    feed,
    finding::FindingKind,
    outcome::Injected,
    proxy::{Catch, Release, SetTrap, Trigger},
};

/// How long to wait for a client's next commit. Longer than the default interval of automatic
/// commits, 5 s.
const COMMIT_INTERVAL: Duration = Duration::from_millis(5_500);
/// The default of `auto.commit.interval.ms` in Kafka's clients.
const AUTO_COMMIT_MS: u64 = 5_000;
/// After a commit, wait this long before holding writes back, so that the next automatic commit
/// comes well within `COMMIT_INTERVAL`.
const WRITE_DELAY_AFTER_COMMIT: Duration = Duration::from_secs(1);
/// Fetches that were held back are released this long before the next commit is expected.
const BACKLOG_LEAD: Duration = Duration::from_millis(150);
/// The longest wait for a request that triggers a trap. Longer than the default commit interval of
/// Kafka Streams, 30 s.
const TRAP_LIMIT: Duration = Duration::from_secs(35);
/// How long to wait for the broker to handle the last request of a killed process.
const LAST_REQUEST: Duration = Duration::from_millis(300);
const POLL: Duration = Duration::from_millis(50);

pub(super) enum Strike {
    Hit(Injected),
    /// The fault could not be injected, for this reason.
    Missed(String),
}

/// Chooses the [`Moment`] of a kill or freeze of the application, if it has none. Successive faults
/// of one kind cycle through the moments; `earlier` has the faults so far.
pub(super) fn choose_moment(fault: &mut Fault, earlier: &[Injected]) {
    const MOMENTS: [Moment; 3] = [
        Moment::BeforeCommit,
        Moment::AfterCommit,
        Moment::BeforeWrite,
    ];
    if let Target::Application(moment @ None) = &mut fault.target
        && matches!(fault.kind.action, Action::Halt(Halt::Kill) | Action::Freeze)
    {
        let is_alike = |other: &&Injected| other.kind == fault.kind.name && other.nodes.is_empty();
        *moment = Some(MOMENTS[earlier.iter().filter(is_alike).count() % MOMENTS.len()]);
    }
}

/// Injects and undoes a fault whose target is the application.
pub(super) async fn strike(engine: &Engine<'_>, fault: &Fault) -> Result<Strike> {
    engine.sleep(fault.after).await;
    let aim = Aim { engine, fault };
    match (fault.kind.action, &fault.target) {
        (Action::Disturb(disturbance), _) => aim.disturb(disturbance).await,
        (_, Target::Application(Some(moment))) => aim.hit_instance(*moment).await,
        _ => aim.hit_instance(Moment::BeforeCommit).await,
    }
}

struct Aim<'a> {
    engine: &'a Engine<'a>,
    fault: &'a Fault,
}

impl<'a> Aim<'a> {
    async fn disturb(&self, disturbance: Disturbance) -> Result<Strike> {
        let engine = self.engine;
        let trigger = match disturbance {
            Disturbance::Poison => return self.poison().await,
            Disturbance::LostAck => Trigger::LostAck,
            Disturbance::RetriableError => Trigger::RetriableError,
            Disturbance::AbortableError => Trigger::Rejection {
                is_transactional: true,
            },
            Disturbance::Rejection => Trigger::Rejection {
                is_transactional: false,
            },
            Disturbance::Rebalance => Trigger::Commit(Moment::BeforeCommit),
        };
        let Some((trap, catch)) = self.catch(trigger, TRAP_LIMIT).await else {
            return Ok(missed());
        };
        let injected = self.announce(self.instance_of(catch.pid), "");
        if matches!(
            disturbance,
            Disturbance::AbortableError | Disturbance::Rejection | Disturbance::Rebalance
        ) && let Some(index) = self.instance_of(catch.pid)
        {
            engine.instances.mark_fenced(index);
        }
        let mut evidence = Some("the proxy saw the request".to_owned());
        if disturbance == Disturbance::Rebalance {
            let is_removed = supervise::evict(engine, &|peer| peer.pid == catch.pid).await;
            evidence = is_removed.then(|| "the coordinator removed the member".to_owned());
            trap.release(Release::All);
        }
        sleep(LAST_REQUEST).await;
        engine.sleep(self.fault.duration).await;
        // Wait until the application commits past the rejected write. Before that, a restart or
        // rebalance would redeliver the input and hide a lost output.
        if matches!(trigger, Trigger::Rejection { .. }) && self.has_committed() {
            drop(trap);
            drop(
                self.catch(Trigger::Commit(Moment::AfterCommit), TRAP_LIMIT)
                    .await,
            );
        }
        Ok(self.ended(injected, evidence))
    }

    async fn poison(&self) -> Result<Strike> {
        let injected = self.announce(None, "");
        let mut places = Vec::new();
        for feed in &self.engine.plan.feeds {
            places.push(feed::poison(self.engine.direct, &feed.topic).await?);
        }
        self.engine.on_fault_begun();
        self.engine.sleep(self.fault.duration).await;
        Ok(self.ended(injected, Some(format!("it is in {}", places.join(" and ")))))
    }

    async fn hit_instance(&self, moment: Moment) -> Result<Strike> {
        let engine = self.engine;
        let instances = self.engine.instances;
        let action = self.fault.kind.action;
        let caught = self.wait_for(moment).await;
        // Do not kill an application that has stopped committing: the restart would hide that from
        // the final checks.
        if caught.is_none() && (self.has_committed() || engine.stop.is_cancelled()) {
            return Ok(missed());
        }
        let index = match &caught {
            Some((_, catch)) => self.instance_of(catch.pid),
            None => instances.first_running(),
        };
        let Some(index) = index else {
            return Ok(Strike::Missed(
                "the client does not run in a process of the command; --service tests a container"
                    .to_owned(),
            ));
        };
        let when = match (&caught, moment, action) {
            (None, _, _) | (_, _, Action::Halt(Halt::Stop)) => String::new(),
            (Some((_, catch)), _, _) => {
                let request = if catch.api == Api::Produce {
                    "write"
                } else {
                    "commit"
                };
                match moment {
                    Moment::BeforeWrite | Moment::BeforeCommit => {
                        format!(" before its {request} reaches the broker")
                    }
                    Moment::AfterCommit => format!(" as its {request} succeeds"),
                }
            }
        };
        let mut injected = self.announce(Some(index), &when);
        let trap = caught.map(|(trap, _)| trap);
        match action {
            Action::Freeze => return self.freeze(index, trap, moment, injected).await,
            Action::Halt(Halt::Stop) => {
                drop(trap);
                supervise::judge(engine, &instances.stop(index).await);
            }
            _ => {
                instances.kill(index).await;
                injected.start_ms = engine.clock.now();
                if let Some(trap) = trap {
                    trap.release(match moment {
                        Moment::BeforeWrite | Moment::BeforeCommit => Release::Nothing,
                        Moment::AfterCommit => Release::OnlyCaught,
                    });
                }
            }
        }
        engine.sleep(self.fault.duration.max(LAST_REQUEST)).await;
        supervise::expire_dead_clients(engine).await;
        self.restart(index).await?;
        Ok(self.ended(injected, Some("the process had exited".to_owned())))
    }

    /// Freezes an instance and removes it from its group. It resumes as a zombie: the group has
    /// rebalanced without it, and its held commit arrives late.
    async fn freeze(
        &self,
        index: usize,
        trap: Option<SetTrap<'_>>,
        moment: Moment,
        injected: Injected,
    ) -> Result<Strike> {
        let engine = self.engine;
        engine.instances.set_frozen(index, true).await?;
        let _held = trap.filter(|_| moment != Moment::AfterCommit);
        sleep(LAST_REQUEST).await;
        let evidence =
            if supervise::evict(engine, &|peer| self.instance_of(peer.pid) == Some(index)).await {
                "the process was suspended, and removed from its group"
            } else {
                "the process was suspended"
            };
        engine.sleep(self.fault.duration).await;
        engine.instances.mark_fenced(index);
        engine.instances.set_frozen(index, false).await?;
        Ok(self.ended(injected, Some(evidence.to_owned())))
    }

    /// Starts an instance, and waits until it works, so that the next fault does not hit its start.
    async fn restart(&self, index: usize) -> Result {
        let engine = self.engine;
        if engine.stop.is_cancelled() {
            return Ok(());
        }
        engine.instances.start(index).await?;
        let deadline = Instant::now() + engine.plan.checks.patience;
        let works = || {
            engine.proxy.inspect(|history| {
                history.clients.iter().any(|peer| {
                    (peer.wrote.is_some() || peer.fetched.is_some() || !peer.member_ids.is_empty())
                        && self.instance_of(peer.pid) == Some(index)
                })
            })
        };
        while !works() && engine.sleep(POLL).await {
            if Instant::now() >= deadline {
                let description = format!(
                    "Instance {} did not work again after its restart.",
                    index + 1
                );
                engine.find(FindingKind::Stuck, description);
                break;
            }
        }
        Ok(())
    }

    async fn wait_for(&self, moment: Moment) -> Option<(SetTrap<'a>, Catch)> {
        let in_use = self.engine.proxy.in_use();
        if in_use.groups.is_empty() && !self.has_committed() {
            return self.catch(Trigger::Write, COMMIT_INTERVAL).await;
        }
        if moment == Moment::AfterCommit {
            self.prepare_commit(in_use.has_acknowledgement).await;
        }
        // If the preferred request does not come in time, the fault hits at the application's next
        // commit.
        let (preferred, moment) = match moment {
            Moment::BeforeWrite => (Some(Trigger::Write), Moment::BeforeCommit),
            Moment::BeforeCommit => (None, moment),
            Moment::AfterCommit => (Some(Trigger::CommitAheadOfWrite), moment),
        };
        if let Some(trigger) = preferred.filter(|_| in_use.has_acknowledgement)
            && let Some(caught) = self.catch(trigger, COMMIT_INTERVAL).await
        {
            return Some(caught);
        }
        self.catch(
            Trigger::Commit(moment),
            if self.has_committed() {
                TRAP_LIMIT
            } else {
                2 * COMMIT_INTERVAL
            },
        )
        .await
    }

    /// Arranges that the next commit covers records that are still being processed. First lets one
    /// commit pass, because the first commit after an outage may cover only finished work.
    async fn prepare_commit(&self, has_output: bool) {
        let commit = Trigger::Commit(Moment::AfterCommit);
        if self.catch(commit, COMMIT_INTERVAL).await.is_none() {
            return;
        }
        if has_output {
            self.engine.sleep(WRITE_DELAY_AFTER_COMMIT).await;
        } else {
            self.build_backlog().await;
        }
    }

    /// Holds back all fetches from one commit until just before a later commit is due. An
    /// application that commits on a timer then commits while it is still processing the backlog.
    /// This exposes side effects that the proxy cannot see or delay.
    async fn build_backlog(&self) {
        let proxy = self.engine.proxy;
        let interval_ms = proxy
            .inspect(progress::commit_interval_ms)
            .unwrap_or(AUTO_COMMIT_MS);
        let hold = Duration::from_millis(interval_ms * (AUTO_COMMIT_MS / interval_ms).max(1));
        if hold <= COMMIT_INTERVAL {
            let _held = proxy.set_trap(Trigger::Fetches);
            self.engine.sleep(hold.saturating_sub(BACKLOG_LEAD)).await;
        }
    }

    async fn catch(&self, trigger: Trigger, limit: Duration) -> Option<(SetTrap<'a>, Catch)> {
        let trap = self.engine.proxy.set_trap(trigger);
        self.engine.on_fault_begun();
        let catch = tokio::select! {
            biased;
            triggered = timeout(limit, trap.triggered()) => triggered.ok()??,
            () = self.engine.stop.cancelled() => return None,
        };
        Some((trap, catch))
    }

    fn has_committed(&self) -> bool {
        self.engine.proxy.inspect(|history| {
            history
                .partitions
                .values()
                .flat_map(|traffic| traffic.groups.values())
                .any(|group| !group.commits.is_empty())
        })
    }

    fn instance_of(&self, pid: Option<u32>) -> Option<usize> {
        self.engine.instances.index_of(pid?)
    }

    /// Prints the fault's description, followed by the suffix `when`, and returns the fault's entry
    /// for the report.
    fn announce(&self, instance: Option<usize>, when: &str) -> Injected {
        let victim = instance.map_or("the application".to_owned(), |index| {
            format!("instance {}", index + 1)
        });
        let description = self.fault.kind.sentence(&victim) + when;
        let start_ms = self.engine.clock.now();
        self.engine
            .progress(&format!("{:>7}  {description}", seconds(start_ms)));
        Injected {
            kind: self.fault.kind.name,
            description,
            start_ms,
            ..Injected::default()
        }
    }

    fn ended(&self, injected: Injected, evidence: Option<String>) -> Strike {
        Strike::Hit(Injected {
            end_ms: self.engine.clock.now(),
            evidence,
            ..injected
        })
    }
}

fn missed() -> Strike {
    Strike::Missed("the application sent no write or commit that it could hit".to_owned())
}

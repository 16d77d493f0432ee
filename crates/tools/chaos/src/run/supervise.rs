//! Judges how instances of the application end, and starts them again as an orchestrator would.

use std::{collections::BTreeSet, convert::Infallible};

use futures::future::join_all;
use ottla_client::{MemberToRemove, TxnState};
use tokio::time::sleep;

use super::engine::Engine;
use crate::{
    application::{Ending, SURVEY_INTERVAL, is_alive},
    error::{ChaosError, Result},
    finding::FindingKind,
    history::{Actor, EventKind, Peer},
    instances::{Exit, GRACE},
};

const RESTARTS_MAX: usize = 200;
/// If an instance exits within this time after its commit was refused, the exit counts as a
/// reaction to being fenced.
const FENCED_EXIT_MS: u64 = 10_000;

/// Watches the instances, and restarts those that may be restarted. Cancels `engine.stop` when an
/// instance has failed or all have finished. Returns only with an error that ends the run.
pub(super) async fn watch(engine: &Engine<'_>) -> Result<Infallible> {
    let may_crash = engine.plan.allows(FindingKind::Crashed);
    let mut finished = 0;
    let mut restarts = 0;
    loop {
        sleep(SURVEY_INTERVAL).await;
        let Some(Exit {
            index,
            ending,
            was_fenced,
        }) = engine.instances.reap(&fenced_pids(engine)).await
        else {
            continue;
        };
        // A long-running application that exits while it still gets input has failed, even with
        // exit code 0.
        let has_input = engine.plan.is_service() && !engine.plan.feeds.is_empty();
        let ending = match ending {
            Ending::Finished if has_input && *engine.begun.borrow() > 0 => Ending::Failed(
                "exited with code 0 while it still got input, without --wait-for-exit".to_owned(),
            ),
            other => other,
        };
        match &ending {
            Ending::Failed(how) if was_fenced => {
                let description = format!(
                    "The application {how} after it had lost its partitions, its transaction or \
                     a write, and was started again."
                );
                engine.find(FindingKind::Restarted, description);
            }
            _ => judge(engine, &ending),
        }
        let has_failed = ending != Ending::Finished;
        let is_allowed_crash = has_failed && may_crash;
        let is_exit_after_fencing = was_fenced && (has_failed || engine.plan.is_service());
        if is_allowed_crash || is_exit_after_fencing {
            restarts += 1;
            if restarts > RESTARTS_MAX {
                return Err(ChaosError(format!(
                    "the application has exited {restarts} times"
                )));
            }
            expire_dead_clients(engine).await;
            engine.instances.start(index).await?;
        } else if !has_failed && engine.plan.is_service() {
            return Err(ChaosError(
                "the application exited by itself; if it is meant to, add --wait-for-exit"
                    .to_owned(),
            ));
        } else {
            finished += 1;
            if has_failed || finished == engine.instances.count() {
                engine.stop.cancel();
            }
        }
    }
}

/// Returns the processes whose commit was recently refused because they were fenced. Any outage
/// that outlasts a session or transaction timeout can cause that.
fn fenced_pids(engine: &Engine<'_>) -> Vec<u32> {
    let since_ms = engine.clock.now().saturating_sub(FENCED_EXIT_MS);
    engine.proxy.inspect(|history| {
        let fenced = history
            .clients
            .iter()
            .filter(|peer| peer.fenced_ms >= Some(since_ms));
        fenced.filter_map(|peer| peer.pid).collect()
    })
}

/// Stops every instance with SIGTERM, and judges how it ends.
pub(super) async fn stop_all(engine: &Engine<'_>) {
    let instances = engine.instances;
    for ending in join_all((0..instances.count()).map(|index| instances.stop(index))).await {
        judge(engine, &ending);
    }
}

pub(super) fn judge(engine: &Engine<'_>, ending: &Ending) {
    match ending {
        Ending::Finished | Ending::Stopped => {}
        Ending::Killed => engine.find(
            FindingKind::Unstoppable,
            format!(
                "The application was killed, because it still ran {} s after SIGTERM.",
                GRACE.as_secs()
            ),
        ),
        Ending::Failed(how) => engine.find(FindingKind::Crashed, format!("The application {how}.")),
    }
}

/// Removes the clients of dead processes from their groups and aborts their transactions, instead
/// of waiting for the timeouts. Errors are ignored, because the timeouts then have the same effect.
pub(super) async fn expire_dead_clients(engine: &Engine<'_>) {
    let is_dead = |peer: &Peer| !peer.pid.is_none_or(is_alive);
    evict(engine, &is_dead).await;
    let ids = engine.proxy.inspect(|history| {
        let ids_of = |dead| {
            BTreeSet::from_iter(
                history
                    .clients
                    .iter()
                    .filter(|peer| is_dead(peer) == dead)
                    .flat_map(|peer| peer.transactional_ids.values().cloned()),
            )
        };
        &ids_of(true) - &ids_of(false)
    });
    for id in ids {
        if engine
            .admin
            .describe_transaction(&id)
            .await
            .is_ok_and(|found| found.state == TxnState::Ongoing)
        {
            let _ = engine.admin.fence_producer(&id).await;
        }
    }
}

/// Removes the chosen clients from their groups, as a session timeout does. Returns whether any
/// member was removed.
pub(super) async fn evict(engine: &Engine<'_>, is_chosen: &dyn Fn(&Peer) -> bool) -> bool {
    let members = engine.proxy.inspect(|history| {
        Vec::from_iter(
            history
                .clients
                .iter()
                .filter(|peer| is_chosen(peer))
                .flat_map(|peer| peer.member_ids.clone()),
        )
    });
    let mut has_removed = false;
    for (group, member) in members {
        let client = engine
            .proxy
            .inspect(|history| history.members.get(&member).copied());
        let removed = engine
            .admin
            .remove_members(&group, &[MemberToRemove::Member(member)], "ottla chaos")
            .await;
        if removed.is_ok_and(|results| results.values().any(|result| result.is_ok())) {
            has_removed = true;
            if let Some(client) = client {
                let text =
                    format!("is removed from group {group}, as if its session had timed out");
                engine
                    .proxy
                    .record(Actor::Client(client), EventKind::Removal, &text);
            }
        }
    }
    has_removed
}

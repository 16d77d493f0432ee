//! Carries out the membership changes that [`super::plan`] decides, on the active controller.
//!
//! # Invariant (guarantee `durable-metadata`)
//! A voter is removed only after a majority of the remaining voters has stored a new entry.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use ottla_metadata::{Command, CommandError, QuorumCommand, QuorumRecord};
use ottla_types::BrokerId;

use super::{
    Formation, ROUND,
    plan::{Step, View, has_majority, without},
};
use crate::raft::{Address, ProposeError, QuorumState, ReplicaKey};

/// A member that responded this recently is not asked for its directory id again.
const RECENT_RESPONSE: Duration = Duration::from_secs(1);
/// A learner, or a voter that is no longer configured, is removed after this long without a
/// response.
const DEPARTED_AFTER: Duration = Duration::from_secs(60);
/// How long the remaining voters get to store a new entry before a removal.
const CONFIRM_LIMIT: Duration = Duration::from_secs(2);

impl Formation {
    /// Reconciles the raft membership with the wanted voters until `ended` is cancelled.
    pub(crate) async fn reconcile(self: Arc<Self>, ended: CancellationToken) {
        let mut logged = BTreeSet::new();
        let began = Instant::now();
        loop {
            tokio::select! {
                () = ended.cancelled() => return,
                () = tokio::time::sleep_until(ottla_tasks::next_tick(ROUND)) => {}
            }
            // Stay cancellable: a membership change that another leader overwrites may never
            // return.
            let round = self.reconcile_once(&mut logged, began);
            if let Some(Err(error)) = ended.run_until_cancelled(round).await {
                tracing::info!(%error, "membership change postponed");
            }
        }
    }

    /// Makes at most one membership change. `logged` holds the problems already reported, and
    /// `began` is when this controller became active.
    async fn reconcile_once(
        &self,
        logged: &mut BTreeSet<String>,
        began: Instant,
    ) -> Result<(), ProposeError> {
        let state = self.quorum.state();
        let requests = self.requests();
        if state.voters.len() > 1 {
            tracing::info!("completing a membership change");
            return self.quorum.finish_change().await;
        }
        self.publish_voters(&state, &requests).await?;
        let view = self.view(&state, &requests, began);
        if let Some(step) = view.next_removal() {
            return self.take(step, &view, Address::default()).await;
        }
        let mut nodes = requests.added.clone();
        let configured = self.peers.voters().values();
        nodes.extend(configured.map(|voter| (voter.node_id, voter.address())));
        let wanted = view.wanted();
        for (node_id, address) in nodes {
            let is_in_place = |key: &ReplicaKey| {
                key.node_id == node_id && (state.is_voter(*key) || !wanted.contains(&node_id))
            };
            if view.responsive.iter().any(is_in_place) {
                continue;
            }
            let problem = match self.identify(node_id, &address).await {
                Ok(node) => match view.next_addition(node) {
                    Some(step) => return self.take(step, &view, address).await,
                    None if view.is_foreign_store(node) => format!(
                        "the metadata directory of {} is neither empty nor part of this quorum; \
                         stop it, move that directory away, and start it again",
                        node.key
                    ),
                    None => continue,
                },
                Err(CommandError::VoterUnreachable(_)) => continue,
                Err(error) => error.to_string(),
            };
            if logged.insert(problem.clone()) {
                tracing::error!(%node_id, problem, "a controller stays out of the quorum");
            }
        }
        Ok(())
    }

    fn view<'a>(
        &self,
        state: &'a QuorumState,
        requests: &'a QuorumRecord,
        began: Instant,
    ) -> View<'a> {
        let me = self.quorum.me();
        let mut view = View {
            me,
            state,
            requests,
            lists: BTreeMap::from([(me, self.peers.voters().keys().copied().collect())]),
            responsive: BTreeSet::from([me]),
            silent: BTreeSet::new(),
        };
        for key in without(&(&state.all_voters() | &state.learners), me) {
            let heard = self.peers.last_response(key);
            if heard.is_some_and(|at| at.elapsed() < RECENT_RESPONSE + self.peers.extension()) {
                view.responsive.insert(key);
            } else if heard.map_or(began, |at| at.max(began)).elapsed() >= DEPARTED_AFTER {
                view.silent.insert(key);
            }
            let list = self.peers.voter_list_of(key);
            view.lists.extend(list.map(|list| (key, list)));
        }
        view
    }

    /// Copies the current voters to the metadata, so that brokers learn of voters that their own
    /// config does not list.
    async fn publish_voters(
        &self,
        state: &QuorumState,
        requests: &QuorumRecord,
    ) -> Result<(), ProposeError> {
        let voters = state.settled_voters.iter().map(|key| key.node_id);
        let voters = voters.filter_map(|id| Some((id, self.peers.address(id)?)));
        let voters: BTreeMap<BrokerId, Address> = voters.collect();
        if voters != requests.voters {
            let command = Command::Quorum(QuorumCommand::SetVoters(voters));
            self.quorum.propose(command, BTreeSet::new()).await?;
        }
        Ok(())
    }

    /// Makes one membership change. `address` is used only to add a learner.
    async fn take(
        &self,
        step: Step,
        view: &View<'_>,
        address: Address,
    ) -> Result<(), ProposeError> {
        let postpone = |lagging| ProposeError::Membership(format!("voters {lagging:?} lag"));
        match step {
            Step::Replace(old) => {
                tracing::warn!(%old, "a voter came back with another disk, removing the old one");
                self.quorum.remove_voter(old, false).await
            }
            Step::Remove(old) => {
                let remaining = without(&view.state.all_voters(), old);
                self.confirm_majority(&remaining).await.map_err(postpone)?;
                let on_request = view.requests.removed.contains(&old.node_id);
                tracing::warn!(%old, on_request, "removing a voter");
                let is_running = view.responsive.contains(&old);
                self.quorum.remove_voter(old, is_running).await
            }
            Step::Transfer(successor) => {
                let alone = BTreeSet::from([successor]);
                self.confirm_majority(&alone).await.map_err(postpone)?;
                tracing::info!(%successor, "transferring the leadership, to stop being a voter");
                self.quorum.resign(successor);
                Ok(())
            }
            Step::RemoveLearner(old) => self.quorum.remove_learner(old).await,
            Step::AddLearner(new) => {
                tracing::info!(%new, "adding a controller as learner");
                self.quorum.add_learner(new, address).await
            }
            Step::Promote(new) => {
                tracing::info!(%new, "promoting a caught-up controller to voter");
                self.quorum.promote(new).await
            }
        }
    }

    /// Writes a no-op entry and waits until a majority of `voters` has stored it. On a timeout,
    /// returns the node ids of the voters that lack it. Recent responses would prove less, because
    /// a voter may just have died.
    pub(super) async fn confirm_majority(
        &self,
        voters: &BTreeSet<ReplicaKey>,
    ) -> Result<(), Vec<i32>> {
        let mut current = BTreeSet::from([self.quorum.me()]);
        let confirming = async {
            let index = self.quorum.barrier().await.ok()?;
            let mut changes = self.quorum.changes();
            let confirmed = changes.wait_for(|state| {
                let matched = state.matched.iter().filter(|(_, at)| **at >= Some(index));
                current.extend(matched.map(|(key, _)| *key));
                has_majority(voters, &current)
            });
            confirmed.await.ok().map(drop)
        };
        let limit = CONFIRM_LIMIT + self.quorum.step_down_extension();
        let confirmed = tokio::time::timeout(limit, confirming).await.ok().flatten();
        let lagging = voters.difference(&current).map(|key| key.node_id.get());
        confirmed.ok_or_else(|| lagging.collect())
    }
}

//! Validates a broker's command, adds the set of live brokers, proposes it, and responds once it is
//! applied.
//!
//! A proposal continues even if its caller disconnects.

use std::time::Duration;

use tonic::Status;

use ottla_metadata::{
    BalanceCommand, Command, CommandError, ConfigResource, MirrorChange, MirrorCommand, Outcome,
    RemoteCommand,
};
use ottla_rpc::controller::{Applied, execute_reply};
use ottla_types::Level;

use super::ControllerService;
use crate::raft::ProposeError;

/// The timeout for committing a proposal, which would otherwise wait forever without a quorum.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

impl ControllerService {
    pub(super) async fn propose(
        &self,
        cluster_id: &str,
        body: &[u8],
    ) -> Result<execute_reply::Result, Status> {
        let decoded = Command::decode(body);
        // Let the state machine reject a registration from another cluster. The broker then gets a
        // typed error and exits instead of retrying (guarantee `unique-node-identity`).
        let is_checked_on_apply =
            matches!(&decoded, Ok(Command::RegisterBroker(broker)) if broker.cluster_id.is_some());
        if !is_checked_on_apply {
            self.check_cluster(cluster_id)?;
        }
        let command: Command =
            decoded.map_err(|error| Status::invalid_argument(error.to_string()))?;
        if only_for_controllers(&command) {
            return Err(Status::invalid_argument(
                "this command is for controllers only",
            ));
        }
        let Some(active) = self.active().await else {
            return Ok(execute_reply::Result::NotActive(self.hint()));
        };
        let Ok(permit) = self.permits.clone().try_acquire_owned() else {
            return Ok(unavailable(
                "too many proposals are in flight; the command was not applied",
            ));
        };
        let mut voter_request = None;
        if matches!(command, Command::Quorum(_) | Command::UpdateFeatures { .. }) {
            voter_request = self.voter_request.clone().acquire_owned().await.ok();
        }
        if let Err(error) = self.check_controllers(&command).await {
            return Ok(self.refusal(error));
        }
        let may_elect = command.needs_live_brokers();
        if may_elect {
            self.sessions.settled().await;
        }
        if let Command::RegisterBroker(registration) = &command {
            self.sessions.confirm_liveness(registration.broker_id).await;
        }
        let live = self.sessions.live();
        let growth = self.pending_growth.reserve(&self.cluster, &command, &live);
        let growth = match growth.await {
            Ok(growth) => growth,
            Err(error) => return Ok(self.refusal(error)),
        };
        let by_client = is_admin_change(&command);
        let quorum = self.quorum.clone();
        let ended = active.ended.clone();
        let sessions = self.sessions.clone();
        let balancer = self.balancer.clone();
        let proposal = self.tasks.spawn(async move {
            let _permits = (permit, voter_request, growth);
            let proposing = async {
                let _no_round = match command {
                    Command::Balance(_) => Some(balancer.exclude_rounds().await),
                    _ => None,
                };
                quorum.propose(command, live.clone()).await
            };
            let decided = tokio::select! {
                decided = tokio::time::timeout(COMMIT_TIMEOUT, proposing) => decided.ok(),
                () = ended.cancelled() => None,
            };
            if may_elect {
                sessions.passed_over(&live);
            }
            decided
        });
        Ok(match proposal.await {
            Ok(Some(Ok((index, Some(outcome))))) => {
                if by_client {
                    self.sessions.wait_for_brokers(index).await;
                }
                execute_reply::Result::Applied(Applied {
                    index,
                    outcome: outcome.encode().into(),
                })
            }
            Ok(Some(Err(ProposeError::NotLeader { leader }))) => {
                execute_reply::Result::NotActive(self.hint_of(leader))
            }
            Ok(Some(Err(error))) => unavailable(&format!("{error}; the outcome is not known")),
            Ok(Some(Ok((_, None))) | None) | Err(_) => {
                unavailable("the leadership ended or the quorum is slow; the outcome is not known")
            }
        })
    }

    /// Returns the response to a command that is refused without being proposed.
    fn refusal(&self, error: CommandError) -> execute_reply::Result {
        execute_reply::Result::Applied(Applied {
            index: self.cluster.index(),
            outcome: Outcome::Refused(error).encode().into(),
        })
    }

    /// Runs the checks that need responses from the other controllers, and so cannot run when the
    /// command is applied.
    async fn check_controllers(&self, command: &Command) -> Result<(), CommandError> {
        match command {
            Command::Quorum(request) => self.formation.check_request(request).await,
            Command::UpdateFeatures { levels, .. } => match levels.get(Level::FEATURE) {
                Some(&level) => self.formation.check_upgrade(Level(level)).await,
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

fn unavailable(reason: &str) -> execute_reply::Result {
    execute_reply::Result::Unavailable(reason.to_owned())
}

/// Returns whether only a controller may propose the command: bootstrap, activation, the
/// balancer's decisions and static controller configs.
fn only_for_controllers(command: &Command) -> bool {
    match command {
        Command::Bootstrap { .. } | Command::Activate { .. } | Command::SetDemotions { .. } => true,
        Command::Migrate { .. } => true,
        Command::Balance(BalanceCommand::Move(_) | BalanceCommand::Remove(_)) => true,
        Command::Remote(RemoteCommand::Restore(..)) => true,
        Command::AlterConfigs { alterations, .. } => alterations
            .iter()
            .any(|alteration| alteration.resource == ConfigResource::ControllerFile),
        _ => false,
    }
}

/// Returns whether the sender expects every broker to show the change once it gets the response.
/// That holds for admin requests, and for the fencing that a stopping broker requests for itself.
fn is_admin_change(command: &Command) -> bool {
    matches!(
        command,
        Command::CreateTopics { .. }
            | Command::CreateAcls(_)
            | Command::DeleteAcls(_)
            | Command::AlterQuotas(_)
            | Command::DeleteTopics { .. }
            | Command::UndeleteTopic(..)
            | Command::PurgeTopics(_)
            | Command::CreatePartitions { .. }
            | Command::ImportStrays { .. }
            | Command::Remote(RemoteCommand::RestoreTopic { .. })
            | Command::Mirror(MirrorCommand {
                change: MirrorChange::Create(_)
                    | MirrorChange::SetOptions(_)
                    | MirrorChange::SetState(_)
                    | MirrorChange::Delete(_)
                    | MirrorChange::Promote { .. },
                ..
            })
            | Command::AlterConfigs { .. }
            | Command::ElectLeaders { .. }
            | Command::AlterPartitionReassignments { .. }
            | Command::UnregisterBroker { .. }
            | Command::Balance(_)
            | Command::UpdateFeatures { .. }
            | Command::FenceBroker { .. }
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_barrier_response_does_not_wait_for_brokers_to_apply_it() {
        assert!(!is_admin_change(&Command::Barrier) && !Command::Barrier.needs_live_brokers());
    }
}

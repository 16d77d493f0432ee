//! Checks that admin clients get truthful responses across controller failovers (guarantee
//! `durable-metadata`).
//!
//! This small simulation runs after each main run, with the same seed. Several clients change the
//! same few topics concurrently, and any command or response may be lost. The metadata state
//! machine and the broker's interpretation of a retried command are production code; the retry loop
//! mirrors that of the controller client.

mod controllers;

use std::collections::{BTreeMap, BTreeSet};

use ottla_controller_client::RetriedCommand;
use ottla_invariants::Violation;
use ottla_metadata::{
    AlterConfigOp, Command, CommandError, ConfigAlteration, ConfigResource, CreatePartitions,
    CreateTopic, DeleteTopic, Image, Outcome, PartitionRecord, Reassignment, TopicRef,
};
use ottla_types::{BrokerId, PartitionIndex, TopicId};

use self::controllers::{BROKERS, Controllers};
use crate::{rng::Rng, trace::Trace};

const CLIENTS: usize = 3;
const STEPS: u64 = 150;
const NAMES: [&str; 2] = ["x", "y"];
const CONFIG: &str = "retention.ms";
const RESPONSE_CHANCE: u64 = 600;

/// Runs the admin clients and returns a violation for each untruthful response.
pub(crate) fn play(seed: u64, trace: &mut Trace) -> Vec<Violation> {
    let mut admins = Admins {
        controllers: Controllers::default(),
        rng: Rng::new(seed ^ 0x0061_646d_696e),
        clients: Default::default(),
        request_count: 0,
        trace,
        found: Vec::new(),
    };
    for now in 0..STEPS {
        let client = admins.rng.index(CLIENTS);
        admins.step(now, client);
    }
    admins.found
}

struct Admins<'a> {
    controllers: Controllers,
    rng: Rng,
    clients: [Option<Request>; CLIENTS],
    /// Number of requests generated so far.
    request_count: u64,
    trace: &'a mut Trace,
    found: Vec<Violation>,
}

/// An admin client's pending request.
struct Request {
    command: Command,
    repeated: RetriedCommand,
    /// Whether an earlier attempt ended with an unknown outcome.
    unknown: bool,
    /// Index into the metadata history at which the request was first sent.
    since: usize,
    /// Number of attempts that changed the metadata.
    changes: u32,
    /// The controller's response, not yet delivered to the client.
    outcome: Option<Outcome>,
}

impl Admins<'_> {
    fn step(&mut self, now: u64, client: usize) {
        let Some(mut request) = self.clients[client].take() else {
            self.clients[client] = self.new_request();
            return;
        };
        if let Some(outcome) = request.outcome.take() {
            // A real broker waits for its image to include the outcome, so use the latest image.
            let outcome = if request.unknown {
                request
                    .repeated
                    .interpret(outcome, self.controllers.image())
            } else {
                outcome
            };
            self.check_response(now, &request, outcome);
            return;
        }
        let responded = self.rng.chance(RESPONSE_CHANCE);
        if responded || self.rng.chance(500) {
            let (outcome, changed) = self.controllers.commit(&request.command);
            self.trace.line(now, || {
                format!("admins: {:?} -> {outcome:?}", request.command)
            });
            request.changes += u32::from(changed);
            request.outcome = responded.then_some(outcome);
        }
        if !responded {
            if !request.unknown {
                match request.repeated.pin() {
                    Some(command) => request.command = command.clone(),
                    // The command cannot be retried safely: the client gets an unknown outcome.
                    None => return,
                }
            }
            self.trace.reach("an admin request was retried");
            request.unknown = true;
        }
        self.clients[client] = Some(request);
    }

    /// Creates a random admin request, sent through a broker whose metadata may be slightly stale.
    fn new_request(&mut self) -> Option<Request> {
        let since = self.controllers.states().len() - 1;
        let known = since.saturating_sub(self.rng.index(3));
        let known = self.controllers.states().get(known)?.clone();
        let command = self.draw()?;
        Some(Request {
            command: command.clone(),
            repeated: RetriedCommand::new(command, known),
            unknown: false,
            since,
            changes: 0,
            outcome: None,
        })
    }

    fn draw(&mut self) -> Option<Command> {
        let name = self.rng.pick(&NAMES)?.to_owned();
        self.request_count += 1;
        let seed = self.request_count;
        let validate_only = false;
        let partition = PartitionIndex(0);
        let mut replicas = |_| BrokerId(i32::try_from(self.rng.index(BROKERS)).unwrap_or(0) + 1);
        let target: BTreeSet<BrokerId> = (0..2).map(&mut replicas).collect();
        Some(match self.rng.below(8) {
            0..=2 => Command::CreateTopics {
                topics: vec![CreateTopic {
                    name,
                    topic_id: TopicId::new(uuid::Uuid::from_u64_pair(9, seed))?,
                    partitions: Some(1),
                    replication_factor: Some(2),
                    assignments: BTreeMap::new(),
                    configs: BTreeMap::new(),
                    seed,
                    owner: String::new(),
                }],
                validate_only,
            },
            3 => Command::DeleteTopics {
                topics: vec![DeleteTopic {
                    topic: TopicRef::Name(name),
                    delay: None,
                }],
            },
            4 => Command::CreatePartitions {
                topics: vec![CreatePartitions {
                    name,
                    count: i32::try_from(self.rng.between(2, 5)).unwrap_or(2),
                    assignments: Vec::new(),
                    seed,
                }],
                validate_only,
            },
            5 => Command::AlterConfigs {
                alterations: vec![ConfigAlteration {
                    resource: ConfigResource::Topic(name),
                    ops: vec![(CONFIG.to_owned(), AlterConfigOp::Set(seed.to_string()))],
                }],
                validate_only,
            },
            moves => Command::AlterPartitionReassignments {
                reassignments: vec![Reassignment {
                    topic: name,
                    partition,
                    replicas: (moves == 6).then(|| target.into_iter().collect()),
                }],
                allow_replication_factor_change: true,
            },
        })
    }

    /// Checks an admin response. After a success, the change must have been in effect at some point
    /// since the request. After an error, nothing may have changed. An unknown outcome is always
    /// valid.
    fn check_response(&mut self, now: u64, request: &Request, outcome: Outcome) {
        let response = single_result(outcome);
        self.trace.line(now, || {
            format!("admins: response {response:?} to {:?}", request.command)
        });
        let command = &request.command;
        let message = match &response {
            Some(Ok(())) => {
                let deletion = matches!(command, Command::DeleteTopics { .. });
                let mut since = self.controllers.states()[request.since..].iter();
                let took_effect = if deletion {
                    request.changes == 1
                } else {
                    since.any(|image| is_in_effect(command, image))
                };
                (!took_effect)
                    .then(|| format!("reported success but never took effect: {command:?}"))
            }
            Some(Err(CommandError::OutcomeUnknown)) => None,
            Some(Err(error)) => (request.changes > 0)
                .then(|| format!("rejected with {error:?} but took effect: {command:?}")),
            None => Some(format!("no response to {command:?}")),
        };
        self.found
            .extend(message.map(|message| Violation::new("durable-metadata", message)));
    }
}

/// Extracts the result from the outcome of a single-item command.
fn single_result(outcome: Outcome) -> Option<Result<(), CommandError>> {
    match outcome {
        Outcome::Done => Some(Ok(())),
        Outcome::Refused(error) => Some(Err(error)),
        Outcome::CreatedTopics(mut each) => each.pop().map(|one| one.map(drop)),
        Outcome::DeletedTopics(mut each) => each.pop().map(|one| one.map(drop)),
        Outcome::CreatedPartitions(mut each)
        | Outcome::AlteredConfigs(mut each)
        | Outcome::Reassigned(mut each) => each.pop(),
        _ => None,
    }
}

/// Returns whether the change that `command` requests is in effect in `image`.
fn is_in_effect(command: &Command, image: &Image) -> bool {
    match command {
        Command::CreateTopics { topics, .. } => topics
            .iter()
            .all(|topic| image.topics.contains_key(&topic.topic_id)),
        Command::CreatePartitions { topics, .. } => topics.iter().all(|requested| {
            let count = image
                .topic(&requested.name)
                .map(|topic| topic.partitions.len());
            count.and_then(|count| i32::try_from(count).ok()) == Some(requested.count)
        }),
        Command::AlterConfigs { alterations, .. } => alterations.iter().all(|one| {
            let value = image
                .configs_of(&one.resource)
                .and_then(|all| all.get(CONFIG));
            let mut wanted = one.ops.iter().map(|(_, op)| op);
            wanted.all(|op| matches!(op, AlterConfigOp::Set(wanted) if Some(wanted) == value))
        }),
        Command::AlterPartitionReassignments { reassignments, .. } => {
            reassignments.iter().all(|requested| {
                let topic = image.topic(&requested.topic);
                let record = topic.and_then(|topic| topic.partitions.get(&requested.partition));
                record.is_some_and(|record| matches_reassignment(requested, record))
            })
        }
        _ => false,
    }
}

fn matches_reassignment(requested: &Reassignment, record: &PartitionRecord) -> bool {
    match &requested.replicas {
        Some(replicas) => record.target_replicas() == *replicas,
        None => !record.is_reassigning(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without the main simulation, the admin check is fast enough for thousands of seeds.
    #[test]
    fn admin_responses_match_the_metadata() {
        for seed in 0..3_000 {
            let found = play(seed, &mut Trace::new(false));
            assert!(found.is_empty(), "seed {seed}: {found:?}");
        }
    }
}

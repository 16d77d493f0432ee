//! Interprets the outcome of a command that was retried after an attempt with an unknown result.
//!
//! If the first attempt was applied, the controller may reject the retry. A rejection promises the
//! client that nothing changed (guarantee `rejected-means-not-written`), so it is passed on only if
//! the first attempt must have been rejected too. If the cluster is in the requested state, the
//! result is a success (guarantee `durable-metadata`); otherwise it is "outcome unknown".
//! CreateTopics needs none of this, because the controller recognizes a retry by its topic id.

use std::sync::Arc;

use ottla_metadata::{
    Command, CommandError, CreatePartitions, Image, Outcome, QuorumCommand, Reassignment,
    TopicImage, TopicRef,
};

/// A controller command with the metadata image from before its first attempt.
pub struct RetriedCommand {
    command: Command,
    before: Arc<Image>,
}

impl RetriedCommand {
    /// Records a command and the current image before the first attempt.
    pub fn new(command: Command, before: Arc<Image>) -> RetriedCommand {
        RetriedCommand { command, before }
    }

    /// Returns the command in a form that is safe to retry: topics to delete are named by id, so
    /// that a recreated topic survives. Returns `None` if a name is not in the original image, and
    /// for DeleteAcls, whose retry would not report the ACLs that the first attempt deleted.
    pub fn pin(&mut self) -> Option<&Command> {
        if matches!(self.command, Command::DeleteAcls(_)) {
            return None;
        }
        if let Command::DeleteTopics { topics } = &mut self.command {
            for topic in topics {
                if let TopicRef::Name(name) = &topic.topic {
                    topic.topic = TopicRef::Id(*self.before.topic_ids.get(name)?);
                }
            }
        }
        Some(&self.command)
    }

    /// Returns whether [`RetriedCommand::interpret`] needs a current image for this command.
    pub(crate) fn needs_metadata(&self) -> bool {
        matches!(
            self.command,
            Command::DeleteTopics { .. }
                | Command::CreatePartitions { .. }
                | Command::AlterConfigs { .. }
                | Command::AlterPartitionReassignments { .. }
                | Command::UnregisterBroker { .. }
                | Command::Quorum(_)
                | Command::AlterScram { .. }
        )
    }

    /// Converts the outcome of a retry into the outcome of all attempts. The image `now` must
    /// include the retry.
    #[must_use]
    pub fn interpret(&self, outcome: Outcome, now: &Image) -> Outcome {
        match (&self.command, outcome) {
            (Command::DeleteTopics { topics }, Outcome::DeletedTopics(results)) => {
                let results = topics.iter().zip(results).map(|(topic, result)| {
                    let existed = match &topic.topic {
                        TopicRef::Id(id) => self.before.topics.contains_key(id),
                        TopicRef::Name(_) => true,
                    };
                    match result {
                        Err(CommandError::UnknownTopicId) if existed => {
                            Err(CommandError::OutcomeUnknown)
                        }
                        result => result,
                    }
                });
                Outcome::DeletedTopics(results.collect())
            }
            (Command::CreatePartitions { topics, .. }, Outcome::CreatedPartitions(results)) => {
                let results = topics.iter().zip(results);
                let results = results.map(|(request, result)| match result {
                    Err(error @ CommandError::InvalidPartitions(_)) => {
                        self.interpret_growth(request, now, error)
                    }
                    result => missing_topic_is_ambiguous(result),
                });
                Outcome::CreatedPartitions(results.collect())
            }
            (Command::AlterConfigs { .. }, Outcome::AlteredConfigs(results)) => {
                Outcome::AlteredConfigs(
                    results
                        .into_iter()
                        .map(missing_topic_is_ambiguous)
                        .collect(),
                )
            }
            (
                Command::UnregisterBroker { broker_id },
                Outcome::Refused(CommandError::BrokerNotRegistered(_)),
            ) if self.before.broker(*broker_id).is_some() => Outcome::Done,
            (
                Command::Quorum(
                    QuorumCommand::AddVoter { node_id, .. }
                    | QuorumCommand::RemoveVoter { node_id, .. },
                ),
                Outcome::Refused(CommandError::DuplicateVoter(_) | CommandError::VoterNotFound(_)),
            ) if self.before.quorum.last_request(*node_id) != now.quorum.last_request(*node_id) => {
                Outcome::Done
            }
            (
                Command::AlterPartitionReassignments { reassignments, .. },
                Outcome::Reassigned(results),
            ) => {
                let results = reassignments.iter().zip(results);
                let results = results.map(|(request, result)| match result {
                    Err(CommandError::NoReassignmentInProgress) => {
                        self.interpret_cancel(request, now)
                    }
                    result => missing_topic_is_ambiguous(result),
                });
                Outcome::Reassigned(results.collect())
            }
            (Command::AlterScram { .. }, Outcome::AlteredScram(results)) => {
                let results = results.into_iter().map(|result| match result {
                    Err(CommandError::UnknownCredential) => Err(CommandError::OutcomeUnknown),
                    result => result,
                });
                Outcome::AlteredScram(results.collect())
            }
            (_, outcome) => outcome,
        }
    }

    /// Returns a topic's original and current state, unless the topic was deleted or recreated in
    /// between.
    fn same_topic<'a>(&'a self, name: &str, now: &'a Image) -> Option<[&'a TopicImage; 2]> {
        let before = self.before.topic(name)?;
        let now = now.topic(name)?;
        (before.topic_id == now.topic_id).then_some([before, now])
    }

    /// Interprets a retried CreatePartitions that was rejected because the topic already has enough
    /// partitions.
    fn interpret_growth(
        &self,
        request: &CreatePartitions,
        now: &Image,
        rejection: CommandError,
    ) -> Result<(), CommandError> {
        let count = |topic: &TopicImage| i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        match self.same_topic(&request.name, now) {
            Some([before, _]) if count(before) >= request.count => Err(rejection),
            Some([_, now]) if count(now) == request.count => Ok(()),
            _ => Err(CommandError::OutcomeUnknown),
        }
    }

    /// Interprets a retried cancellation that found no reassignment: either the first attempt
    /// cancelled it, or it completed.
    fn interpret_cancel(&self, request: &Reassignment, now: &Image) -> Result<(), CommandError> {
        let partition_of = |topic: &TopicImage| topic.partitions.get(&request.partition).cloned();
        let Some([Some(before), Some(now)]) = self
            .same_topic(&request.topic, now)
            .map(|topics| topics.map(partition_of))
        else {
            return Err(CommandError::OutcomeUnknown);
        };
        if before.partition_epoch() == now.partition_epoch() {
            Err(CommandError::NoReassignmentInProgress)
        } else if before.is_reassigning() && now.replicas() == before.original_replicas() {
            Ok(())
        } else {
            Err(CommandError::OutcomeUnknown)
        }
    }
}

/// Turns "unknown topic" into "outcome unknown", because the topic may have existed during the
/// first attempt.
fn missing_topic_is_ambiguous<T>(result: Result<T, CommandError>) -> Result<T, CommandError> {
    match result {
        Err(CommandError::UnknownTopicOrPartition) => Err(CommandError::OutcomeUnknown),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::{BrokerRecord, DeleteTopic, PartitionRecord, Record};
    use ottla_types::{BrokerEpoch, BrokerId, FlushMode, PartitionEpoch, PartitionIndex, TopicId};
    use uuid::Uuid;

    use super::*;

    fn topic_id(number: u128) -> TopicId {
        TopicId::new(Uuid::from_u128(number)).unwrap()
    }

    fn image(id: TopicId, partitions: i32) -> Image {
        let partition = |index| (PartitionIndex(index), Arc::<PartitionRecord>::default());
        let topic = TopicImage {
            topic_id: id,
            name: "t".to_owned(),
            partitions: (0..partitions).map(partition).collect(),
            owner: String::new(),
        };
        let mut image = Image::default();
        image.topic_ids.insert("t".to_owned(), id);
        image.topics.insert(id, Arc::new(topic));
        image
    }

    #[test]
    fn deleting_acls_or_credentials_twice_has_an_unknown_outcome() {
        let retried = |command| RetriedCommand::new(command, Arc::default());
        assert!(retried(Command::DeleteAcls(Vec::new())).pin().is_none());
        let scram = retried(Command::AlterScram {
            changes: Vec::new(),
            decoy_key: ottla_types::SecretBytes(Vec::new()),
        });
        let failed = |error| Outcome::AlteredScram(vec![Err(error)]);
        assert_eq!(
            scram.interpret(failed(CommandError::UnknownCredential), &Image::default()),
            failed(CommandError::OutcomeUnknown)
        );
    }

    #[test]
    fn a_retried_deletion_names_the_original_topic_id() {
        let topics = vec![DeleteTopic {
            topic: TopicRef::Name("t".to_owned()),
            delay: None,
        }];
        let before = Arc::new(image(topic_id(1), 1));
        let mut retried = RetriedCommand::new(Command::DeleteTopics { topics }, before);
        let Some(Command::DeleteTopics { topics }) = retried.pin() else {
            panic!("nothing to repeat")
        };
        assert_eq!(topics[0].topic, TopicRef::Id(topic_id(1)));
        let gone = Outcome::DeletedTopics(vec![Err(CommandError::UnknownTopicId)]);
        let successor = image(topic_id(2), 1);
        assert_eq!(
            retried.interpret(gone, &successor),
            Outcome::DeletedTopics(vec![Err(CommandError::OutcomeUnknown)])
        );
    }

    #[test]
    fn a_deletion_of_an_unknown_topic_is_not_retried() {
        let topics = vec![DeleteTopic {
            topic: TopicRef::Name("u".to_owned()),
            delay: None,
        }];
        let before = Arc::new(image(topic_id(1), 1));
        let mut retried = RetriedCommand::new(Command::DeleteTopics { topics }, before);
        assert!(retried.pin().is_none());
    }

    #[test]
    fn a_retried_partition_increase_succeeds_if_the_count_matches() {
        let request = CreatePartitions {
            name: "t".to_owned(),
            count: 3,
            assignments: Vec::new(),
            seed: 0,
        };
        let command = Command::CreatePartitions {
            topics: vec![request],
            validate_only: false,
        };
        let rejected = || {
            let why = CommandError::InvalidPartitions(String::new());
            Outcome::CreatedPartitions(vec![Err(why)])
        };
        let id = topic_id(1);
        let retried = |before| RetriedCommand::new(command.clone(), Arc::new(image(id, before)));
        let done = Outcome::CreatedPartitions(vec![Ok(())]);
        assert_eq!(retried(1).interpret(rejected(), &image(id, 3)), done);
        assert_eq!(retried(3).interpret(rejected(), &image(id, 3)), rejected());
        // Another client added partitions too, which hides the effect of the first attempt.
        let unknown = Outcome::CreatedPartitions(vec![Err(CommandError::OutcomeUnknown)]);
        assert_eq!(retried(1).interpret(rejected(), &image(id, 4)), unknown);
        assert_eq!(
            retried(3).interpret(rejected(), &image(topic_id(2), 3)),
            unknown
        );
    }

    #[test]
    fn a_retry_that_finds_no_topic_has_an_unknown_outcome() {
        let command = Command::AlterConfigs {
            alterations: Vec::new(),
            validate_only: false,
        };
        let retried = RetriedCommand::new(command, Arc::new(image(topic_id(1), 1)));
        let interpret = |error| {
            let rejected = Outcome::AlteredConfigs(vec![Err(error)]);
            retried.interpret(rejected, &Image::default())
        };
        assert_eq!(
            interpret(CommandError::UnknownTopicOrPartition),
            Outcome::AlteredConfigs(vec![Err(CommandError::OutcomeUnknown)])
        );
        let invalid = CommandError::InvalidConfig(String::new());
        let rejected = Outcome::AlteredConfigs(vec![Err(invalid.clone())]);
        assert_eq!(interpret(invalid), rejected);
    }

    #[test]
    fn a_retried_unregistration_succeeds() {
        let broker_id = BrokerId(4);
        let mut before = Image::default();
        let retried = |before: &Image| {
            let command = Command::UnregisterBroker { broker_id };
            RetriedCommand::new(command, Arc::new(before.clone()))
        };
        let rejected = || Outcome::Refused(CommandError::BrokerNotRegistered(broker_id));
        let gone = Image::default();
        assert_eq!(retried(&before).interpret(rejected(), &gone), rejected());
        before.apply(&Record::Broker(BrokerRecord {
            broker_id,
            epoch: BrokerEpoch::ZERO,
            incarnation: Uuid::nil(),
            directory_ids: Vec::new(),
            endpoints: Vec::new(),
            replication_address: String::new(),
            rack: None,
            supported_levels: ottla_types::Levels::STABLE,
            fenced: true,
            in_controlled_shutdown: false,
            offline_directories: Vec::new(),
            no_space: false,
            demotions: Vec::new(),
            flags: Default::default(),
            former_directory_ids: Vec::new(),
            default_flush_mode: FlushMode::Fsync,
            directory_epoch: Default::default(),
        }));
        assert_eq!(retried(&before).interpret(rejected(), &gone), Outcome::Done);
    }

    #[test]
    fn a_retried_cancellation_succeeds_if_the_replicas_are_restored() {
        let at = |epoch: i32, replicas: &[i32], adding: &[i32], removing: &[i32]| {
            let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
            let mut image = image(topic_id(1), 1);
            let topic = image.topics.get_mut(&topic_id(1)).unwrap();
            let record = ottla_metadata::StoredPartition {
                replicas: ids(replicas),
                adding_replicas: ids(adding),
                removing_replicas: ids(removing),
                partition_epoch: PartitionEpoch::saturating(epoch),
                ..Default::default()
            }
            .try_into()
            .unwrap();
            Arc::make_mut(topic)
                .partitions
                .insert(PartitionIndex(0), Arc::new(record));
            image
        };
        let interpret = |before: &Image, now: &Image| {
            let cancel = Reassignment {
                topic: "t".to_owned(),
                partition: PartitionIndex(0),
                replicas: None,
            };
            let command = Command::AlterPartitionReassignments {
                reassignments: vec![cancel],
                allow_replication_factor_change: true,
            };
            let rejected = Outcome::Reassigned(vec![Err(CommandError::NoReassignmentInProgress)]);
            let retried = RetriedCommand::new(command, Arc::new(before.clone()));
            match retried.interpret(rejected, now) {
                Outcome::Reassigned(mut results) => results.remove(0),
                other => panic!("{other:?}"),
            }
        };
        let moving = at(1, &[3, 1], &[3], &[1]);
        let back = at(2, &[1], &[], &[]);
        let there = at(2, &[3], &[], &[]);
        assert_eq!(interpret(&moving, &back), Ok(()));
        let nothing = Err(CommandError::NoReassignmentInProgress);
        assert_eq!(interpret(&back, &back), nothing);
        // Either the reassignment completed, or it was cancelled and another one completed.
        assert_eq!(
            interpret(&moving, &there),
            Err(CommandError::OutcomeUnknown)
        );
        // The first attempt may have cancelled a reassignment that began after the original image.
        assert_eq!(
            interpret(&back, &at(4, &[1], &[], &[])),
            Err(CommandError::OutcomeUnknown)
        );
    }
}

//! Interprets the outcome of a command that was retried after an attempt with an unknown result.
//!
//! If the first attempt was applied, the controller may reject the retry. A rejection promises the
//! client that nothing changed (P-6), so it is passed on only if the first attempt must have been
//! rejected too. If the cluster is in the requested state, the result is a success (C-10);
//! otherwise it is "outcome unknown". CreateTopics needs none of this, because the controller
//! recognizes a retry by its topic id.

use std::sync::Arc;

use ottla_metadata::{
    Command, CommandError, CreatePartitions, Image, Outcome, Reassignment, TopicImage, TopicRef,
};

/// A controller command with the metadata image from before its first attempt.
pub struct RetriedCommand {
    command: Command,
    known: Arc<Image>,
}

impl RetriedCommand {
    /// Records a command and the current image before the first attempt.
    #[must_use]
    pub fn new(command: Command, known: Arc<Image>) -> RetriedCommand {
        RetriedCommand { command, known }
    }

    /// Returns the command in a form that is safe to retry: topics to delete are named by id, so
    /// that a recreated topic survives. Returns `None` if a name is not in the original image.
    pub fn pin(&mut self) -> Option<&Command> {
        if let Command::DeleteTopics { topics } = &mut self.command {
            for topic in topics {
                if let TopicRef::Name(name) = &topic.topic {
                    topic.topic = TopicRef::Id(*self.known.topic_ids.get(name)?);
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
        )
    }

    /// Converts the outcome of a retry into the outcome of all attempts. The image `now` must
    /// include the retry.
    #[must_use]
    pub fn interpret(&self, outcome: Outcome, now: &Image) -> Outcome {
        match (&self.command, outcome) {
            (Command::DeleteTopics { topics }, Outcome::DeletedTopics(results)) => {
                let judged = topics.iter().zip(results).map(|(topic, result)| {
                    let was_there = match &topic.topic {
                        TopicRef::Id(id) => self.known.topics.contains_key(id),
                        TopicRef::Name(_) => true,
                    };
                    match result {
                        Err(CommandError::UnknownTopicId) if was_there => {
                            Err(CommandError::OutcomeUnknown)
                        }
                        result => result,
                    }
                });
                Outcome::DeletedTopics(judged.collect())
            }
            (Command::CreatePartitions { topics, .. }, Outcome::CreatedPartitions(results)) => {
                let judged = topics.iter().zip(results);
                let judged = judged.map(|(asked, result)| match result {
                    Err(error @ CommandError::InvalidPartitions(_)) => {
                        self.interpret_growth(asked, now, error)
                    }
                    result => known_to_be_there(result),
                });
                Outcome::CreatedPartitions(judged.collect())
            }
            (Command::AlterConfigs { .. }, Outcome::AlteredConfigs(results)) => {
                Outcome::AlteredConfigs(results.into_iter().map(known_to_be_there).collect())
            }
            (
                Command::UnregisterBroker { broker_id },
                Outcome::Refused(CommandError::BrokerNotRegistered(_)),
            ) if self.known.broker(*broker_id).is_some() => Outcome::Done,
            (
                Command::AlterPartitionReassignments { reassignments, .. },
                Outcome::Reassigned(results),
            ) => {
                let judged = reassignments.iter().zip(results);
                let judged = judged.map(|(asked, result)| match result {
                    Err(CommandError::NoReassignmentInProgress) => {
                        self.interpret_cancel(asked, now)
                    }
                    result => known_to_be_there(result),
                });
                Outcome::Reassigned(judged.collect())
            }
            (_, outcome) => outcome,
        }
    }

    /// Returns a topic's original and current state, unless the topic was deleted or recreated in
    /// between.
    fn same_topic<'a>(&'a self, name: &str, now: &'a Image) -> Option<[&'a TopicImage; 2]> {
        let (known, now) = (self.known.topic(name)?, now.topic(name)?);
        (known.topic_id == now.topic_id).then_some([known, now])
    }

    /// Interprets a retried CreatePartitions that was rejected because the topic already has enough
    /// partitions.
    fn interpret_growth(
        &self,
        asked: &CreatePartitions,
        now: &Image,
        refusal: CommandError,
    ) -> Result<(), CommandError> {
        let count = |topic: &TopicImage| i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        match self.same_topic(&asked.name, now) {
            Some([known, _]) if count(known) >= asked.count => Err(refusal),
            Some([_, now]) if count(now) == asked.count => Ok(()),
            _ => Err(CommandError::OutcomeUnknown),
        }
    }

    /// Interprets a retried cancellation that found no reassignment: either the first attempt
    /// cancelled it, or it completed.
    fn interpret_cancel(&self, asked: &Reassignment, now: &Image) -> Result<(), CommandError> {
        let of = |topic: &TopicImage| topic.partitions.get(&asked.partition).cloned();
        let Some([Some(known), Some(now)]) = self
            .same_topic(&asked.topic, now)
            .map(|topics| topics.map(of))
        else {
            return Err(CommandError::OutcomeUnknown);
        };
        if known.partition_epoch == now.partition_epoch {
            Err(CommandError::NoReassignmentInProgress)
        } else if known.is_reassigning() && now.replicas == known.original_replicas() {
            Ok(())
        } else {
            Err(CommandError::OutcomeUnknown)
        }
    }
}

/// Turns "unknown topic" into "outcome unknown", because the topic may have existed during the
/// first attempt.
fn known_to_be_there<T>(result: Result<T, CommandError>) -> Result<T, CommandError> {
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
        let partition = |index| (PartitionIndex(index), PartitionRecord::default());
        let topic = TopicImage {
            topic_id: id,
            name: "t".to_owned(),
            partitions: (0..partitions).map(partition).collect(),
        };
        let mut image = Image::default();
        image.topic_ids.insert("t".to_owned(), id);
        image.topics.insert(id, Arc::new(topic));
        image
    }

    #[test]
    fn c10_a_repeated_deletion_means_the_topic_that_was_there() {
        let topics = vec![DeleteTopic {
            topic: TopicRef::Name("t".to_owned()),
        }];
        let known = Arc::new(image(topic_id(1), 1));
        let mut repeated = RetriedCommand::new(Command::DeleteTopics { topics }, known);
        let Some(Command::DeleteTopics { topics }) = repeated.pin() else {
            panic!("nothing to repeat")
        };
        assert_eq!(topics[0].topic, TopicRef::Id(topic_id(1)));
        let gone = Outcome::DeletedTopics(vec![Err(CommandError::UnknownTopicId)]);
        let successor = image(topic_id(2), 1);
        assert_eq!(
            repeated.interpret(gone, &successor),
            Outcome::DeletedTopics(vec![Err(CommandError::OutcomeUnknown)])
        );
    }

    #[test]
    fn c10_a_deletion_of_what_was_not_there_yet_is_not_repeated() {
        let topics = vec![DeleteTopic {
            topic: TopicRef::Name("u".to_owned()),
        }];
        let known = Arc::new(image(topic_id(1), 1));
        let mut repeated = RetriedCommand::new(Command::DeleteTopics { topics }, known);
        assert!(repeated.pin().is_none());
    }

    #[test]
    fn c10_partitions_that_are_there_by_now_were_added() {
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
        let refused = || {
            let why = CommandError::InvalidPartitions(String::new());
            Outcome::CreatedPartitions(vec![Err(why)])
        };
        let id = topic_id(1);
        let repeated = |known| RetriedCommand::new(command.clone(), Arc::new(image(id, known)));
        let done = Outcome::CreatedPartitions(vec![Ok(())]);
        assert_eq!(repeated(1).interpret(refused(), &image(id, 3)), done);
        assert_eq!(repeated(3).interpret(refused(), &image(id, 3)), refused());
        // Another client added partitions too, which hides the effect of the first attempt.
        let unknown = Outcome::CreatedPartitions(vec![Err(CommandError::OutcomeUnknown)]);
        assert_eq!(repeated(1).interpret(refused(), &image(id, 4)), unknown);
        assert_eq!(
            repeated(3).interpret(refused(), &image(topic_id(2), 3)),
            unknown
        );
    }

    #[test]
    fn c10_a_topic_that_is_missing_by_now_may_have_been_changed() {
        let command = Command::AlterConfigs {
            alterations: Vec::new(),
            validate_only: false,
        };
        let repeated = RetriedCommand::new(command, Arc::new(image(topic_id(1), 1)));
        let told = |error| {
            let refused = Outcome::AlteredConfigs(vec![Err(error)]);
            repeated.interpret(refused, &Image::default())
        };
        assert_eq!(
            told(CommandError::UnknownTopicOrPartition),
            Outcome::AlteredConfigs(vec![Err(CommandError::OutcomeUnknown)])
        );
        let invalid = CommandError::InvalidConfig(String::new());
        let refused = Outcome::AlteredConfigs(vec![Err(invalid.clone())]);
        assert_eq!(told(invalid), refused);
    }

    #[test]
    fn c10_a_broker_that_is_gone_by_now_was_unregistered() {
        let broker_id = BrokerId(4);
        let mut known = Image::default();
        let repeated = |known: &Image| {
            let command = Command::UnregisterBroker { broker_id };
            RetriedCommand::new(command, Arc::new(known.clone()))
        };
        let refused = || Outcome::Refused(CommandError::BrokerNotRegistered(broker_id));
        let gone = Image::default();
        assert_eq!(repeated(&known).interpret(refused(), &gone), refused());
        known.apply(&Record::Broker(BrokerRecord {
            broker_id,
            epoch: BrokerEpoch::ZERO,
            incarnation: Uuid::nil(),
            directory_ids: Vec::new(),
            endpoints: Vec::new(),
            replication_address: String::new(),
            rack: None,
            fenced: true,
            in_controlled_shutdown: false,
            offline_directories: Vec::new(),
            no_space: false,
            default_flush_mode: FlushMode::Ack,
            directory_epoch: Default::default(),
        }));
        assert_eq!(repeated(&known).interpret(refused(), &gone), Outcome::Done);
    }

    #[test]
    fn c10_a_move_that_is_cancelled_by_now_was_cancelled() {
        let at = |epoch: i32, replicas: &[i32], adding: &[i32], removing: &[i32]| {
            let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
            let mut image = image(topic_id(1), 1);
            let topic = image.topics.get_mut(&topic_id(1)).unwrap();
            let record = PartitionRecord {
                replicas: ids(replicas),
                adding_replicas: ids(adding),
                removing_replicas: ids(removing),
                partition_epoch: PartitionEpoch::saturating(epoch),
                ..PartitionRecord::default()
            };
            Arc::make_mut(topic)
                .partitions
                .insert(PartitionIndex(0), record);
            image
        };
        let judge = |known: &Image, now: &Image| {
            let cancel = Reassignment {
                topic: "t".to_owned(),
                partition: PartitionIndex(0),
                replicas: None,
            };
            let command = Command::AlterPartitionReassignments {
                reassignments: vec![cancel],
                allow_replication_factor_change: true,
            };
            let refused = Outcome::Reassigned(vec![Err(CommandError::NoReassignmentInProgress)]);
            let repeated = RetriedCommand::new(command, Arc::new(known.clone()));
            match repeated.interpret(refused, now) {
                Outcome::Reassigned(mut results) => results.remove(0),
                other => panic!("{other:?}"),
            }
        };
        let moving = at(1, &[3, 1], &[3], &[1]);
        let (back, there) = (at(2, &[1], &[], &[]), at(2, &[3], &[], &[]));
        assert_eq!(judge(&moving, &back), Ok(()));
        let nothing = Err(CommandError::NoReassignmentInProgress);
        assert_eq!(judge(&back, &back), nothing);
        // Either the reassignment completed, or it was cancelled and another one completed.
        assert_eq!(judge(&moving, &there), Err(CommandError::OutcomeUnknown));
        // The first attempt may have cancelled a reassignment that began after the original image.
        assert_eq!(
            judge(&back, &at(4, &[1], &[], &[])),
            Err(CommandError::OutcomeUnknown)
        );
    }
}

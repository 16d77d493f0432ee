//! Errors queued for the next poll.

use std::collections::VecDeque;

use super::record::ConsumerError;

/// A deduplicating error queue: it keeps the latest error per partition, and one copy of any other
/// error.
#[derive(Debug, Default)]
pub(super) struct Errors(VecDeque<ConsumerError>);

impl Errors {
    pub(super) fn push(&mut self, error: ConsumerError) {
        match self.0.iter_mut().find(|waiting| replaces(&error, waiting)) {
            Some(waiting) => *waiting = error,
            None => self.0.push_back(error),
        }
    }

    pub(super) fn pop(&mut self) -> Option<ConsumerError> {
        self.0.pop_front()
    }
}

fn replaces(error: &ConsumerError, waiting: &ConsumerError) -> bool {
    match (error.partition(), waiting.partition()) {
        (Some(partition), Some(other)) => partition == other,
        (None, None) => error == waiting,
        (Some(_), None) | (None, Some(_)) => false,
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::ErrorCode;

    use super::*;
    use crate::{group::GroupError, metadata::TopicPartition};

    #[test]
    fn repeated_errors_are_queued_once() {
        let mut errors = Errors::default();
        let partition = |index| TopicPartition::new("t", index);
        let group = |code| ConsumerError::Group(GroupError::Rejected(code));
        for _ in 0..3 {
            errors.push(ConsumerError::Corrupt {
                partition: partition(0),
                reason: "damaged".to_owned(),
            });
            errors.push(group(ErrorCode::FencedInstanceId));
            errors.push(ConsumerError::NoOffset(partition(1)));
            errors.push(group(ErrorCode::GroupAuthorizationFailed));
        }
        errors.push(ConsumerError::NoOffset(partition(0)));
        let reported: Vec<String> = std::iter::from_fn(|| errors.pop())
            .map(|error| error.to_string())
            .collect();
        let expected = [
            ConsumerError::NoOffset(partition(0)),
            group(ErrorCode::FencedInstanceId),
            ConsumerError::NoOffset(partition(1)),
            group(ErrorCode::GroupAuthorizationFailed),
        ];
        assert_eq!(reported, expected.map(|error| error.to_string()));
    }
}

//! A consumer that commits only the records that its caller has printed, and skips none in silence.

pub(crate) mod gaps;
mod printed;
pub(crate) mod scan;
pub(crate) mod stall;

use std::time::Duration;

use ottla_client::{
    Consumer, ConsumerConfig, ConsumerError, ConsumerRecord, ErrorCode, OffsetReset, OffsetSpec,
    Polled, RebalanceEvent,
};
use tokio::time::Instant;

use self::printed::Printed;
use crate::failure::{Exit, Failure, Outcome};

/// Timeout of one poll, which bounds how late an idle timeout is detected.
const POLL_TIMEOUT: Duration = Duration::from_millis(200);
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A consumer that commits only printed records. In a loop, the caller calls [`Reader::poll`],
/// prints the records, and then calls [`Reader::mark_printed`] and [`Reader::finish_poll`].
pub(crate) struct Reader {
    pub(crate) consumer: Consumer,
    printed: Printed,
    next_commit: Instant,
    commits: bool,
    /// Where a partition without a committed offset starts. `None` leaves missing and invalid
    /// offsets to the consumer's own policy.
    start: Option<OffsetSpec>,
}

impl Reader {
    /// Wraps `consumer`, which must have auto-commit disabled. Without `commits`, never commits.
    pub(crate) fn new(consumer: Consumer, commits: bool) -> Reader {
        Reader {
            consumer,
            printed: Printed::default(),
            next_commit: Instant::now() + COMMIT_INTERVAL,
            commits,
            start: None,
        }
    }

    /// Creates a reader that goes on at the log's start if its offset has been deleted, and says so.
    pub(crate) fn reporting_gaps(
        mut config: ConsumerConfig,
        commits: bool,
        start: OffsetSpec,
    ) -> Outcome<Reader> {
        config.auto_commit = None;
        config.offset_reset = OffsetReset::None;
        let consumer = Consumer::new(config).map_err(|error| Failure::usage(error.to_string()))?;
        Ok(Reader {
            start: Some(start),
            ..Reader::new(consumer, commits)
        })
    }

    pub(crate) async fn poll(&mut self) -> Outcome<Polled> {
        let polled = loop {
            match (self.consumer.poll(POLL_TIMEOUT).await, self.start) {
                (Ok(polled), _) => break polled,
                (Err(error), Some(start)) => {
                    let resumed = gaps::resume(&mut self.consumer, error, start).await;
                    resumed.map_err(failure)?;
                }
                (Err(error), None) => return Err(failure(error)),
            }
        };
        self.record_start_offsets(&polled.records);
        Ok(polled)
    }

    /// Allows the offsets of `records` to be committed. The caller must have flushed their output.
    pub(crate) fn mark_printed(&mut self, records: &[ConsumerRecord]) {
        let runs = records.chunk_by(|one, next| one.partition == next.partition);
        for last in runs.filter_map(<[_]>::last) {
            self.printed.record(last);
        }
    }

    /// Handles the poll's rebalance events, and commits offsets if a commit is due.
    pub(crate) async fn finish_poll(&mut self, polled: &Polled, is_all_printed: bool) -> Outcome {
        // The consumer's positions are safe to commit only if every polled record was printed.
        if self.commits && is_all_printed {
            self.printed.skip_to(self.consumer.positions());
        }
        self.handle_rebalance(&polled.events).await?;
        if Instant::now() >= self.next_commit {
            self.commit().await?;
        }
        Ok(())
    }

    /// Commits the printed records, then subscribes to `topics` instead of the current topics.
    pub(crate) async fn subscribe(&mut self, topics: &[String]) -> Outcome {
        self.commit().await?;
        self.printed = Printed::default();
        let topics = topics.iter().map(String::as_str);
        self.consumer.subscribe(topics).await.map_err(failure)
    }

    /// Schedules a commit of the start offsets of newly assigned partitions. Otherwise the next
    /// owner of an idle partition would reset to a later log end and skip records.
    fn record_start_offsets(&mut self, records: &[ConsumerRecord]) {
        if self.printed.has_unresolved_starts()
            && self
                .printed
                .resolve_starts(records, self.consumer.positions())
        {
            self.next_commit = Instant::now();
        }
    }

    async fn handle_rebalance(&mut self, events: &[RebalanceEvent]) -> Outcome {
        for event in events {
            match event {
                RebalanceEvent::Assigned(partitions) => self.printed.on_assigned(partitions),
                // Offsets of revoked partitions can still be committed until the next poll.
                RebalanceEvent::Revoked(partitions) => {
                    self.commit().await?;
                    self.printed.forget(partitions);
                }
                RebalanceEvent::Lost(partitions) => self.printed.forget(partitions),
            }
        }
        Ok(())
    }

    async fn commit(&mut self) -> Outcome {
        self.next_commit = Instant::now() + COMMIT_INTERVAL;
        let offsets = self.printed.uncommitted();
        if !self.commits || offsets.is_empty() {
            return Ok(());
        }
        match self.consumer.commit_offsets(&offsets).await {
            Ok(()) => {
                self.printed.committed();
                Ok(())
            }
            // The partitions' new owner resumes from the last successful commit.
            Err(ConsumerError::NotAMember) => {
                eprintln!(
                    "ottla: no longer a member of the group: the last records were not committed"
                );
                self.printed.committed();
                Ok(())
            }
            Err(error) => Err(failure(error)),
        }
    }

    /// Commits the printed records and leaves the group.
    pub(crate) async fn end(mut self) -> Outcome {
        // A cancelled poll may have resolved start offsets without returning records; commit those
        // too.
        self.record_start_offsets(&[]);
        let committed = self.commit().await;
        self.consumer.close(LEAVE_TIMEOUT).await;
        committed
    }
}

pub(crate) fn failure(error: ConsumerError) -> Failure {
    let failure = Failure::failed(error.to_string());
    match &error {
        ConsumerError::OutOfRange { .. } | ConsumerError::NoOffset(_) => Failure {
            exit: Exit::NotFound,
            ..failure
        }
        .hint("`ottla topic offsets` shows which offsets exist"),
        ConsumerError::Rejected {
            code: ErrorCode::UnknownTopicOrPartition,
            ..
        } => Failure {
            exit: Exit::NotFound,
            ..failure
        }
        .hint("`ottla topic list` lists the topics"),
        ConsumerError::Corrupt { partition, .. } => {
            let hint = format!(
                "to skip the corrupt batch: `ottla consume {} --partition {} --offset N`",
                partition.topic, partition.partition
            );
            failure.hint(hint)
        }
        ConsumerError::Request(request) => Failure::from(request.clone()),
        _ => failure,
    }
}

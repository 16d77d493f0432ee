//! The producer of `ottla produce`, which is either non-transactional or uses a single transaction.

use std::time::Duration;

use ottla_client::{
    Producer, ProducerConfig, TransactionConfig, TransactionError, TransactionalProducer,
};
use tokio::time::sleep;

use super::deliveries::DeliveryStats;
use crate::failure::{Failure, Outcome};

/// Time after the first delivery timeout in which the producer can report other expired records.
/// Also the time allowed for aborting the transaction then.
const GRACE: Duration = Duration::from_millis(500);

pub(crate) enum Sink {
    Plain(Producer),
    Transaction(Box<TransactionalProducer>),
}

impl Sink {
    pub(crate) async fn open(
        config: ProducerConfig,
        transaction: Option<TransactionConfig>,
    ) -> Outcome<Sink> {
        let Some(transaction) = transaction else {
            let producer = Producer::new(config).map_err(|error| Failure::usage(error.to_string()));
            return Ok(Sink::Plain(producer?));
        };
        let mut producer = TransactionalProducer::init(config, &transaction).await?;
        producer.begin()?;
        Ok(Sink::Transaction(Box::new(producer)))
    }

    /// Delivers the queued records. `fed` is the result of reading and queueing the input, and
    /// decides whether a transaction is committed or aborted. The first delivery timeout ends the
    /// flush, which would also wait for responses to expired records.
    pub(crate) async fn finish(&mut self, fed: Outcome, stats: &DeliveryStats) -> Outcome {
        let producer = match self {
            Sink::Plain(producer) => {
                unless_timed_out(stats, producer.flush()).await;
                return fed;
            }
            Sink::Transaction(producer) => producer,
        };
        let mut failure = match fed {
            Err(failure) => failure,
            Ok(()) if unless_timed_out(stats, producer.flush()).await.is_none() => {
                Failure::failed("records were not delivered in time")
            }
            Ok(()) => match producer.commit().await {
                Ok(()) => {
                    producer.wait_for_markers().await;
                    return Ok(());
                }
                Err(error @ TransactionError::Abortable(_)) => error.into(),
                Err(error) => {
                    return Err(Failure::from(error).context("the commit was not confirmed"));
                }
            },
        };
        failure.message.push_str("; nothing was committed");
        match unless_timed_out(stats, producer.abort()).await {
            Some(Ok(())) => {}
            Some(Err(error)) => eprintln!("ottla: abort the transaction: {error}"),
            None => eprintln!("ottla: the transaction stays open until --transaction-timeout"),
        }
        Err(failure)
    }

    /// Shuts down immediately, which fails the records that are still in flight.
    pub(crate) async fn close(self) {
        match self {
            Sink::Plain(producer) => producer.close(Duration::ZERO).await,
            Sink::Transaction(producer) => producer.close().await,
        }
    }
}

/// Runs `step`, but only for [`GRACE`] once a record has reached its delivery timeout.
async fn unless_timed_out<T>(stats: &DeliveryStats, step: impl Future<Output = T>) -> Option<T> {
    let too_late = async {
        stats.timed_out().await;
        sleep(GRACE).await;
    };
    tokio::select! {
        output = step => Some(output),
        () = too_late => None,
    }
}

//! The producer of `ottla produce`, which is either non-transactional or uses a single transaction.

use std::time::Duration;

use ottla_client::{
    Producer, ProducerConfig, TransactionConfig, TransactionError, TransactionalProducer,
};
use tokio::time::{Instant, timeout};

use crate::failure::{Failure, Outcome};

/// Extra time after the delivery timeout in which the producer can report expired records. Also the
/// minimum time allowed for aborting the transaction.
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
    /// decides whether a transaction is committed or aborted. `limit` is the records' remaining
    /// delivery time. It bounds the flush, which would also wait for responses to expired records.
    pub(crate) async fn finish(&mut self, fed: Outcome, limit: Duration) -> Outcome {
        let began = Instant::now();
        let limit = limit.saturating_add(GRACE);
        let producer = match self {
            Sink::Plain(producer) => {
                let _ = timeout(limit, producer.flush()).await;
                return fed;
            }
            Sink::Transaction(producer) => producer,
        };
        let mut failure = match fed {
            Err(failure) => failure,
            Ok(()) if timeout(limit, producer.flush()).await.is_err() => {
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
        let left = limit.saturating_sub(began.elapsed()).max(GRACE);
        match timeout(left, producer.abort()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => eprintln!("ottla: abort the transaction: {error}"),
            Err(_) => eprintln!("ottla: the transaction stays open until --transaction-timeout"),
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

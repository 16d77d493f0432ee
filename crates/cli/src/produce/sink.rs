//! The producer behind `ottla produce`: a plain one, or one with a single open transaction.

use std::time::Duration;

use ottla_client::{
    Producer, ProducerConfig, TransactionConfig, TransactionError, TransactionalProducer,
};

use crate::failure::{Failure, Outcome};

pub(super) enum Sink {
    Plain(Producer),
    Transaction(Box<TransactionalProducer>),
}

impl Sink {
    pub(super) async fn open(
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
    /// decides whether a transaction is committed or aborted.
    pub(super) async fn finish(&mut self, fed: Outcome) -> Outcome {
        let producer = match self {
            Sink::Plain(producer) => {
                producer.flush().await;
                return fed;
            }
            Sink::Transaction(producer) => producer,
        };
        let mut failure = match fed {
            Err(failure) => failure,
            Ok(()) => match producer.commit().await {
                Ok(()) => return Ok(()),
                Err(error @ TransactionError::Abortable(_)) => error.into(),
                Err(error) => {
                    return Err(Failure::from(error).context("the commit was not confirmed"));
                }
            },
        };
        failure.message.push_str("; nothing was committed");
        if let Err(error) = producer.abort().await {
            eprintln!("ottla: abort the transaction: {error}");
        }
        Err(failure)
    }

    /// Shuts down immediately, which fails the records that are still in flight.
    pub(super) async fn close(self) {
        match self {
            Sink::Plain(producer) => producer.close(Duration::ZERO).await,
            Sink::Transaction(producer) => producer.close().await,
        }
    }
}

//! The client of the replay benchmark: one connection with a bounded number of requests in flight.

use std::sync::Arc;

use ottla_client::{ReplayError, Replayer};
use tokio::sync::{Semaphore, mpsc};

use crate::{
    measurements::{Amount, Measurements},
    pace::Pace,
    run::Run,
};

/// Sends Produce requests until the run ends, then waits for the responses in flight. `amount` is
/// the content of one request. The records of a request that gets an error code count as failed.
/// A broken connection fails the whole run.
pub(crate) async fn replay(
    mut replayer: Replayer,
    run: Arc<Run>,
    pace: Pace,
    amount: Amount,
    in_flight_max: usize,
) -> Result<Measurements, ReplayError> {
    let slots = Semaphore::new(in_flight_max);
    let (sent, mut in_flight) = mpsc::channel(in_flight_max);
    let mut measured = Measurements::new();
    let mut number = pace.first_number(amount.records);
    let sending = async {
        // Move the sender into this future, so that `receiving` ends when this future has ended.
        let sent = sent;
        while let Ok(slot) = slots.acquire().await
            && let Some(due_ns) = pace.next(&run, number).await
            && sent.send((due_ns, replayer.send()?, slot)).await.is_ok()
        {
            number += amount.records;
        }
        Ok(())
    };
    // Runs concurrently with `sending`, so that each response is timed when it arrives.
    let receiving = async {
        while let Some((due_ns, response, _slot)) = in_flight.recv().await {
            match response.await {
                Ok(()) => {
                    measured.add(&run, due_ns, run.now_ns(), amount);
                    run.add_written(amount.records, amount.bytes);
                }
                Err(error @ ReplayError::Partition(..)) => {
                    measured.add_failure(amount.records, &error);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    };
    tokio::try_join!(receiving, sending)?;
    if let Some(schedule) = pace.schedule() {
        measured.add_missed(&run, schedule, number);
    }
    Ok(measured)
}

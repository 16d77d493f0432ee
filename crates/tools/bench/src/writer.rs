//! The producer of the produce and end-to-end benchmarks.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use ottla_client::{Delivery, DeliveryError, Producer, ProducerRecord, RecordMetadata, SendError};

use crate::{
    measurements::{Amount, Measurements},
    pace::Pace,
    payload::{Payload, Stamps},
    run::Run,
};

/// Number of records between updates of the shared progress counters, to limit contention.
const COUNT_EVERY: u64 = 16;

/// A sent record whose delivery result has not been collected yet.
struct InFlight {
    due_ns: u64,
    delivery: Delivery,
}

impl InFlight {
    /// Checks for the delivery result without registering a waker; the caller checks again after
    /// its next send.
    fn poll_now(&mut self) -> Poll<Result<RecordMetadata, DeliveryError>> {
        Pin::new(&mut self.delivery).poll(&mut Context::from_waker(Waker::noop()))
    }
}

pub(crate) struct Writer {
    pub(crate) run: Arc<Run>,
    pub(crate) producer: Producer,
    pub(crate) topic: Arc<str>,
    pub(crate) pace: Pace,
    pub(crate) payload: Payload,
    pub(crate) in_flight_max: usize,
    /// Generator of timestamp keys. Set in end-to-end runs, where the consumer measures latency.
    pub(crate) stamps: Option<Stamps>,
}

impl Writer {
    /// Produces until the run ends, then waits for the records in flight.
    pub(crate) async fn write(mut self) -> Result<Measurements, SendError> {
        let mut measured = Measurements::new();
        // Records in send order. Each acknowledgement carries its own timestamp, so collecting it
        // late does not inflate latency.
        let mut in_flight = VecDeque::new();
        let mut number = 0;
        while let Some(due_ns) = self.pace.next(&self.run, number).await {
            let record = self.record(due_ns);
            let delivery = self.producer.send(record).await?;
            in_flight.push_back(InFlight { due_ns, delivery });
            number += 1;
            if number.is_multiple_of(COUNT_EVERY) {
                self.run.add_written(COUNT_EVERY, COUNT_EVERY * self.size());
            }
            self.collect_deliveries(&mut in_flight, &mut measured).await;
        }
        if let Some(schedule) = self.pace.schedule() {
            measured.add_missed(&self.run, schedule, number);
        }
        for InFlight { due_ns, delivery } in in_flight {
            let result = delivery.await;
            self.on_delivery(due_ns, result, &mut measured);
        }
        self.producer.close(Duration::ZERO).await;
        Ok(measured)
    }

    fn record(&mut self, due_ns: u64) -> ProducerRecord {
        ProducerRecord {
            topic: Arc::clone(&self.topic),
            partition: None,
            timestamp: None,
            key: self.stamps.as_mut().map(|stamps| stamps.stamp(due_ns)),
            value: Some(self.payload.next()),
            headers: Vec::new(),
        }
    }

    /// Collects the completed deliveries, and waits while the in-flight limit is reached.
    async fn collect_deliveries(
        &self,
        in_flight: &mut VecDeque<InFlight>,
        measured: &mut Measurements,
    ) {
        loop {
            let is_full = in_flight.len() >= self.in_flight_max;
            let Some(first) = in_flight.front_mut() else {
                break;
            };
            let due_ns = first.due_ns;
            let result = match first.poll_now() {
                Poll::Ready(result) => result,
                Poll::Pending if is_full => (&mut first.delivery).await,
                Poll::Pending => break,
            };
            in_flight.pop_front();
            self.on_delivery(due_ns, result, measured);
        }
    }

    fn on_delivery(
        &self,
        due_ns: u64,
        result: Result<RecordMetadata, DeliveryError>,
        measured: &mut Measurements,
    ) {
        match result {
            Ok(_) if self.stamps.is_some() => {}
            Ok(acknowledged) => {
                let done_ns = self.run.at_ns(acknowledged.acknowledged_at);
                let amount = Amount {
                    records: 1,
                    bytes: self.size(),
                };
                measured.add(&self.run, due_ns, done_ns, amount);
            }
            Err(error) => measured.add_failure(1, &error),
        }
    }

    fn size(&self) -> u64 {
        self.payload.size() as u64
    }
}

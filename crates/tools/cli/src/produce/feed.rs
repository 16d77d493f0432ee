//! Passes the records of a chunk of input to the producer together, and their deliveries to the
//! counter.

use ottla_client::{ProducerRecord, SendError};
use tokio::sync::mpsc;

use super::{
    deliveries::{DeliveryStats, InFlight, Pending},
    input::Location,
    sink::Sink,
};
use crate::{
    failure::{Failure, Outcome},
    text::counted,
};

/// The most records that are passed on together.
const RECORDS_MAX: usize = 512;
/// The most groups of records that wait for their delivery. It bounds the memory that a single slow
/// record can hold up.
const GROUPS_MAX: usize = 2048;

pub(crate) struct Feed<'a> {
    sink: &'a mut Sink,
    stats: &'a DeliveryStats,
    /// Words the reason why the producer did not accept a record.
    explain: fn(&SendError) -> Failure,
    accepted: mpsc::Sender<InFlight>,
    records: Vec<ProducerRecord>,
    /// The line of each record, counted from the start of its chunk.
    lines: Vec<u64>,
}

/// Hands deliveries to the counter when it is dropped, so also after an interrupt.
struct Handover<'a> {
    permit: Option<mpsc::Permit<'a, InFlight>>,
    start: &'a Location,
    records: Vec<Pending>,
}

impl Drop for Handover<'_> {
    fn drop(&mut self) {
        if let Some(permit) = self.permit.take() {
            permit.send(InFlight {
                start: self.start.clone(),
                records: std::mem::take(&mut self.records),
            });
        }
    }
}

impl<'a> Feed<'a> {
    /// Returns the channel between a feed and the counter of its deliveries.
    pub(crate) fn channel() -> (mpsc::Sender<InFlight>, mpsc::Receiver<InFlight>) {
        mpsc::channel(GROUPS_MAX)
    }

    pub(crate) fn new(
        sink: &'a mut Sink,
        stats: &'a DeliveryStats,
        accepted: mpsc::Sender<InFlight>,
        explain: fn(&SendError) -> Failure,
    ) -> Feed<'a> {
        Feed {
            sink,
            stats,
            explain,
            accepted,
            records: Vec::new(),
            lines: Vec::new(),
        }
    }

    /// Adds the record of a chunk's line. Returns whether [`Feed::send`] is due.
    pub(crate) fn push(&mut self, line: u64, record: ProducerRecord) -> bool {
        self.lines.push(line);
        self.records.push(record);
        self.records.len() >= RECORDS_MAX
    }

    /// Returns the failure for input that is not a record.
    pub(super) fn malformed(&self, location: &Location, reason: &str) -> Failure {
        let failure = Failure::failed(format!("{location}: {reason}"));
        match self.sink {
            Sink::Plain(_) => failure.hint("any records before it were delivered"),
            Sink::Transaction(_) => failure,
        }
    }

    /// Describes the deliveries so far.
    pub(super) fn summary(&self) -> String {
        let records = counted(self.stats.delivered(), "record");
        match self.stats.failed() {
            0 => records,
            failed => format!("{records}, {failed} failed"),
        }
    }

    /// Queues the records that were added from the chunk at `start`.
    pub(crate) async fn send(&mut self, start: &Location) -> Outcome {
        let sent = self.queue(start).await;
        self.records.clear();
        self.lines.clear();
        sent
    }

    async fn queue(&mut self, start: &Location) -> Outcome {
        let mut done = 0;
        while done < self.records.len() {
            let records = &self.records[done..];
            let mut handover = Handover {
                // The counter runs until this feed is dropped, so this cannot fail.
                permit: self.accepted.reserve().await.ok(),
                start,
                records: Vec::with_capacity(records.len()),
            };
            let on_queued = |delivery| {
                let record = &self.records[done];
                let fields = record.key.iter().chain(&record.value);
                handover.records.push(Pending {
                    line: self.lines[done],
                    bytes: fields.map(|field| field.len() as u64).sum(),
                    delivery,
                });
                done += 1;
            };
            let sent = match self.sink {
                Sink::Plain(producer) => producer.send_all(records, on_queued).await,
                Sink::Transaction(producer) => Ok(producer.send_all(records, on_queued).await?),
            };
            if let Err(error) = sent {
                let location = start.after(self.lines[done]);
                let failure = (self.explain)(&error);
                let SendError::TooLarge { .. } = error else {
                    return Err(failure.context(location));
                };
                self.stats.record_failure(&location, &failure.message);
                done += 1;
            }
        }
        Ok(())
    }
}

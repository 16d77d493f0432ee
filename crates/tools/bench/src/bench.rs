//! Runs a benchmark plan: prepares the clients, runs them concurrently and merges their
//! measurements.

use std::{sync::Arc, time::Duration};

use ottla_client::{Producer, ReplayRequest, Replayer, TopicPartition, TransactionalProducer};
use tokio::task::JoinSet;

use crate::{
    alarm::{Alarm, alarms},
    committer::Committer,
    error::BenchError,
    measurements::{Amount, Measurements},
    pace::{Pace, Schedule},
    payload::{Payload, Stamps},
    plan::{Plan, Workload},
    reader::Reader,
    receiver::Receiver,
    replay::replay,
    report::Report,
    run::Run,
    writer::Writer,
};

type Task = Result<Measurements, BenchError>;

/// A prepared benchmark that has not started yet.
pub struct Bench {
    plan: Plan,
    payload: Payload,
    stamps: Option<Stamps>,
    readers: Vec<Reader>,
    receivers: Vec<Receiver>,
    committers: Vec<Committer>,
    replayers: Vec<Replayer>,
}

/// A running benchmark. Dropping it aborts its clients.
pub struct Running {
    run: Arc<Run>,
    writers: JoinSet<Task>,
    readers: JoinSet<Task>,
}

impl Bench {
    /// Creates the clients that connect in advance, and prefills the topic if necessary.
    ///
    /// # Errors
    /// Fails if the client configuration is invalid, a request fails, or there are no records to
    /// consume.
    pub async fn prepare(plan: Plan) -> Result<Bench, BenchError> {
        let mut bench = Bench {
            payload: Payload::new(plan.record_bytes),
            stamps: (plan.workload == Workload::EndToEnd).then(Stamps::new),
            readers: Vec::new(),
            receivers: Vec::new(),
            committers: Vec::new(),
            replayers: Vec::new(),
            plan,
        };
        if bench.plan.workload == Workload::Consume && bench.plan.fill_bytes > 0 {
            bench.fill().await?;
        }
        if bench.plan.workload == Workload::Replay {
            let plan = &bench.plan;
            let values = (0..plan.batch_records).map(|_| bench.payload.next());
            let request = ReplayRequest {
                values: values.collect(),
                partitions: plan.request_partitions,
            };
            let count = usize::try_from(plan.clients).unwrap_or(usize::MAX);
            let opening = Replayer::open(&plan.producer, &plan.topic, count, &request);
            bench.replayers = opening.await?;
        }
        for client in 0..bench.plan.clients {
            let partitions = bench.plan.assignment(client);
            let config = bench.plan.consumer.clone();
            match (bench.plan.workload, &bench.stamps) {
                (Workload::Produce | Workload::Replay, _) => {}
                (Workload::Transactions, _) => {
                    let committer = bench.committer(client).await?;
                    bench.committers.push(committer);
                }
                (Workload::EndToEnd, Some(stamps)) if !partitions.is_empty() => {
                    let receiver = Receiver::open(config, partitions, stamps.clone());
                    bench.receivers.push(receiver.await?);
                }
                (Workload::EndToEnd, _) => {}
                (Workload::Consume, _) => {
                    let reader = Reader::open(config, partitions).await?;
                    bench
                        .readers
                        .extend(Some(reader).filter(Reader::has_records));
                }
            }
        }
        if bench.plan.workload == Workload::Consume && bench.readers.is_empty() {
            return Err(BenchError::Empty(bench.plan.topic));
        }
        Ok(bench)
    }

    async fn fill(&self) -> Result<(), BenchError> {
        let run = Run::new(Duration::ZERO, Duration::MAX, self.plan.fill_bytes);
        let writer = self.writer(0, &Arc::new(run), Pace::Unthrottled)?;
        match writer.write().await?.failure {
            None => Ok(()),
            Some(failure) => Err(BenchError::Fill(failure)),
        }
    }

    async fn committer(&self, client: u32) -> Result<Committer, BenchError> {
        let mut config = self.plan.transaction.clone();
        config.transactional_id = format!("{}-{client}", config.transactional_id);
        Ok(Committer {
            producer: TransactionalProducer::init(self.plan.producer.clone(), &config).await?,
            topic: Arc::clone(&self.plan.topic),
            partitions: (0..self.plan.partitions).cycle(),
            payload: self.payload.for_client(client),
            records: self.plan.transaction_records.into(),
        })
    }

    fn writer(&self, client: u32, run: &Arc<Run>, pace: Pace) -> Result<Writer, BenchError> {
        Ok(Writer {
            run: Arc::clone(run),
            producer: Producer::new(self.plan.producer.clone())?,
            topic: Arc::clone(&self.plan.topic),
            pace,
            payload: self.payload.for_client(client),
            in_flight_max: self.plan.in_flight_max,
            stamps: self.stamps.clone(),
        })
    }

    /// Starts all clients.
    ///
    /// # Errors
    /// Fails if the producer configuration is invalid or the timer thread cannot be started.
    pub fn start(mut self) -> Result<Running, BenchError> {
        let plan = &self.plan;
        let run = Arc::new(Run::new(
            plan.warm_up,
            plan.duration,
            plan.written_bytes_max,
        ));
        let mut writers = JoinSet::new();
        let mut readers = JoinSet::new();
        for receiver in self.receivers.drain(..) {
            let receiving = receiver.receive(Arc::clone(&run));
            readers.spawn(stop_on_error(Arc::clone(&run), receiving));
        }
        let paced = match plan.workload {
            Workload::Consume => u32::try_from(self.readers.len()).unwrap_or(u32::MAX),
            Workload::Produce | Workload::EndToEnd | Workload::Transactions | Workload::Replay => {
                plan.clients
            }
        };
        let mut reading = std::mem::take(&mut self.readers).into_iter();
        for (client, alarm) in (0..paced).zip(alarms(paced)?) {
            let pace = self.plan.pace(client, paced, alarm);
            match (reading.next(), self.committers.pop(), self.replayers.pop()) {
                (Some(reader), ..) => {
                    let reading = reader.read(Arc::clone(&run), pace);
                    readers.spawn(stop_on_error(Arc::clone(&run), reading));
                }
                (None, Some(committer), _) => {
                    let committing = committer.run(Arc::clone(&run), pace);
                    writers.spawn(stop_on_error(Arc::clone(&run), committing));
                }
                (None, None, Some(replayer)) => {
                    let amount = plan.request_amount();
                    let limit = plan.in_flight_max;
                    let replaying = replay(replayer, Arc::clone(&run), pace, amount, limit);
                    writers.spawn(stop_on_error(Arc::clone(&run), replaying));
                }
                (None, None, None) => {
                    let writing = self.writer(client, &run, pace)?.write();
                    writers.spawn(stop_on_error(Arc::clone(&run), writing));
                }
            }
        }
        Ok(Running {
            run,
            writers,
            readers,
        })
    }
}

impl Plan {
    fn request_amount(&self) -> Amount {
        let records = (self.batch_records * self.request_partitions.get()) as u64;
        let bytes = records.saturating_mul(self.record_bytes as u64);
        Amount { records, bytes }
    }

    fn pace(&self, client: u32, clients: u32, alarm: Alarm) -> Pace {
        match self.rate {
            None => Pace::Unthrottled,
            Some(rate) => {
                let schedule = Schedule {
                    rate,
                    clients,
                    client,
                };
                Pace::Fixed(schedule, alarm)
            }
        }
    }

    /// Returns the partitions assigned to one consumer. Every partition gets at least one consumer,
    /// and every consumer at least one partition.
    fn assignment(&self, client: u32) -> Vec<TopicPartition> {
        let count = u32::try_from(self.partitions).unwrap_or(0).max(1);
        (0..self.partitions)
            .zip(0_u32..)
            .filter(|(_, index)| index % self.clients == client % count)
            .map(|(partition, _)| TopicPartition::new(Arc::clone(&self.topic), partition))
            .collect()
    }
}

/// Runs one client's task, and stops the whole run if it fails.
async fn stop_on_error<E: Into<BenchError>>(
    run: Arc<Run>,
    work: impl Future<Output = Result<Measurements, E>>,
) -> Task {
    let result = work.await;
    if result.is_err() {
        run.stop();
    }
    result.map_err(Into::into)
}

impl Running {
    /// Returns the shared run state, for showing progress or stopping early.
    #[must_use]
    pub fn run(&self) -> Arc<Run> {
        Arc::clone(&self.run)
    }

    /// Waits for the run to end and for outstanding responses, then builds the report.
    ///
    /// # Errors
    /// Fails if a client failed or the run ended during the warm-up.
    pub async fn finish(mut self) -> Result<Report, BenchError> {
        let mut measured = Measurements::new();
        gather(&mut self.writers, &mut measured).await?;
        self.run.end_writing();
        gather(&mut self.readers, &mut measured).await?;
        if self.run.window_ns() == 0 {
            return Err(BenchError::NothingMeasured);
        }
        Ok(Report::new(&self.run, measured))
    }
}

async fn gather(tasks: &mut JoinSet<Task>, measured: &mut Measurements) -> Result<(), BenchError> {
    while let Some(joined) = tasks.join_next().await {
        match joined {
            Ok(result) => measured.merge(result?),
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }
    Ok(())
}

//! `ottla bench`: a measurement of the cluster by `ottla-bench`, on a topic of its own.

mod progress;
mod summary;
mod topic;

use std::{fs::File, num::NonZeroU64, path::PathBuf, sync::Arc, thread, time::Duration};

use clap::{Args, ValueEnum};
use ottla_bench::{Bench, BenchError, Plan, Report};
use ottla_client::{ConsumerConfig, ProducerConfig};

use self::{progress::Progress, summary::Answer, topic::BenchTopic};
use crate::{
    arguments::{Common, EXIT_CODES},
    batching::Batching,
    failure::{Exit, Failure, Outcome},
    items::parse_pair,
    produce::not_taken,
    session::{Session, client_config},
    signals::Signals,
    time::parse_duration,
};

const EXAMPLES: &str = "\
Examples:
  ottla bench produce
      as much as one client can write, to a topic that is created for it and deleted
  ottla bench produce --rate 20000 --plot latency.svg
      latency under a steady load: a record that is sent late counts from when it was due
  ottla bench e2e --rate 1000 --linger 0ms --acks 1
      from sending a record to having read it
  ottla bench consume --clients 4 -o json
  ottla bench produce --clients 500 --partitions 1000 --rate 50000 --record-bytes 100
      many connections, many partitions
  ottla bench produce --config flush.messages=1
      with every write on disk before it is acknowledged

A latency goes from sending a record to its acknowledgement (produce), or to having read it (e2e), \
or it is the wait for the next records (consume).

Without --rate each client sends as soon as it may: throughput is the result, and latency is mostly \
the wait in its own queue. With --rate latency is the result.

Exit code 1 also if any record failed; 130 after an interrupt, which ends the run early and shows \
what was measured.";

/// Latency is told apart from standstill by so many records under way, at a given rate.
const IN_FLIGHT_AT_RATE: usize = 1_000_000;
const IN_FLIGHT: usize = 50_000;
/// Read again and again, this is enough; on all replicas.
const FILL_BYTES: u64 = 1 << 30;

/// A measurement.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct BenchArguments {
    #[command(flatten)]
    common: Common,
    /// What the clients do
    #[arg(value_enum)]
    workload: Workload,
    /// Producers, consumers, or pairs of both; each has connections of its own
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    clients: u32,
    /// Threads that the clients share; as many as there are cores if not given
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    threads: Option<u16>,
    /// Records a second, of all clients together; as many as go if not given
    #[arg(long, value_name = "N")]
    rate: Option<NonZeroU64>,
    /// Time that is measured
    #[arg(long, short = 'd', value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    duration: Duration,
    /// Time before that, which does not count
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    warm_up: Duration,
    /// Size of a record's value
    #[arg(long, short = 's', value_name = "BYTES", default_value_t = 1024)]
    record_bytes: usize,
    #[command(flatten)]
    batching: Batching,
    /// How long a batch waits to become full
    #[arg(long, value_name = "DURATION", default_value = "5ms", value_parser = parse_duration)]
    linger: Duration,
    /// Retries may double records, and reorder them
    #[arg(long)]
    no_idempotence: bool,
    /// Records that a producer sends ahead of their acknowledgements; 50000 if not given, for e2e 1
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    in_flight: Option<u32>,
    /// An existing topic, which is kept, and may get records
    #[arg(long, value_name = "TOPIC", conflicts_with_all = ["partitions", "replication_factor", "config"])]
    topic: Option<String>,
    /// Partitions of the topic that is created
    #[arg(long, short = 'p', value_name = "N", default_value_t = 12, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,
    /// Its replicas; the brokers' default if not given
    #[arg(long, short = 'r', value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A config of it that differs from the default; may be repeated
    #[arg(long, short = 'c', value_name = "KEY=VALUE", value_parser = parse_pair)]
    config: Vec<(String, String)>,
    /// The run ends early once it has written so much, on all replicas together
    #[arg(long, value_name = "MIB", default_value_t = 10 * 1024, value_parser = clap::value_parser!(u64).range(1..))]
    disk_mib: u64,
    /// Draws latency by percentile, and throughput over time
    #[arg(long, value_name = "FILE.svg")]
    plot: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// Write; latency is from sending a record to its acknowledgement
    Produce,
    /// Read what was written before, again and again; latency is the wait for the next records
    Consume,
    /// Write and read at once; latency is from sending a record to having read it
    E2e,
}

impl BenchArguments {
    /// Threads of the runtime.
    pub(crate) fn threads(&self) -> usize {
        let cores = || thread::available_parallelism().map_or(1, usize::from);
        self.threads.map_or_else(cores, usize::from)
    }

    fn plan(&self, topic: &BenchTopic) -> Outcome<Plan> {
        let workload = match self.workload {
            Workload::Produce => ottla_bench::Workload::Produce,
            Workload::Consume => ottla_bench::Workload::Consume,
            Workload::E2e => ottla_bench::Workload::EndToEnd,
        };
        let in_flight = match (self.in_flight, self.workload, self.rate) {
            (Some(given), ..) => usize::try_from(given).unwrap_or(usize::MAX),
            (None, _, Some(_)) => IN_FLIGHT_AT_RATE,
            (None, Workload::E2e, None) => 1,
            (None, Workload::Produce | Workload::Consume, None) => IN_FLIGHT,
        };
        let disk_bytes = self.disk_mib.saturating_mul(1 << 20);
        let fill_bytes = match self.topic {
            Some(_) => 0,
            None => disk_bytes.min(FILL_BYTES) / topic.replicas,
        };
        Ok(Plan {
            workload,
            topic: Arc::clone(&topic.name),
            partitions: topic.partitions,
            clients: self.clients,
            producer: self.producer_config()?,
            consumer: ConsumerConfig::new(client_config(&self.common.connection)?),
            record_bytes: self.record_bytes,
            rate: self.rate,
            in_flight_max: in_flight,
            warm_up: self.warm_up,
            duration: self.duration,
            written_bytes_max: disk_bytes / topic.replicas,
            fill_bytes,
        })
    }

    fn producer_config(&self) -> Outcome<ProducerConfig> {
        /// More than a record takes besides its value.
        const HEAD_BYTES: usize = 1024;
        let mut config = self
            .batching
            .config(client_config(&self.common.connection)?);
        let request_bytes = self.record_bytes.saturating_add(HEAD_BYTES);
        config.idempotent &= !self.no_idempotence;
        config.linger = self.linger;
        config.request_bytes_max = config.request_bytes_max.max(request_bytes);
        config.buffer_bytes = config.buffer_bytes.max(request_bytes.saturating_mul(2));
        config.delivery_timeout = self.common.connection.timeout;
        config.block_max = self.common.connection.timeout;
        config.create_missing_topics = false;
        Ok(config)
    }
}

pub(crate) async fn run(arguments: BenchArguments) -> Outcome {
    let session = Session::open(&arguments.common).await?;
    // A run must not end with a file that cannot be written.
    let plot = arguments
        .plot
        .as_ref()
        .map(|path| File::create(path).map_err(|error| Failure::from(error).about(path.display())));
    let plot = plot.transpose()?;
    let mut signals = Signals::new()?;
    let topic = BenchTopic::open(&session, &arguments).await?;
    let measured = measure(&arguments, &topic, &mut signals).await;
    let deleted = topic.close(&session).await;
    let (report, is_interrupted) = measured?;
    let answer = Answer::new(&arguments, &topic, &report);
    answer.print()?;
    answer.complain(is_interrupted);
    if let Some(file) = plot {
        answer.draw(file)?;
    }
    deleted?;
    match (is_interrupted, report.failed) {
        (true, _) => Err(Failure::said(Exit::Interrupted)),
        (false, 0) => Ok(()),
        (false, _) => Err(Failure::said(Exit::Failed)),
    }
}

/// The report, and whether a signal ended the run early.
async fn measure(
    arguments: &BenchArguments,
    topic: &BenchTopic,
    signals: &mut Signals,
) -> Outcome<(Report, bool)> {
    let interrupted = || {
        Failure::new(
            Exit::Interrupted,
            "interrupted before anything was measured",
        )
    };
    let plan = arguments.plan(topic)?;
    let progress = Progress::new(arguments.warm_up, arguments.duration);
    let running = tokio::select! {
        bench = Bench::prepare(plan) => bench.and_then(Bench::start).map_err(failure)?,
        () = signals.next() => return Err(interrupted()),
    };
    let run = running.run();
    let mut is_interrupted = false;
    let finishing = running.finish();
    tokio::pin!(finishing);
    let finished = loop {
        tokio::select! {
            finished = &mut finishing => break finished,
            () = progress.tick(&run) => {}
            () = signals.next() => {
                if is_interrupted {
                    return Err(Failure::new(Exit::Interrupted, "interrupted twice: nothing is shown"));
                }
                is_interrupted = true;
                run.stop();
            }
        }
    };
    match finished {
        Ok(report) => Ok((report, is_interrupted)),
        Err(BenchError::NothingMeasured) if is_interrupted => Err(interrupted()),
        Err(error) => Err(failure(error)),
    }
}

fn failure(error: BenchError) -> Failure {
    let failure = Failure::failed(error.to_string());
    match error {
        BenchError::Config(_) => Failure::usage(error.to_string()),
        BenchError::Send(error) => not_taken(&error),
        BenchError::Empty(_) => Failure::not_found(error.to_string()).hint(
            "`ottla produce` writes some; without --topic, a topic is created and filled first",
        ),
        BenchError::NothingMeasured => {
            failure.hint("a shorter --warm-up, a lower --rate or more --disk-mib leave time for it")
        }
        BenchError::Fill(_) | BenchError::Read(_) => {
            failure.hint("`ottla cluster describe` shows which brokers are up")
        }
        BenchError::Thread(_) => failure,
    }
}

//! `ottla bench`: runs an `ottla-bench` workload, by default on a temporary topic.

mod progress;
mod summary;
mod topic;

use std::{
    fs::File,
    num::{NonZeroU64, NonZeroUsize},
    path::PathBuf,
    sync::Arc,
    thread,
    time::Duration,
};

use clap::{Args, ValueEnum};
use ottla_bench::{Bench, BenchError, Plan, Report};
use ottla_client::{
    BatchSize, ConsumerConfig, ProducerConfig, ReplayError, TransactionConfig, TransactionVersion,
};

use self::{progress::Progress, summary::Summary, topic::BenchTopic};
use crate::{
    arguments::{Common, EXIT_CODES},
    batching::Batching,
    failure::{Exit, Failure, Outcome},
    items::parse_pair,
    produce::send_failure,
    session::{Session, client_config},
    signals::Signals,
    time::parse_duration,
};

const EXAMPLES: &str = "\
Examples:
  ottla bench produce
      maximum throughput of one producer, on a temporary topic
  ottla bench produce --rate 20000 --plot latency.svg
      latency at a fixed rate, measured from each record's scheduled send time
  ottla bench e2e --rate 1000 --linger 0ms --acks 1
      end-to-end latency from producer to consumer
  ottla bench consume --clients 4 -o json
  ottla bench produce --clients 500 --partitions 1000 --rate 50000 --record-bytes 100
      many connections, many partitions
  ottla bench produce --config flush.messages=1
      fsync every write before acknowledging it
  ottla bench transactions --clients 32 --record-bytes 100
      commits per second, and the longest time that a producer went without a commit
  ottla bench replay --clients 12 --in-flight 5 --batch-bytes 15360
      maximum requests per second, measured with prebuilt requests that cost the client almost no CPU
  ottla bench replay --clients 64 --record-bytes 100 --batch-bytes 0 --rate 2000
      latency of requests with one record each
  ottla bench replay --clients 12 -p 96 --request-partitions 32 -s 100 --batch-bytes 0
      requests with one record for each of 32 partitions, as from a producer with keys

The replay workload sends the same prebuilt batches repeatedly. A batch holds as many records as fit in \
--batch-bytes, and at least one. Each client is one connection to a leader, and writes to that broker's \
partitions in turn, without idempotence or retries.

Latency is send to acknowledgement (produce, replay), send to receipt (e2e), poll time (consume) or \
begin to commit (transactions).

Use --rate to measure latency. Without it, latency is mostly queueing time in the client.

The exit code is 1 if any record failed. Ctrl-C prints the results so far and exits with 130.";

/// Default in-flight limit with `--rate`, high enough that a slow cluster does not hold back the
/// send schedule.
const IN_FLIGHT_AT_RATE: usize = 1_000_000;
const IN_FLIGHT: usize = 50_000;
const LINGER: Duration = Duration::from_millis(5);
/// Maximum `--in-flight` for the replay workload. A connection's send queue must have space for
/// this many requests.
const REPLAY_IN_FLIGHT_MAX: usize = 1_000;
/// Maximum size of a replay request: the brokers' default `socket.request.max.bytes`.
const REPLAY_BYTES_MAX: usize = 100 << 20;
/// Bytes written across all replicas to prefill the topic of a consume benchmark.
const FILL_BYTES: u64 = 1 << 30;

/// Arguments of `ottla bench`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct BenchArguments {
    #[command(flatten)]
    common: Common,
    /// Workload to run
    #[arg(value_enum)]
    workload: Workload,
    /// Number of producers, consumers or producer-consumer pairs, each with its own connections
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    clients: u32,
    /// Number of threads shared by the clients (default: one per core)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    threads: Option<u16>,
    /// Target records per second across all clients (default: unthrottled)
    #[arg(long, value_name = "N")]
    rate: Option<NonZeroU64>,
    /// Duration of the measurement
    #[arg(long, short = 'd', value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    duration: Duration,
    /// Duration of the unmeasured warm-up
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    warm_up: Duration,
    /// Size of each record value
    #[arg(long, short = 's', value_name = "BYTES", default_value_t = 1024)]
    record_bytes: usize,
    #[command(flatten)]
    batching: Batching,
    /// Uncompressed batch size at which a batch is sent immediately
    #[arg(long, value_name = "BYTES", default_value_t = BatchSize::DEFAULT_BYTES)]
    batch_bytes: usize,
    /// Maximum time to wait for a batch to fill; not for replay (default: 5ms)
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    linger: Option<Duration>,
    /// Disable idempotence; retries may duplicate or reorder records
    #[arg(long)]
    no_idempotence: bool,
    /// Maximum unacknowledged records per producer (default: 1000000 with --rate, otherwise 50000,
    /// or 1 for e2e); for replay, requests per connection (default: 1000 with --rate, otherwise 1)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    in_flight: Option<u32>,
    /// Number of partitions that each request writes to; only for replay
    #[arg(long, value_name = "N", default_value_t = NonZeroUsize::MIN)]
    request_partitions: NonZeroUsize,
    /// Use this existing topic instead of a temporary one; all workloads but consume write to it
    #[arg(long, value_name = "TOPIC", conflicts_with_all = ["partitions", "replication_factor", "config"])]
    topic: Option<String>,
    /// Number of partitions of the temporary topic (default: 12, or 3 for transactions)
    #[arg(long, short = 'p', value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Replication factor of the temporary topic (default: the broker's)
    #[arg(long, short = 'r', value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Config of the temporary topic (repeatable)
    #[arg(long, short = 'c', value_name = "KEY=VALUE", value_parser = parse_pair)]
    config: Vec<(String, String)>,
    /// Stop early after writing this much data, counting all replicas
    #[arg(long, value_name = "MIB", default_value_t = 10 * 1024, value_parser = clap::value_parser!(u64).range(1..))]
    disk_mib: u64,
    /// Write charts of latency percentiles and throughput to this file
    #[arg(long, value_name = "FILE.svg")]
    plot: Option<PathBuf>,
    /// Records per transaction, sent to the partitions in turn
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    transaction_records: u32,
    /// Highest version of the transaction protocol to use (KIP-890)
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=2))]
    transaction_version: u8,
    /// Use the transactional ids PREFIX-0, PREFIX-1 and so on (default: a unique prefix)
    #[arg(long, value_name = "PREFIX")]
    transactional_id: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// Produce; latency is the time from send to acknowledgement
    Produce,
    /// Consume existing records in a loop; latency is the wait for the next records
    Consume,
    /// Produce and consume concurrently; latency is the time from send to receipt
    E2e,
    /// Produce in transactions; latency is the time from begin to commit
    Transactions,
    /// Send prebuilt Produce requests; latency is the time from request to response
    Replay,
}

impl BenchArguments {
    pub(crate) fn threads(&self) -> usize {
        let cores = || thread::available_parallelism().map_or(1, usize::from);
        self.threads.map_or_else(cores, usize::from)
    }

    fn plan(&self, topic: &BenchTopic) -> Outcome<Plan> {
        let workload = match self.workload {
            Workload::Produce => ottla_bench::Workload::Produce,
            Workload::Consume => ottla_bench::Workload::Consume,
            Workload::E2e => ottla_bench::Workload::EndToEnd,
            Workload::Transactions => ottla_bench::Workload::Transactions,
            Workload::Replay => ottla_bench::Workload::Replay,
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
            transaction: self.transaction_config(),
            transaction_records: self.transaction_records,
            batch_records: self.batch_records(),
            request_partitions: self.request_partitions,
            record_bytes: self.record_bytes,
            rate: self.rate,
            in_flight_max: self.in_flight(),
            warm_up: self.warm_up,
            duration: self.duration,
            written_bytes_max: disk_bytes / topic.replicas,
            fill_bytes,
        })
    }

    fn in_flight(&self) -> usize {
        match (self.in_flight, self.workload, self.rate) {
            (Some(given), ..) => usize::try_from(given).unwrap_or(usize::MAX),
            (None, Workload::Replay, Some(_)) => REPLAY_IN_FLIGHT_MAX,
            (None, _, Some(_)) => IN_FLIGHT_AT_RATE,
            (None, Workload::E2e | Workload::Replay, None) => 1,
            (None, _, None) => IN_FLIGHT,
        }
    }

    fn request_records(&self) -> usize {
        self.batch_records() * self.request_partitions.get()
    }

    fn request_bytes(&self) -> usize {
        let batch_bytes = self.batch_bytes.max(self.record_bytes);
        batch_bytes.saturating_mul(self.request_partitions.get())
    }

    fn batch_records(&self) -> usize {
        let records = self.batch_bytes.checked_div(self.record_bytes);
        records.unwrap_or(0).max(1)
    }

    fn linger(&self) -> Duration {
        match self.workload {
            Workload::Replay => Duration::ZERO,
            _ => self.linger.unwrap_or(LINGER),
        }
    }

    fn check(&self) -> Outcome {
        let message = if self.duration.is_zero() {
            "--duration must be more than zero".to_owned()
        } else if self.workload != Workload::Replay && self.request_partitions.get() > 1 {
            "--request-partitions applies only to replay".to_owned()
        } else if self.workload != Workload::Replay {
            return Ok(());
        } else if self.linger.is_some() {
            "--linger does not apply to replay, whose batches are ready-made".to_owned()
        } else if self.in_flight() > REPLAY_IN_FLIGHT_MAX {
            format!("--in-flight is at most {REPLAY_IN_FLIGHT_MAX} for replay")
        } else if self.request_bytes() > REPLAY_BYTES_MAX {
            format!(
                "a request of replay has at most {REPLAY_BYTES_MAX} bytes: lower --batch-bytes, \
                 --record-bytes or --request-partitions"
            )
        } else {
            return Ok(());
        };
        Err(Failure::usage(message))
    }

    fn partitions(&self) -> i32 {
        let is_transactional = self.workload == Workload::Transactions;
        self.partitions
            .unwrap_or(if is_transactional { 3 } else { 12 })
    }

    fn transaction_config(&self) -> TransactionConfig {
        let prefix = self.transactional_id.clone();
        let mut config = TransactionConfig::new(prefix.unwrap_or_else(topic::unique_name));
        if self.transaction_version == 1 {
            config.version_max = TransactionVersion::V1;
        }
        config
    }

    fn producer_config(&self) -> Outcome<ProducerConfig> {
        /// Upper bound on a record's overhead in addition to its value.
        const OVERHEAD_BYTES: usize = 1024;
        let mut config = self
            .batching
            .config(client_config(&self.common.connection)?);
        let request_bytes = self.record_bytes.saturating_add(OVERHEAD_BYTES);
        config.idempotent &= !self.no_idempotence;
        config.batch_size = BatchSize::Fixed(self.batch_bytes);
        config.linger = self.linger();
        config.request_bytes_max = config.request_bytes_max.max(request_bytes);
        config.buffer_bytes = config.buffer_bytes.max(request_bytes.saturating_mul(2));
        config.delivery_timeout = self.common.connection.timeout;
        config.block_max = self.common.connection.timeout;
        config.create_missing_topics = false;
        Ok(config)
    }
}

pub(crate) async fn run(arguments: BenchArguments) -> Outcome {
    arguments.check()?;
    let session = Session::open(&arguments.common).await?;
    // Create the plot file first, so that a bad path fails before the benchmark runs.
    let plot = arguments.plot.as_ref().map(|path| {
        File::create(path).map_err(|error| Failure::from(error).context(path.display()))
    });
    let plot = plot.transpose()?;
    let mut signals = Signals::new()?;
    let topic = BenchTopic::open(&session, &arguments).await?;
    let measured = measure(&arguments, &topic, &mut signals).await;
    let deleted = topic.close(&session).await;
    let (report, is_interrupted) = measured?;
    let summary = Summary::new(&arguments, &topic, &report);
    summary.print()?;
    summary.print_warnings(is_interrupted);
    if let Some(file) = plot {
        summary.draw(file)?;
    }
    deleted?;
    match (is_interrupted, report.failed) {
        (true, _) => Err(Failure::already_reported(Exit::Interrupted)),
        (false, 0) => Ok(()),
        (false, _) => Err(Failure::already_reported(Exit::Failed)),
    }
}

/// Runs the benchmark. Returns the report and whether a signal stopped the run early.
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
                    return Err(Failure::new(Exit::Interrupted, "interrupted twice: results discarded"));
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
        BenchError::Send(error) => send_failure(&error),
        BenchError::Transaction(error) => error.into(),
        BenchError::Empty(_) => Failure::not_found(error.to_string())
            .hint("add records with `ottla produce`, or omit --topic to use a prefilled topic"),
        BenchError::NothingMeasured => {
            failure.hint("use a shorter --warm-up, a lower --rate or a larger --disk-mib")
        }
        BenchError::Replay(ReplayError::TooFewPartitions { .. }) => {
            failure.hint("use more --partitions or fewer --request-partitions")
        }
        BenchError::Fill(_) | BenchError::Read(_) | BenchError::Replay(_) => {
            failure.hint("`ottla cluster describe` shows which brokers are up")
        }
        BenchError::Thread(_) => failure,
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;

    #[test]
    fn options_that_do_not_apply_to_the_workload_are_refused() {
        let check = |line: &str| {
            let command = BenchArguments::augment_args(clap::Command::new("bench"));
            let matches = command
                .no_binary_name(true)
                .get_matches_from(line.split(' '));
            let checked = BenchArguments::from_arg_matches(&matches).unwrap().check();
            checked.map_err(|failure| failure.to_string())
        };
        assert_eq!(
            [check("replay"), check("produce --linger 5ms")],
            [Ok(()), Ok(())]
        );
        assert!(
            check("replay --linger 5ms")
                .unwrap_err()
                .contains("--linger")
        );
        for line in ["replay -d 0s", "produce -d 0s"] {
            assert!(check(line).unwrap_err().contains("--duration"));
        }
    }
}

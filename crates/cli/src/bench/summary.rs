//! What a measurement says: a table, JSON, a picture, and what spoils it.

use std::{fs::File, io::Write as _};

use clap::ValueEnum;
use ottla_bench::{Report, plot};
use serde::Serialize;

use super::{BenchArguments, topic::BenchTopic};
use crate::{
    arguments::Format,
    failure::Outcome,
    output::{Columns, print_json},
};

/// Part of the records that may be late at the end without a word: the last ones always are.
const MISSED_MAX: f64 = 0.01;

/// The report with what it was measured with.
#[derive(Serialize)]
pub(super) struct Answer<'a> {
    workload: String,
    topic: &'a str,
    partitions: i32,
    replicas: u64,
    clients: u32,
    record_bytes: usize,
    rate: Option<u64>,
    acks: String,
    compression: String,
    batch_bytes: usize,
    linger_ms: u128,
    #[serde(flatten)]
    report: &'a Report,
    #[serde(skip)]
    arguments: &'a BenchArguments,
}

impl<'a> Answer<'a> {
    pub(super) fn new(
        arguments: &'a BenchArguments,
        topic: &'a BenchTopic,
        report: &'a Report,
    ) -> Answer<'a> {
        Answer {
            workload: name(arguments.workload),
            topic: &topic.name,
            partitions: topic.partitions,
            replicas: topic.replicas,
            clients: arguments.clients,
            record_bytes: arguments.record_bytes,
            rate: arguments.rate.map(std::num::NonZeroU64::get),
            acks: name(arguments.batching.acks),
            compression: name(arguments.batching.compression),
            batch_bytes: arguments.batching.batch_bytes,
            linger_ms: arguments.linger.as_millis(),
            report,
            arguments,
        }
    }

    pub(super) fn print(&self) -> Outcome {
        if self.arguments.common.output == Format::Json {
            return print_json(self);
        }
        eprintln!("{}", self.title());
        let report = self.report;
        let mut columns = Columns::new(&[
            "RECORDS/S#",
            "MB/S#",
            "P50-MS#",
            "P90-MS#",
            "P99-MS#",
            "P99.9-MS#",
            "MAX-MS#",
        ]);
        let latencies = [
            report.p50_ms,
            report.p90_ms,
            report.p99_ms,
            report.p99_9_ms,
            report.max_ms,
        ];
        let rates = [
            format!("{:.0}", report.records_per_s),
            format!("{:.2}", report.mb_per_s),
        ];
        let latencies = latencies.map(|ms| format!("{ms:.3}"));
        columns.row(rates.into_iter().chain(latencies));
        columns.print()
    }

    /// What was measured, in a line.
    fn title(&self) -> String {
        let rate = match self.rate {
            Some(rate) => format!("{rate} records/s due"),
            None => "as fast as it goes".to_owned(),
        };
        let writing = format!("{}-byte records, acks {}, ", self.record_bytes, self.acks);
        format!(
            "{}, {rate}: clients {}, partitions {}, replicas {}, {}{:.1} s",
            self.workload,
            self.clients,
            self.partitions,
            self.replicas,
            if self.workload == "consume" {
                ""
            } else {
                &writing
            },
            self.report.seconds,
        )
    }

    /// Says what the numbers do not.
    pub(super) fn complain(&self, is_interrupted: bool) {
        let (report, arguments) = (self.report, self.arguments);
        if let Some(failure) = &report.failure {
            eprintln!(
                "ottla: {} records failed, the first: {failure}",
                report.failed
            );
        }
        if report.missed as f64 > MISSED_MAX * (report.missed + report.records) as f64 {
            eprintln!(
                "ottla: {} records were due and not begun at the end: the cluster, or this machine, \
                 does not keep up with --rate\n  latencies are lower bounds",
                report.missed
            );
        }
        if !is_interrupted && report.seconds < arguments.duration.as_secs_f64() {
            eprintln!(
                "ottla: ended early, with {} MiB written\n  --disk-mib allows more",
                arguments.disk_mib
            );
        }
    }

    pub(super) fn draw(&self, mut file: File) -> Outcome {
        file.write_all(plot(&self.title(), self.report)?.as_bytes())?;
        Ok(())
    }
}

/// As it is typed.
fn name(value: impl ValueEnum) -> String {
    let possible = value.to_possible_value();
    possible.map_or_else(String::new, |possible| possible.get_name().to_owned())
}

//! Prints benchmark results as a table, JSON or a plot.

use std::{fs::File, io::Write as _};

use clap::ValueEnum;
use ottla_bench::{Report, plot};
use ottla_client::ErrorCode;
use serde::Serialize;

use super::{BenchArguments, Workload, topic::BenchTopic};
use crate::{
    arguments::Format,
    failure::Outcome,
    output::{Columns, print_json},
    text::counted,
};

/// Fraction of the records scheduled by `--rate` that may remain unsent without a warning. It is
/// not zero, because the run always ends before the last few scheduled records are sent.
const MISSED_MAX: f64 = 0.01;

#[derive(Serialize)]
pub(super) struct Summary<'a> {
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
    #[serde(skip_serializing_if = "Option::is_none")]
    requests_per_s: Option<f64>,
    #[serde(flatten)]
    report: &'a Report,
    #[serde(skip)]
    arguments: &'a BenchArguments,
}

impl<'a> Summary<'a> {
    pub(super) fn new(
        arguments: &'a BenchArguments,
        topic: &'a BenchTopic,
        report: &'a Report,
    ) -> Summary<'a> {
        Summary {
            workload: name(arguments.workload),
            topic: &topic.name,
            partitions: topic.partitions,
            replicas: topic.replicas,
            clients: arguments.clients,
            record_bytes: arguments.record_bytes,
            rate: arguments.rate.map(std::num::NonZeroU64::get),
            acks: name(arguments.batching.acks),
            compression: name(arguments.batching.compression),
            batch_bytes: arguments.batch_bytes,
            linger_ms: arguments.linger().as_millis(),
            requests_per_s: (arguments.workload == Workload::Replay)
                .then(|| report.records_per_s / arguments.request_records() as f64),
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
        let mut header = vec![
            "RECORDS/S#",
            "MB/S#",
            "P50-MS#",
            "P90-MS#",
            "P99-MS#",
            "P99.9-MS#",
            "MAX-MS#",
        ];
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
        let mut cells: Vec<String> = rates.into_iter().chain(latencies).collect();
        if let Some(transactions) = report.transactions {
            header.extend(["COMMITS/S#", "LONGEST-GAP-MS#"]);
            cells.push(format!("{:.0}", transactions.commits_per_s));
            cells.push(format!("{:.3}", transactions.longest_gap_ms));
        }
        if let Some(requests_per_s) = self.requests_per_s {
            header.push("REQUESTS/S#");
            cells.push(format!("{requests_per_s:.0}"));
        }
        let mut columns = Columns::new(&header);
        columns.row(cells);
        columns.print()
    }

    fn title(&self) -> String {
        let rate = match self.rate {
            Some(rate) => format!("target {rate} records/s"),
            None => "unthrottled".to_owned(),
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

    /// Warns about failed records, a missed target rate or an early stop.
    pub(super) fn print_warnings(&self, is_interrupted: bool) {
        let report = self.report;
        let arguments = self.arguments;
        if let Some(failure) = &report.failure {
            eprintln!(
                "ottla: {} failed; first error: {failure}",
                counted(report.failed, "record")
            );
            if failure.contains(&ErrorCode::InvalidRecord.to_string()) {
                eprintln!(
                    "  the records have no key and no schema: use a topic that is neither \
                     compacted nor validated"
                );
            }
        }
        if report.missed as f64 > MISSED_MAX * (report.missed + report.records) as f64 {
            eprintln!(
                "ottla: {} records were scheduled but never sent: the cluster or this machine \
                 cannot keep up with --rate\n  latencies are lower bounds",
                report.missed
            );
        }
        if !is_interrupted && report.seconds < arguments.duration.as_secs_f64() {
            eprintln!(
                "ottla: stopped early after writing {} MiB\n  raise --disk-mib to run longer",
                arguments.disk_mib
            );
        }
    }

    pub(super) fn draw(&self, mut file: File) -> Outcome {
        file.write_all(plot(&self.title(), self.report)?.as_bytes())?;
        Ok(())
    }
}

fn name(value: impl ValueEnum) -> String {
    let possible = value.to_possible_value();
    possible.map_or_else(String::new, |possible| possible.get_name().to_owned())
}

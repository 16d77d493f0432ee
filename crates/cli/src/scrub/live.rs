//! Starts a scrub on running brokers, waits for it and prints the results.

use std::{thread::sleep, time::Duration};

use serde::{Deserialize, Serialize};

use super::{bar, verdict};
use crate::{
    arguments::Format,
    failure::{Failure, Outcome},
    http::HttpClient,
    output::{Columns, print, print_json},
    text::show_bytes,
};

/// Interval between polls of the scrub status.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Number of consecutive failed polls after which the command stops waiting for a broker.
const FAILED_POLLS_MAX: u32 = 20;

/// One broker's `/scrub` response.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct Status {
    broker: i32,
    requested: bool,
    total_bytes: u64,
    read_bytes: u64,
    passes: u64,
    last_end_ms: Option<i64>,
    unread_logs: u64,
    /// Damaged replicas that the scrub found, including those repaired since.
    found: Vec<Damaged>,
    /// Replicas that are currently damaged.
    damaged: Vec<Damaged>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
struct Damaged {
    topic: String,
    partition: i32,
    offset: i64,
    /// Whether no other replica is known to have the damaged records.
    lost: bool,
}

impl Damaged {
    fn is_same(&self, other: &Damaged) -> bool {
        self.topic == other.topic && self.partition == other.partition
    }
}

#[derive(Debug, Serialize)]
struct Row {
    node: String,
    #[serde(flatten)]
    status: Option<Status>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

pub(super) fn scrub(client: &HttpClient, nodes: &[String], start: bool, format: Format) -> Outcome {
    let method = if start { "POST" } else { "GET" };
    let mut rows: Vec<Row> = nodes
        .iter()
        .map(|node| {
            let mut row = Row {
                node: node.clone(),
                status: None,
                error: None,
            };
            row.update(client.request_json(node, method, "/scrub"));
            row
        })
        .collect();
    if start {
        wait(client, &mut rows);
    }
    if rows.iter().all(|row| row.error.is_some()) {
        let reason = rows.iter().find_map(|row| row.error.clone());
        let reason = reason.unwrap_or_default();
        return Err(Failure::failed(format!("no broker responded: {reason}"))
            .hint("set --http to the HOST:PORT of each broker's `http.listener`"));
    }
    match format {
        Format::Json => print_json(&rows)?,
        Format::Table => print_table(&rows)?,
    }
    let unread = |row: &Row| {
        let unread = row.status.as_ref().map(|status| status.unread_logs);
        row.error.is_some() || unread.is_some_and(|logs| logs > 0)
    };
    let statuses = rows.iter().filter_map(|row| row.status.as_ref());
    let damaged = statuses.map(|status| status.found.len()).sum();
    let unread = rows.iter().filter(|row| unread(row)).count();
    verdict(damaged, unread, "not all brokers could read all logs")
}

impl Row {
    fn update(&mut self, response: Result<Status, String>) {
        match response {
            Ok(mut status) => {
                // Include damage that a fetch detected before the scrub reached it.
                for damaged in &status.damaged {
                    if !status.found.iter().any(|known| known.is_same(damaged)) {
                        status.found.push(damaged.clone());
                    }
                }
                self.status = Some(status);
                self.error = None;
            }
            Err(error) => self.error = Some(error),
        }
    }

    fn is_reading(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.requested)
    }
}

/// Polls the brokers until each has finished its scrub or stopped responding.
fn wait(client: &HttpClient, rows: &mut [Row]) {
    let bar = bar(0);
    let mut failures = vec![0; rows.len()];
    while rows.iter().any(Row::is_reading) {
        sleep(POLL_INTERVAL);
        for (row, failures) in rows.iter_mut().zip(&mut failures) {
            if !row.is_reading() {
                continue;
            }
            row.update(client.request_json(&row.node, "GET", "/scrub"));
            *failures = if row.error.is_some() {
                *failures + 1
            } else {
                0
            };
            if *failures >= FAILED_POLLS_MAX {
                row.status = None;
            }
        }
        let known = || rows.iter().filter_map(|row| row.status.as_ref());
        bar.set_length(known().map(|status| status.total_bytes).sum());
        bar.set_position(known().map(|status| status.read_bytes).sum());
    }
    bar.finish_and_clear();
}

fn print_table(rows: &[Row]) -> Outcome {
    let mut columns = Columns::new(&["BROKER", "READ#", "TOTAL#", "PASSES#", "DAMAGED#"]);
    for row in rows {
        let Some(status) = &row.status else { continue };
        columns.row([
            status.broker.to_string(),
            show_bytes(status.read_bytes),
            show_bytes(status.total_bytes),
            status.passes.to_string(),
            status.damaged.len().to_string(),
        ]);
    }
    columns.print()?;
    for row in rows {
        if let Some(error) = &row.error {
            eprintln!("ottla: {}: {error}", row.node);
        }
        let Some(status) = &row.status else { continue };
        for damaged in &status.found {
            let (topic, partition) = (&damaged.topic, damaged.partition);
            let now = status.damaged.iter().find(|now| now.is_same(damaged));
            let state = match now {
                None => "repaired, or being repaired from another replica",
                Some(now) if now.lost => "LOST: no other in-sync replica has the records",
                Some(_) => "damaged, another replica takes over",
            };
            let (broker, offset) = (status.broker, damaged.offset);
            print(&format!(
                "{topic}-{partition} on broker {broker} from offset {offset}: {state}\n"
            ))?;
        }
    }
    Ok(())
}

//! Starts a scrub on running brokers, waits for it and prints the results.

use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};

use ottla_client::{Admin, AdminError, BrokerId, DamagedReplica, RequestError, ScrubStatus};

use super::{bar, verdict};
use crate::{
    arguments::Format,
    failure::{Failure, Outcome},
    output::{Columns, print, print_json},
    session::Session,
    text::show_bytes,
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

type Row = (BrokerId, Result<ScrubStatus, AdminError>);

pub(super) async fn scrub(session: &Session, selected: &[i32], start: bool) -> Outcome {
    let admin = &session.admin;
    let (brokers, down) = session.brokers(selected).await?;
    let first = async |broker| {
        if start {
            admin.start_scrub(broker).await?;
        }
        admin.describe_scrub(broker).await
    };
    let statuses = join_all(brokers.iter().copied().map(first)).await;
    let mut rows: Vec<Row> = brokers.into_iter().zip(statuses).collect();
    let unknown = |broker| (broker, Err(RequestError::UnknownBroker(broker).into()));
    rows.extend(down.into_iter().map(unknown));
    if start {
        wait(admin, &mut rows).await;
    }
    if rows.iter().all(|(_, status)| status.is_err())
        && let Some((broker, Err(error))) = rows.first()
    {
        return Err(Failure::from(error.clone()).context(format_args!("broker {broker}")));
    }
    for status in rows.iter_mut().flat_map(|(_, status)| status) {
        // Include damage that a fetch detected before the scrub reached it.
        for damaged in &status.damaged {
            if !status.found.iter().any(|known| is_same(known, damaged)) {
                status.found.push(damaged.clone());
            }
        }
    }
    match session.format {
        Format::Json => print_json(&Vec::from_iter(rows.iter().map(json_row)))?,
        Format::Table => print_table(&rows)?,
    }
    let damaged = statuses_of(&rows).map(|status| status.found.len()).sum();
    let complete = statuses_of(&rows).filter(|status| status.unread_logs == 0);
    let unread = rows.len() - complete.count();
    verdict(damaged, unread, "not all brokers could read all logs")
}

fn statuses_of(rows: &[Row]) -> impl Iterator<Item = &ScrubStatus> {
    rows.iter().flat_map(|(_, status)| status)
}

fn is_same(a: &DamagedReplica, b: &DamagedReplica) -> bool {
    a.topic == b.topic && a.partition == b.partition
}

/// Polls the brokers until each has finished its scrub or stopped responding.
async fn wait(admin: &Admin, rows: &mut [Row]) {
    let bar = bar(0);
    while statuses_of(rows).any(|status| status.requested) {
        tokio::time::sleep(POLL_INTERVAL).await;
        for (broker, status) in &mut *rows {
            if status.as_ref().is_ok_and(|status| status.requested) {
                *status = admin.describe_scrub(*broker).await;
            }
        }
        let sum = |bytes: fn(&ScrubStatus) -> i64| statuses_of(rows).map(bytes).sum::<i64>();
        bar.set_length(sum(|status| status.total_bytes).cast_unsigned());
        bar.set_position(sum(|status| status.read_bytes).cast_unsigned());
    }
    bar.finish_and_clear();
}

fn json_row((broker, status): &Row) -> Value {
    let replica = |row: &DamagedReplica| {
        let topic = &*row.topic;
        let partition = row.partition;
        json!({"topic": topic, "partition": partition, "offset": row.offset, "lost": row.lost})
    };
    match status {
        Err(error) => json!({"broker": broker.get(), "error": error.to_string()}),
        Ok(status) => json!({
            "broker": broker.get(),
            "requested": status.requested,
            "total_bytes": status.total_bytes,
            "read_bytes": status.read_bytes,
            "passes": status.passes,
            "last_end_ms": (status.last_end_ms >= 0).then_some(status.last_end_ms),
            "unread_logs": status.unread_logs,
            "found": Vec::from_iter(status.found.iter().map(replica)),
            "damaged": Vec::from_iter(status.damaged.iter().map(replica)),
        }),
    }
}

fn print_table(rows: &[Row]) -> Outcome {
    let mut columns = Columns::new(&["BROKER", "READ#", "TOTAL#", "PASSES#", "DAMAGED#"]);
    for (broker, status) in rows {
        let Ok(status) = status else { continue };
        columns.row([
            broker.to_string(),
            show_bytes(status.read_bytes.cast_unsigned()),
            show_bytes(status.total_bytes.cast_unsigned()),
            status.passes.to_string(),
            status.damaged.len().to_string(),
        ]);
    }
    columns.print()?;
    for (broker, status) in rows {
        let status = status.as_ref();
        let Ok(status) = status.inspect_err(|error| eprintln!("ottla: broker {broker}: {error}"))
        else {
            continue;
        };
        for damaged in &status.found {
            let topic = &damaged.topic;
            let partition = damaged.partition;
            let now = status.damaged.iter().find(|now| is_same(now, damaged));
            let state = match now {
                None => "repaired, or being repaired from another replica",
                Some(now) if now.lost => "LOST: no other in-sync replica has the records",
                Some(_) => "damaged, another replica takes over",
            };
            let offset = damaged.offset;
            print(&format!(
                "{topic}-{partition} on broker {broker} from offset {offset}: {state}\n"
            ))?;
        }
    }
    Ok(())
}

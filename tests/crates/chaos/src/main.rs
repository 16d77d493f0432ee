//! The chaos test workload for Ottla's own client. It produces to and consumes one topic at a
//! steady rate until stdin closes, and records every operation in the history
//! (docs/internals/verifier.md).
//!
//! Usage: `ottla-chaos-workload BOOTSTRAP TOPIC PARTITIONS RATE HISTORY [keyed]`. The topic
//! and the history file's header must exist. `keyed` produces keys and tombstones for a compacted
//! topic. `tests/faults/chaos` runs the program and verifies the history.
//!
//! # Invariants
//! * An operation is recorded before it is passed to the client, and its outcome right after it
//!   completes.
//! * The program succeeds only if every send completed and every acknowledged record was consumed.

mod ends;
mod history;
mod read;
mod write;

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result};
use ottla_client::{Admin, ClientConfig};
use tokio::{io::AsyncReadExt, sync::watch};
use tokio_util::sync::CancellationToken;

use crate::history::History;

/// Settings and state shared by the workload's tasks.
#[derive(Clone)]
struct Load {
    client: ClientConfig,
    topic: Arc<str>,
    partitions: u32,
    records_per_second: u32,
    history: Arc<History>,
    is_keyed: bool,
    /// Stops the producer. The consumer stops once it has caught up.
    stop: CancellationToken,
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let mut next = |message: &'static str| arguments.next().context(message);
    let mut client = ClientConfig::from_list(&next("missing BOOTSTRAP")?);
    client.client_id = "ottla-chaos".to_owned();
    let load = Load {
        client,
        topic: next("missing TOPIC")?.into(),
        partitions: next("missing PARTITIONS")?.parse()?,
        records_per_second: next("missing RATE")?.parse()?,
        history: Arc::new(History::append(&next("missing HISTORY")?)?),
        is_keyed: next("missing workload").is_ok_and(|workload| workload == "keyed"),
        stop: CancellationToken::new(),
    };
    let admin = Admin::new(load.client.clone())?;
    admin.connect(Duration::from_secs(30)).await?;
    println!("begun");
    // The acknowledged end offsets, which the consumer must reach after the producer stops.
    let (ends_sender, acknowledged) = watch::channel(None);
    let written = async {
        let ends = write::write(&load).await?;
        ends_sender.send_replace(Some(ends));
        anyhow::Ok(())
    };
    let result = tokio::try_join!(
        input_closed(&load),
        written,
        read::read(&load, acknowledged),
        ends::watch(&load, &admin),
    );
    admin.close().await;
    result.map(|_| ())
}

/// Stops the workload when stdin closes, which happens when the test harness finishes or dies.
async fn input_closed(load: &Load) -> Result<()> {
    let mut input = tokio::io::stdin();
    while input.read(&mut [0; 64]).await? > 0 {}
    load.stop.cancel();
    Ok(())
}

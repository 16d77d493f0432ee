//! Our client under fault: writes and reads one topic at a steady rate until its standard input
//! closes, and tells the run's history everything (docs/internals/verifier.md).
//!
//! `ottla-chaos BOOTSTRAP TOPIC PARTITIONS RECORDS_PER_SECOND HISTORY [keyed]`. The topic exists, the file
//! has its header. With `keyed` the records have keys and some are tombstones, for a compacted topic.
//! Started, stopped and judged by `tests/chaos`.
//!
//! # Invariants
//! * An operation is in the history before the client hears of it, and its outcome right after.
//! * It ends well only if every record was answered, and everything acknowledged was read.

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

/// What every part of the load is about.
#[derive(Clone)]
struct Load {
    client: ClientConfig,
    topic: Arc<str>,
    partitions: u32,
    records_per_second: u32,
    history: Arc<History>,
    is_keyed: bool,
    /// Ends the writing; everything else ends by itself afterwards.
    is_over: CancellationToken,
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let mut next = |what: &'static str| arguments.next().context(what);
    let mut client = ClientConfig::from_list(&next("which brokers?")?);
    client.client_id = "ottla-chaos".to_owned();
    let load = Load {
        client,
        topic: next("which topic?")?.into(),
        partitions: next("how many partitions?")?.parse()?,
        records_per_second: next("how many records a second?")?.parse()?,
        history: Arc::new(History::append(&next("which history?")?)?),
        is_keyed: next("which workload?").is_ok_and(|workload| workload == "keyed"),
        is_over: CancellationToken::new(),
    };
    let admin = Admin::new(load.client.clone())?;
    admin.connect(Duration::from_secs(30)).await?;
    println!("begun");
    // Where each log must at least be read to, once writing is over.
    let (told, acknowledged) = watch::channel(None);
    let written = async {
        let ends = write::write(&load).await?;
        told.send_replace(Some(ends));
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

/// Whoever started us lets go of our input when it has seen enough, or has died.
async fn input_closed(load: &Load) -> Result<()> {
    let mut input = tokio::io::stdin();
    while input.read(&mut [0; 64]).await? > 0 {}
    load.is_over.cancel();
    Ok(())
}

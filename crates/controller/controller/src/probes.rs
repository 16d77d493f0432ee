//! Pings the other voters, probes the disk of the store, and records the results in
//! [`crate::links`].

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;

use ottla_rpc::{
    convert::{self, Malformed},
    raft::{PingReply, PingRequest},
};
use ottla_tasks::next_tick;
use ottla_types::BrokerId;

use crate::{
    call_stream::CallStream,
    links::{DISK_SLOT_MS, VoterReport},
    peers::Peers,
    raft::Quorum,
};

/// The interval between pings. It is a multiple of Raft's heartbeat interval, so that pings and
/// heartbeats share their thread wake-ups.
pub(crate) const PING_INTERVAL: Duration = Duration::from_millis(225);
/// The timeout of a ping. Any connection that works at all delivers a response within this time.
const PING_LIMIT: Duration = Duration::from_secs(10);

/// The name of the disk probe's file. It is unlinked right after its creation, so it needs no
/// format and no cleanup.
const PROBE_FILE: &str = ".ottla-probe";

/// Keeps one ping to each other voter under way. Runs until it is dropped.
pub(crate) async fn ping_voters(quorum: Arc<Quorum>, peers: Arc<Peers>) {
    let mut pinged = BTreeSet::new();
    let mut pings = FuturesUnordered::new();
    loop {
        let voters = other_voters(&quorum, &peers);
        peers.links.lock().retain(&voters);
        for voter in voters {
            if pinged.insert(voter) {
                pings.push(ping_while_voter(&quorum, &peers, voter));
            }
        }
        tokio::select! {
            Some(voter) = pings.next() => drop(pinged.remove(&voter)),
            () = sleep_until(next_tick(PING_INTERVAL)) => {}
        }
    }
}

/// Returns the other voters. Until this controller is a member, these are the configured voters.
fn other_voters(quorum: &Quorum, peers: &Peers) -> BTreeSet<BrokerId> {
    let members = quorum.state().all_voters();
    let mut voters = BTreeSet::from_iter(members.iter().map(|key| key.node_id));
    if voters.is_empty() {
        voters.extend(peers.voters().keys());
    }
    voters.remove(&peers.me().node_id);
    voters
}

/// Pings `voter` until it is no longer a voter, and returns its id.
async fn ping_while_voter(quorum: &Quorum, peers: &Peers, voter: BrokerId) -> BrokerId {
    let mut stream = CallStream::default();
    while other_voters(quorum, peers).contains(&voter) {
        peers.links.lock().on_ping(voter, Instant::now());
        match timeout(PING_LIMIT, ping(peers, voter, &mut stream)).await {
            Ok(Ok(report)) => peers
                .links
                .lock()
                .on_response(voter, report, Instant::now()),
            Ok(Err(_)) | Err(_) => peers.links.lock().on_failure(voter),
        }
        sleep_until(next_tick(PING_INTERVAL)).await;
    }
    voter
}

async fn ping(
    peers: &Peers,
    voter: BrokerId,
    stream: &mut CallStream<PingRequest, PingReply>,
) -> Result<VoterReport, Status> {
    let client = peers.client(voter);
    let mut client = client.ok_or_else(|| Status::unavailable("no address"))?;
    let request = PingRequest {
        cluster_id: peers.cluster_id(),
        to_node_id: voter.get(),
        lineage: peers.lineage(),
    };
    let reply = stream
        .call(request, |requests| client.pings(requests))
        .await?;
    report(reply.into_inner()).map_err(|error| Status::invalid_argument(error.to_string()))
}

fn report(reply: PingReply) -> Result<VoterReport, Malformed> {
    Ok(VoterReport {
        has_broker: reply.has_broker,
        links: convert::required(reply.links, "links")?.try_into()?,
        disk: convert::required(reply.disk, "disk")?.into(),
    })
}

/// Periodically writes and syncs a page in `directory`, which measures the disk even while Raft is
/// idle. A sole voter skips this, because it has no other voter to compare with. Runs until it is
/// dropped.
pub(crate) async fn probe_disk(quorum: Arc<Quorum>, peers: Arc<Peers>, directory: PathBuf) {
    let mut file = None;
    loop {
        sleep_until(next_tick(Duration::from_millis(DISK_SLOT_MS))).await;
        if other_voters(&quorum, &peers).is_empty() {
            continue;
        }
        peers.links.lock().on_disk_probe(Instant::now());
        #[cfg(test)]
        tokio::time::sleep(quorum.sync_delay()).await;
        let open = file.take();
        let path = directory.join(PROBE_FILE);
        let probe = tokio::task::spawn_blocking(move || write_and_sync(open, &path));
        // Count a failed probe as completed: this only measures latency, and Raft's next write
        // reports a failed disk.
        file = probe.await.ok().and_then(Result::ok);
        peers.links.lock().on_disk_probed(Instant::now());
    }
}

fn write_and_sync(open: Option<File>, path: &Path) -> io::Result<File> {
    let create = || File::create(path).and_then(|file| fs::remove_file(path).map(|()| file));
    let file = open.map_or_else(create, Ok)?;
    file.write_all_at(&[0], 0)?;
    file.sync_data()?;
    Ok(file)
}

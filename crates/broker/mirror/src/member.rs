//! Makes and serves the calls between brokers.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use bytes::Bytes;
use futures::future::join_all;

use ottla_broker::{ControllerError, FetchError};
use ottla_coordinator::{SourceState, StateTopic, transaction::TxnMetadata};
use ottla_metadata::MirrorState;
use ottla_records::{BatchHeader, batches};
use ottla_rpc::convert::PeerFailure;
use ottla_types::{BrokerId, Offset, PartitionId};

use crate::{
    context::{CALL_TIMEOUT, Context, MirrorError, PROBLEM_DELAY},
    import::{self, ImportError},
    messages::decode_reply,
    protocol::{Call, Fault, Progress, Reply},
    source::partitions,
};

/// How long a divergence must last before it is reported. Until then, fetches may be going to a
/// former leader on the source, whose stale log makes a correct copy look diverged.
const STALE_BROKER_TIME: Duration = Duration::from_secs(5);
const COMMIT_WAIT: Duration = Duration::from_secs(3);
const COMMIT_POLL: Duration = Duration::from_millis(50);

pub(crate) async fn call(cx: &Context, broker: BrokerId, call: Call) -> Result<Reply, MirrorError> {
    let reply = async {
        if broker == cx.broker.broker_id() {
            return Some(serve(cx, call).await.map_err(PeerFailure::new));
        }
        decode_reply(cx.host.call(broker, call.into()).await?).ok()
    };
    let reply = cx.within(CALL_TIMEOUT, reply).await.flatten();
    reply
        .unwrap_or_else(|| Err(PeerFailure::new("it does not respond")))
        .map_err(|reason| MirrorError::Interrupted(format!("broker {broker}: {reason}")))
}

/// Asks all brokers for the progress of a mirror's partitions. Leaves out a partition whose leader
/// does not respond, or responds with an outdated leader epoch.
pub(crate) async fn progress(cx: &Context, mirror: &str) -> BTreeMap<PartitionId, Progress> {
    let image = cx.broker.image();
    let ask = |broker| call(cx, broker, Call::Progress(mirror.to_owned()));
    let mut all = BTreeMap::new();
    for reply in join_all(Vec::from_iter(
        image.live_brokers().map(|broker| ask(broker.broker_id)),
    ))
    .await
    {
        if let Ok(Reply::Progress(own)) = reply {
            let is_current = |progress: &Progress| {
                image
                    .partition(progress.id)
                    .is_some_and(|record| record.leader_epoch() == progress.leader_epoch)
            };
            all.extend(
                own.into_iter()
                    .filter(is_current)
                    .map(|progress| (progress.id, progress)),
            );
        }
    }
    all
}

/// Visits the batches of a copy that end within `offsets`, which must be committed.
pub(crate) async fn scan(
    cx: &Context,
    id: PartitionId,
    mut offsets: Range<Offset>,
    mut visit: impl FnMut(&BatchHeader, &[u8]) -> Result<(), MirrorError> + Send,
) -> Result<(), MirrorError> {
    while !offsets.is_empty() {
        let bytes = read_copy(cx, id, offsets.clone()).await?;
        let before = offsets.start;
        for (header, batch) in batches(&bytes).map_while(Result::ok) {
            visit(&header, batch)?;
            offsets.start = header.next_offset();
        }
        if offsets.start <= before {
            break;
        }
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Visits the states of transactions within `offsets` of a copy of the transaction log.
pub(crate) async fn scan_transactions(
    cx: &Context,
    id: PartitionId,
    offsets: Range<Offset>,
    mut visit: impl FnMut(&TxnMetadata) + Send,
) -> Result<(), MirrorError> {
    let visit = |header: &BatchHeader, batch: &[u8]| {
        let states = SourceState::transactions_in(header, batch)
            .map_err(|error| MirrorError::unreadable(StateTopic::Transactions, &error))?;
        states.iter().for_each(&mut visit);
        Ok(())
    };
    scan(cx, id, offsets, visit).await
}

/// Returns the first batches of a copy that end within `offsets`, which must be committed.
pub(crate) async fn read_copy(
    cx: &Context,
    id: PartitionId,
    offsets: Range<Offset>,
) -> Result<Bytes, MirrorError> {
    let leader = cx
        .broker
        .image()
        .partition(id)
        .and_then(|record| record.leader());
    let leader =
        leader.ok_or_else(|| MirrorError::Interrupted("a copy has no leader".to_owned()))?;
    match call(cx, leader, Call::Read(id, offsets.start, offsets.end)).await? {
        Reply::Batches(bytes) => Ok(bytes),
        _ => Err(MirrorError::Interrupted(format!(
            "broker {leader} has sent no batches"
        ))),
    }
}

/// Why this broker cannot serve a call. The caller's message names the broker before this text.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServeError {
    #[error("the mirror has changed")]
    MirrorChanged,
    #[error("it does not lead a copy that has these records")]
    NotLeader,
    #[error(transparent)]
    Read(#[from] FetchError),
    #[error(transparent)]
    Import(#[from] ImportError),
    #[error(transparent)]
    Metadata(#[from] ControllerError),
}

pub(crate) async fn serve(cx: &Context, call: Call) -> Result<Reply, ServeError> {
    match call {
        Call::Progress(mirror) => Ok(Reply::Progress(own_progress(cx, &mirror))),
        Call::Read(id, start, end) => read(cx, id, start..end).await.map(Reply::Batches),
        Call::Import {
            mirror,
            version,
            groups,
            producers,
        } => {
            let image = cx.broker.image();
            let is_open = image
                .mirrors
                .get(&mirror)
                .is_some_and(|mirror| mirror.state != MirrorState::Promoted);
            if !is_open || image.mirror_cut(&mirror).version > version {
                return Err(ServeError::MirrorChanged);
            }
            Ok(Reply::Imported(import::store(cx, groups, producers).await?))
        }
        Call::Rewind(mirror) => {
            // Catch up with the controller first: this broker must know the final consistent cut,
            // and which groups it coordinates.
            cx.broker.barrier(cx.now() + CALL_TIMEOUT).await?;
            await_earlier_commits(cx).await?;
            import::rewind(cx, &mirror).await?;
            Ok(Reply::Imported(Vec::new()))
        }
        Call::Status => Ok(Reply::Status(
            cx.statuses.lock().clone().into_iter().collect(),
        )),
    }
}

/// Waits until this broker's group coordinators have applied every offset commit that they have
/// accepted so far, so that no such commit takes effect after the rewind.
async fn await_earlier_commits(cx: &Context) -> Result<(), ImportError> {
    let image = cx.broker.image();
    let own = cx.broker.broker_id();
    // Include the coordinator partitions for which this broker is still becoming the leader.
    let mut ids = cx.groups.topic().replicas_on(&image, own);
    ids.retain(|id| {
        image
            .partition(*id)
            .is_some_and(|record| record.leader() == Some(own))
    });
    let wait = async {
        // An offset commit passes through the coordinator and then a shard, so wait for both in
        // that order before reading the log end offsets.
        cx.groups.applied().await.ok()?;
        cx.broker.wait_for_views(&ids).await;
        let end = |id: &PartitionId| Some((*id, cx.broker.led_log(*id)?.log_end_offset));
        let ends: Vec<_> = ids.iter().map(end).collect::<Option<_>>()?;
        loop {
            let applied = cx.groups.applied().await.ok()?;
            if ends.iter().all(|(id, end)| applied.get(id) >= Some(end)) {
                return Some(());
            }
            cx.sleep(COMMIT_POLL).await;
        }
    };
    let waited = cx.within(COMMIT_WAIT, wait).await;
    waited.flatten().ok_or(ImportError::Uncommitted)
}

fn own_progress(cx: &Context, mirror: &str) -> Vec<Progress> {
    let ids = partitions(&cx.broker.image(), mirror, |_| true).into_keys();
    // Hold the lock while reading the logs, so that their offsets match the recorded fetch results.
    let mut fetches = cx.fetches.lock();
    let logs = Vec::from_iter(ids.filter_map(|id| cx.broker.led_log(id)));
    fetches.retain(|id, _| cx.broker.leads(*id));
    let progress = logs.into_iter().map(|log| {
        let last = fetches
            .get(&log.id)
            .map(|(at, fault)| (cx.now() - *at, fault.clone()));
        let (age, fault) = last.unwrap_or((Duration::MAX, None));
        Progress {
            id: log.id,
            leader_epoch: log.leader_epoch,
            high_watermark: log.high_watermark,
            log_end_offset: log.log_end_offset,
            touched: log
                .reader
                .cleaner_marks()
                .touched
                .max(log.remote.unwrap_or_default().log.touched),
            matched_ago: fault.is_none().then_some(age),
            fault: fault.and_then(|fault| reported_fault(fault, age)),
        }
    });
    progress.collect()
}

async fn read(cx: &Context, id: PartitionId, offsets: Range<Offset>) -> Result<Bytes, ServeError> {
    let log = cx
        .broker
        .led_log(id)
        .filter(|log| log.is_mirrored && offsets.end <= log.high_watermark);
    let log = log.ok_or(ServeError::NotLeader)?;
    Ok(cx
        .broker
        .read_batches(id, log.leader_epoch, offsets)
        .await?)
}

/// Returns the fault to report after `fault` has lasted for `age`. Recent faults are hidden or
/// softened, because they may pass.
fn reported_fault(fault: Fault, age: Duration) -> Option<Fault> {
    match fault {
        Fault::Failing(_) if age <= PROBLEM_DELAY => None,
        // Report a recent divergence as `OutOfRange`, which also holds back the consistent cut, but
        // does not advise the operator to delete the copy.
        Fault::Broken(_) if age <= STALE_BROKER_TIME => Some(Fault::OutOfRange),
        fault => Some(fault),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_divergence_is_reported_only_once_it_cannot_come_from_a_former_source_leader() {
        let diverged = Fault::Broken("diverged".to_owned());
        let after = |seconds| reported_fault(diverged.clone(), Duration::from_secs(seconds));
        assert_eq!(after(4), Some(Fault::OutOfRange));
        assert_eq!(after(6).as_ref(), Some(&diverged));
    }
}

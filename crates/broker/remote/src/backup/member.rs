//! Each broker's part in a backup round: it reads the end offsets of the logs that it leads, and
//! uploads the records below them.

use std::time::Duration;

use parking_lot::Mutex;

use ottla_broker::{LedLog, ReplicaRole};
use ottla_coordinator::cut::Step;
use ottla_coordinator_runtime::transactions::TRANSACTIONS_TOPIC;
use ottla_storage::LogReader;
use ottla_types::{MonotonicMs, PartitionId};

use super::{
    protocol::{Call, Report},
    tails::Tails,
};
use crate::{
    context::{Context, RemoteError},
    ownership,
};

const PAUSE_MAX: Duration = Duration::from_millis(250);
/// How long a backup waits, after pausing the transaction coordinator, for its earlier writes to be
/// replicated.
const COMMIT_WAIT: Duration = Duration::from_millis(100);
/// A consistent cut whose upload was not requested within this time is dropped, because its pinned
/// readers keep deleted segments on the disk.
const CUT_MS_MAX: u64 = 60_000;
const PIN_ATTEMPTS: usize = 4;

#[derive(Default)]
pub(crate) struct Member {
    cut: Mutex<Cut>,
    tails: tokio::sync::Mutex<Tails>,
}

#[derive(Default)]
struct Cut {
    number: u64,
    pause: Option<Box<dyn Send>>,
    /// The logs that this broker leads, each with a pinned reader, which deletion and compaction do
    /// not affect. The second element is the log's live reader.
    logs: Vec<(LedLog, LogReader)>,
    began: MonotonicMs,
    unknown: Vec<PartitionId>,
}

/// Why this broker cannot take its part in a backup round.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServeError {
    #[error("ottla.backup.interval.ms is not set")]
    BackupsOff,
    #[error("another round has begun")]
    Superseded,
    #[error(transparent)]
    Upload(#[from] RemoteError),
}

impl Member {
    pub(crate) async fn serve(&self, cx: &Context, call: Call) -> Result<Report, ServeError> {
        if cx.config.backup_interval_ms.is_none() {
            return Err(ServeError::BackupsOff);
        }
        match call {
            Call::Cut { number, step } => self.take_step(cx, number, step).await?,
            Call::Upload { number } => {
                let mut tails = self.tails.lock().await;
                let cut = std::mem::take(&mut *self.current(number)?);
                if cx.owner_epoch().is_none() {
                    ownership::check(cx).await?;
                }
                let mut report = tails.upload(cx, number, cut.logs).await?;
                report.unknown.extend(cut.unknown);
                return Ok(report);
            }
            Call::Published(status) => {
                let mut state = cx.state.lock();
                if status.incomplete_partitions == 0 {
                    state.backed_up_at = cx.broker.clock().now();
                }
                state.backup = status;
            }
        }
        Ok(Report::default())
    }

    pub(super) fn drop_abandoned_cut(&self, now: MonotonicMs) {
        let mut cut = self.cut.lock();
        if now.ms_since(cut.began) > CUT_MS_MAX {
            *cut = Cut::default();
        }
    }

    fn current(&self, number: u64) -> Result<parking_lot::MutexGuard<'_, Cut>, ServeError> {
        Some(self.cut.lock())
            .filter(|cut| cut.number == number)
            .ok_or(ServeError::Superseded)
    }

    async fn take_step(&self, cx: &Context, number: u64, step: Step) -> Result<(), ServeError> {
        let image = cx.broker.image();
        let read = |step| {
            cx.broker.led_logs(|topic| {
                Step::of(topic, image.internal_topics.contains_key(topic)) == step
            })
        };
        if step == Step::Transactions {
            *self.cut.lock() = Cut {
                number,
                began: cx.broker.clock().now(),
                ..Cut::default()
            };
            if !read(step).is_empty() {
                let pause = cx.peers.pause_transactions(cx.after(PAUSE_MAX)).await;
                let committed = async {
                    cx.broker.wait_for_views(&ids(&read(step))).await;
                    while read(step)
                        .iter()
                        .any(|log| log.high_watermark < log.log_end_offset)
                    {
                        cx.sleep_ms(1).await;
                    }
                };
                let _ = cx
                    .broker
                    .clock()
                    .timeout_at(cx.after(COMMIT_WAIT), committed)
                    .await;
                self.current(number)?.pause = Some(pause);
            }
        }
        let logs = pin(cx, read(step)).await;
        let mut cut = self.current(number)?;
        cut.logs.extend(logs);
        if step == Step::Schemas {
            // This is the last step, so all brokers have read the data logs. Leave out a
            // transaction log partition that has changed since the first step: a newly decided
            // transaction may have markers in only some of the data logs.
            let has_changed = |(log, _): &mut (LedLog, LogReader)| {
                let position = |log: &LedLog| (log.leader_epoch, log.high_watermark);
                &*log.topic == TRANSACTIONS_TOPIC
                    && cx
                        .broker
                        .led_log(log.id)
                        .is_none_or(|now| position(&now) != position(log))
            };
            cut.unknown =
                Vec::from_iter(cut.logs.extract_if(.., has_changed).map(|(log, _)| log.id));
            cut.pause = None;
            let has_failed = |id: &PartitionId| {
                cx.broker
                    .replica_status(*id)
                    .is_some_and(|status| status.role == ReplicaRole::Offline)
            };
            cut.unknown
                .extend(cx.broker.local_partitions().into_iter().filter(has_failed));
        }
        Ok(())
    }
}

/// Replaces each log's reader with a pinned reader, and returns the log with its live reader. If a
/// log's start offset has advanced since the shard published its state, the log is looked up again.
async fn pin(cx: &Context, mut logs: Vec<LedLog>) -> Vec<(LedLog, LogReader)> {
    let mut pinned = Vec::new();
    for attempt in 1..=PIN_ATTEMPTS {
        let mut outdated = Vec::new();
        for mut log in logs {
            let reader = log.reader.pin();
            if reader.log_start_offset() > log.local_start && attempt < PIN_ATTEMPTS {
                outdated.push(log);
            } else {
                let live = std::mem::replace(&mut log.reader, reader);
                pinned.push((log, live));
            }
        }
        if outdated.is_empty() {
            break;
        }
        cx.broker.wait_for_views(&ids(&outdated)).await;
        let renew = |log: LedLog| cx.broker.led_log(log.id).unwrap_or(log);
        logs = outdated.into_iter().map(renew).collect();
    }
    pinned
}

fn ids(logs: &[LedLog]) -> Vec<PartitionId> {
    logs.iter().map(|log| log.id).collect()
}

//! Serves a broker's heartbeat stream. The controller responds to each heartbeat, and pushes a
//! response when the broker's status changes.
//!
//! # Invariant
//! Every stream that was recorded as open is recorded as closed, however it ends. Fast fencing of a
//! crashed broker depends on that.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use ottla_metadata::{detector::Probes, sessions::Beat};
use ottla_rpc::{
    controller::{Heartbeat, HeartbeatAccepted, HeartbeatReply, heartbeat_reply},
    convert,
};
use ottla_types::{BrokerEpoch, BrokerId};
use uuid::Uuid;

use super::{ControllerService, ResponseStream};
use crate::{
    leadership::Active,
    sessions::{BrokerStatus, SessionHub},
};

/// The number of heartbeat responses queued for a slow broker.
const RESPONSES_MAX: usize = 16;

type Sender = mpsc::Sender<Result<HeartbeatReply, Status>>;

#[derive(Clone, Copy, PartialEq, Eq)]
struct Registration {
    id: BrokerId,
    epoch: BrokerEpoch,
    incarnation: Uuid,
}

/// A guard that records a heartbeat stream as closed when dropped.
struct OpenStream {
    sessions: Arc<SessionHub>,
    period: Arc<Active>,
    registration: Registration,
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        let Registration { id, epoch, .. } = self.registration;
        self.sessions.closed(&self.period, id, epoch);
    }
}

impl ControllerService {
    pub(super) fn open_session(
        &self,
        heartbeats: Streaming<Heartbeat>,
    ) -> ResponseStream<HeartbeatReply> {
        let (responses, receiver) = mpsc::channel(RESPONSES_MAX);
        let service = self.clone();
        self.tasks
            .spawn(async move { service.run_session(heartbeats, responses).await });
        Box::pin(ReceiverStream::new(receiver))
    }

    async fn run_session(self, mut heartbeats: Streaming<Heartbeat>, responses: Sender) {
        let first = tokio::select! {
            () = self.shutdown.cancelled() => return,
            first = heartbeats.message() => first,
        };
        let Ok(Some(first)) = first else { return };
        let Some(active) = self.active().await else {
            let hint = heartbeat_reply::Result::NotActive(self.hint());
            // Ignore the error if the broker has disconnected.
            let _ = send(&responses, hint).await;
            return;
        };
        let registration = match registration(&first) {
            Ok(registration) => registration,
            Err(status) => {
                let _ = responses.send(Err(status)).await;
                return;
            }
        };
        let Registration {
            id,
            epoch,
            incarnation,
        } = registration;
        let broker_status = self.sessions.opened(&active, id, epoch, incarnation);
        if !matches!(broker_status, BrokerStatus::Current { .. }) {
            let _ = send(&responses, self.response(broker_status, active.term)).await;
            return;
        }
        let sessions = self.sessions.clone();
        let open = OpenStream {
            sessions,
            period: active.clone(),
            registration,
        };
        self.serve_session(&active, heartbeats, &responses, open.registration, first)
            .await;
        drop(open);
    }

    async fn serve_session(
        &self,
        active: &Active,
        mut heartbeats: Streaming<Heartbeat>,
        responses: &Sender,
        own: Registration,
        first: Heartbeat,
    ) {
        let mut changes = self.sessions.changes();
        let mut next = Some(first);
        let mut last_sent = None;
        loop {
            let response_due = next.is_some();
            if let Some(heartbeat) = next.take() {
                if registration(&heartbeat).ok() != Some(own) {
                    let _ = send(responses, stale()).await;
                    return;
                }
                let beat = match beat(&heartbeat) {
                    Ok(beat) => beat,
                    Err(status) => {
                        let _ = responses.send(Err(status)).await;
                        return;
                    }
                };
                if let Some(Ok(probes)) = heartbeat.probes.map(Probes::try_from) {
                    self.sessions.report(active, own.id, own.epoch, probes);
                }
                self.sessions.beat(active, own.id, own.epoch, beat);
                if let Some(reading) = heartbeat.clock {
                    self.sessions.clocks.vote(own.id, reading.into());
                }
            }
            changes.mark_unchanged();
            let broker_status =
                self.sessions
                    .broker_status(active, own.id, own.epoch, own.incarnation);
            if response_due || last_sent != Some(broker_status) {
                last_sent = Some(broker_status);
                let stays = matches!(broker_status, BrokerStatus::Current { .. });
                if !send(responses, self.response(broker_status, active.term)).await || !stays {
                    return;
                }
            }
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                () = active.ended.cancelled() => {
                    let _ = send(responses, heartbeat_reply::Result::NotActive(self.hint())).await;
                    return;
                }
                changed = changes.changed() => if changed.is_err() { return },
                heartbeat = heartbeats.message() => match heartbeat {
                    Ok(Some(heartbeat)) => next = Some(heartbeat),
                    Ok(None) | Err(_) => return,
                },
            }
        }
    }

    fn response(
        &self,
        broker_status: BrokerStatus,
        controller_term: u64,
    ) -> heartbeat_reply::Result {
        match broker_status {
            BrokerStatus::Unknown => heartbeat_reply::Result::NotActive(self.hint()),
            BrokerStatus::Stale => stale(),
            BrokerStatus::Current {
                fenced,
                may_shut_down,
            } => {
                let clocks = &self.sessions.clocks;
                let medians = self.cluster.read(|image, _| clocks.medians(image));
                heartbeat_reply::Result::Accepted(HeartbeatAccepted {
                    fenced,
                    may_shut_down,
                    controller_term,
                    clock_low: medians.map(|medians| medians.low.into()),
                    clock_high: medians.map(|medians| medians.high.into()),
                    clock_complete: medians.is_some_and(|medians| medians.is_complete),
                })
            }
        }
    }
}

fn registration(heartbeat: &Heartbeat) -> Result<Registration, Status> {
    let malformed = |what: &'static str| Status::invalid_argument(format!("malformed {what}"));
    Ok(Registration {
        id: BrokerId::new(heartbeat.broker_id).ok_or_else(|| malformed("broker_id"))?,
        epoch: BrokerEpoch::new(heartbeat.broker_epoch).ok_or_else(|| malformed("broker_epoch"))?,
        incarnation: convert::uuid(&heartbeat.incarnation, "incarnation")
            .map_err(|error| Status::invalid_argument(error.to_string()))?,
    })
}

fn beat(heartbeat: &Heartbeat) -> Result<Beat, Status> {
    let offline = heartbeat.offline_directories.iter();
    let offline: Result<Vec<Uuid>, _> = offline
        .map(|directory| convert::uuid(directory, "offline_directories"))
        .collect();
    Ok(Beat {
        metadata_index: heartbeat.metadata_index,
        ready: heartbeat.ready,
        want_shutdown: heartbeat.want_shutdown,
        offline_directories: offline
            .map_err(|error| Status::invalid_argument(error.to_string()))?,
        no_space: heartbeat.no_space,
    })
}

fn stale() -> heartbeat_reply::Result {
    heartbeat_reply::Result::Stale("the registration is not the current one".to_owned())
}

/// Sends a heartbeat response. Returns false if the broker has disconnected.
async fn send(responses: &Sender, result: heartbeat_reply::Result) -> bool {
    responses
        .send(Ok(HeartbeatReply {
            result: Some(result),
        }))
        .await
        .is_ok()
}

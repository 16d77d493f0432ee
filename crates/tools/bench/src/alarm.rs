//! Precise timers for pacing benchmark clients. Tokio's timers can fire 2 ms late, which exceeds
//! many of the measured latencies; OS timers are accurate to about 0.1 ms.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread,
};

use tokio::{sync::Notify, time::Instant};

struct WakeRequest {
    at: Instant,
    client: u32,
    wake: Arc<Notify>,
}

/// A precise timer for one benchmark client.
pub(crate) struct Alarm {
    client: u32,
    requests: SyncSender<WakeRequest>,
    wake: Arc<Notify>,
}

/// Creates one timer per client. They share a thread, which exits when the last timer is dropped.
pub(crate) fn alarms(clients: u32) -> io::Result<Vec<Alarm>> {
    // Each client has at most one pending wake-up, so sending on this channel never blocks.
    let (sender, requests) = sync_channel(usize::try_from(clients).unwrap_or(usize::MAX));
    thread::Builder::new()
        .name("alarms".to_owned())
        .spawn(move || run_timers(&requests))?;
    let alarm = |client| Alarm {
        client,
        requests: sender.clone(),
        wake: Arc::default(),
    };
    Ok((0..clients).map(alarm).collect())
}

impl Alarm {
    pub(crate) async fn wait_until(&self, at: Instant) {
        let request = WakeRequest {
            at,
            client: self.client,
            wake: Arc::clone(&self.wake),
        };
        // Sending cannot fail, because the timer thread runs as long as any `Alarm` exists.
        if self.requests.send(request).is_ok() {
            self.wake.notified().await;
        }
    }
}

fn run_timers(requests: &Receiver<WakeRequest>) {
    let mut waiting: BTreeMap<(Instant, u32), Arc<Notify>> = BTreeMap::new();
    loop {
        let now = Instant::now();
        while let Some(first) = waiting.first_entry()
            && first.key().0 <= now
        {
            first.remove().notify_one();
        }
        let received = match waiting.first_key_value() {
            Some(((at, _), _)) => requests.recv_timeout(*at - now),
            None => requests.recv().map_err(RecvTimeoutError::from),
        };
        match received {
            Ok(request) => {
                waiting.insert((request.at, request.client), request.wake);
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn alarms_fire_in_deadline_order_and_never_early() {
        let alarms = alarms(2).unwrap();
        let now = Instant::now();
        let late = now + Duration::from_millis(20);
        let soon = now + Duration::from_millis(5);
        let rung = |alarm: usize, at| {
            let alarm = &alarms[alarm];
            async move {
                alarm.wait_until(at).await;
                Instant::now()
            }
        };
        let (late_rung, soon_rung) = tokio::join!(rung(0, late), rung(1, soon));
        assert!(soon <= soon_rung && soon_rung < late_rung && late <= late_rung);
    }
}

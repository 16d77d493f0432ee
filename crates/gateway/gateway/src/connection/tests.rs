//! Tests of connection handling against an echo service.

mod memory;

use std::sync::atomic::AtomicUsize;

use bytes::{BufMut, Bytes};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::Notify,
};

use ottla_ledger::Tenant;
use ottla_wire::Api;

use super::*;
use crate::outbox::File;

const EXPANDED_BYTES: usize = 400 << 10;

/// A service that echoes frames. The first byte selects a behaviour: `w` waits for the gate, `x`
/// closes, `!` is rejected, `n` gets no response, `a` delays admission, and `p` waits for the gate
/// or for memory contention. `e` expands to a response of [`EXPANDED_BYTES`], and `s` is slow.
/// A frame that ends in `fetch` counts as a Fetch request.
struct Echo {
    gate: Arc<Notify>,
    calls: Arc<AtomicUsize>,
    budget: Arc<MemoryBudget>,
    tenant: Option<Tenant>,
    last_api: Option<Api>,
}

impl Service for Echo {
    type File = File;

    fn tenant(&self) -> Option<&Tenant> {
        self.tenant.as_ref()
    }

    fn last_api(&self) -> Option<Api> {
        self.last_api
    }

    /// Reports a decoded size of 1000 times the frame size for frames that start with `d`.
    fn decoded_bytes_max(&self, frame: &BytesMut) -> usize {
        frame.len()
            * if frame.first() == Some(&b'd') {
                1000
            } else {
                1
            }
    }

    fn call(&mut self, mut frame: BytesMut, _: &MemoryPermit) -> Call<File> {
        self.calls.fetch_add(1, Relaxed);
        self.last_api = frame.ends_with(b"fetch").then_some(Api::Fetch);
        let first = frame.first().copied();
        let gate = Arc::clone(&self.gate);
        let budget = Arc::clone(&self.budget);
        let tenant = self.tenant.clone();
        match first {
            Some(b'e') => frame.resize(EXPANDED_BYTES, b'e'),
            Some(b's') => std::thread::sleep(Duration::from_millis(1)),
            _ => {}
        }
        let mut response = BytesMut::new();
        response.put_u32(u32::try_from(frame.len()).unwrap());
        response.put(frame);
        let response = response.freeze();
        let echo = |response: Bytes| -> PendingResponse<File> {
            Box::pin(async move { Response::Bytes(response) })
        };
        match first {
            Some(b'!') => Call::Rejected,
            Some(b'x') => Call::Admitted(Box::pin(async { Response::Close })),
            Some(b'n') => Call::Admitted(Box::pin(async { Response::Nothing })),
            Some(b'w') => Call::Admitted(Box::pin(async move {
                gate.notified().await;
                Response::Bytes(response)
            })),
            Some(b'a') => Call::Admitting(Box::pin(async move {
                gate.notified().await;
                Some(echo(response))
            })),
            Some(b'p') => Call::Admitted(Box::pin(async move {
                tokio::select! {
                    () = gate.notified() => {}
                    () = budget.reclaiming(tenant.as_ref().unwrap()) => {}
                }
                Response::Bytes(response)
            })),
            _ => Call::Admitted(echo(response)),
        }
    }
}

struct Fixture {
    client: TcpStream,
    gate: Arc<Notify>,
    calls: Arc<AtomicUsize>,
    shutdown: CancellationToken,
    metrics: Arc<GatewayMetrics>,
    served: tokio::task::JoinHandle<Closed>,
}

fn settings() -> ConnectionSettings {
    ConnectionSettings {
        frame_bytes_max: 1 << 20,
        requests_max: 4,
        bytes_max: 1 << 20,
        unsent_bytes_max: 1 << 20,
        idle_limit: Some(Duration::from_secs(600)),
        stall_limit: Duration::from_secs(60),
        wait_limit: Duration::from_secs(660),
        drain_limit: Duration::from_secs(2),
        time_slice: Duration::from_micros(250),
        rereads: Budget::new("rereads", 1),
        receive_buffers: None,
        turns: Budget::new("turns", 2),
    }
}

async fn fixture(settings: ConnectionSettings, budget: Option<Arc<MemoryBudget>>) -> Fixture {
    let budget = budget.unwrap_or_else(|| MemoryBudget::new(None));
    fixture_of(Some("a"), settings, budget).await
}

async fn fixture_of(
    tenant: Option<&str>,
    settings: ConnectionSettings,
    budget: Arc<MemoryBudget>,
) -> Fixture {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap())
        .await
        .unwrap();
    let (stream, _) = listener.accept().await.unwrap();
    socket2::SockRef::from(&stream)
        .set_send_buffer_size(64 << 10)
        .unwrap();
    let gate = Arc::new(Notify::new());
    let calls = Arc::new(AtomicUsize::new(0));
    let echo = Echo {
        gate: Arc::clone(&gate),
        calls: Arc::clone(&calls),
        budget: Arc::clone(&budget),
        tenant: tenant.map(Tenant::named),
        last_api: None,
    };
    let metrics = Arc::new(GatewayMetrics::new(Vec::new(), []));
    let shutdown = CancellationToken::new();
    let stop = shutdown.clone();
    let connection = Connection::new(
        Stream::Plain(stream),
        echo,
        settings,
        Arc::clone(&metrics),
        budget,
        stop,
    );
    let tasks = tokio_util::task::TaskTracker::new();
    let served = tasks.spawn(connection.run());
    Fixture {
        client,
        gate,
        calls,
        shutdown,
        metrics,
        served,
    }
}

impl Fixture {
    async fn send(&mut self, body: &[u8]) {
        let mut frame = BytesMut::new();
        frame.put_u32(u32::try_from(body.len()).unwrap());
        frame.put(body);
        self.client.write_all(&frame).await.unwrap();
    }

    async fn receive(&mut self) -> Vec<u8> {
        let len = usize::try_from(self.client.read_u32().await.unwrap()).unwrap();
        let mut body = vec![0; len];
        self.client.read_exact(&mut body).await.unwrap();
        body
    }

    async fn calls_reach(&self, count: usize) {
        while self.calls.load(Relaxed) < count {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

#[tokio::test]
async fn responses_leave_in_request_order_and_later_requests_are_admitted_meanwhile() {
    let mut fixture = fixture(settings(), None).await;
    for body in [&b"w1"[..], b"2", b"n3", b"4"] {
        fixture.send(body).await;
    }
    fixture.calls_reach(4).await;
    fixture.gate.notify_one();
    for body in [&b"w1"[..], b"2", b"4"] {
        assert_eq!(fixture.receive().await, body);
    }
}

#[tokio::test]
async fn a_request_in_a_long_admission_is_dropped_when_its_client_disconnects() {
    let mut fixture = fixture(settings(), None).await;
    fixture.send(b"a1").await;
    fixture.calls_reach(1).await;
    fixture.send(b"2").await;
    drop(fixture.client);
    let closed = tokio::time::timeout(Duration::from_secs(60), fixture.served).await;
    assert!(matches!(closed, Ok(Ok(Closed::ByPeer))));
    assert_eq!(fixture.calls.load(Relaxed), 1);
}

#[tokio::test]
async fn a_client_that_leaves_cancels_its_fetch() {
    let settings = ConnectionSettings {
        drain_limit: Duration::from_secs(600),
        ..settings()
    };
    let mut fixture = fixture(settings, None).await;
    fixture.send(b"w fetch").await;
    drop(fixture.client);
    let closed = tokio::time::timeout(Duration::from_secs(20), fixture.served).await;
    assert!(matches!(closed, Ok(Ok(Closed::ByPeer))));
}

#[tokio::test]
async fn a_close_is_noticed_behind_a_full_pipeline() {
    let mut fixture = fixture(settings(), None).await;
    for _ in 0..6 {
        fixture.send(b"w fetch").await;
    }
    fixture.calls_reach(4).await;
    drop(fixture.client);
    let closed = tokio::time::timeout(Duration::from_secs(20), fixture.served).await;
    assert!(matches!(closed, Ok(Ok(Closed::ByPeer))));
}

#[tokio::test]
async fn a_frozen_client_or_an_endless_wait_keeps_a_connection_until_the_idle_limit() {
    let idle_limit = Duration::from_millis(300);
    let quick = ConnectionSettings {
        idle_limit: Some(idle_limit),
        stall_limit: Duration::from_millis(40),
        wait_limit: Duration::from_millis(40),
        ..settings()
    };
    // Half of a request, a response that is not read, and a request that waits.
    for sent in [&b"\0\0\0\x09half"[..], b"\0\0\0\x01e", b"\0\0\0\x01w"] {
        let began = Instant::now();
        let mut fixture = fixture(quick.clone(), None).await;
        fixture.client.write_all(sent).await.unwrap();
        let closed = tokio::time::timeout(Duration::from_secs(20), fixture.served).await;
        assert!(closed.is_ok() && began.elapsed() >= idle_limit, "{sent:?}");
    }
}

#[tokio::test]
async fn in_flight_requests_are_limited() {
    let mut fixture = fixture(settings(), None).await;
    for body in [&b"w1"[..], b"2", b"3", b"4", b"5"] {
        fixture.send(body).await;
    }
    fixture.calls_reach(4).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(fixture.calls.load(Relaxed), 4);
    fixture.gate.notify_one();
    for body in [&b"w1"[..], b"2", b"3", b"4", b"5"] {
        assert_eq!(fixture.receive().await, body);
    }
}

#[tokio::test]
async fn a_request_is_not_read_until_the_previous_request_is_admitted() {
    let mut fixture = fixture(settings(), None).await;
    fixture.send(b"a1").await;
    fixture.send(b"2").await;
    fixture.calls_reach(1).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(fixture.calls.load(Relaxed), 1);
    fixture.gate.notify_one();
    assert_eq!(fixture.receive().await, b"a1");
    assert_eq!(fixture.receive().await, b"2");
}

#[tokio::test]
async fn large_and_small_frames_are_echoed_intact() {
    let mut fixture = fixture(settings(), None).await;
    let large: Vec<u8> = (0..900_000u32).map(|i| i.to_le_bytes()[0] | 0x80).collect();
    for _ in 0..3 {
        fixture.send(&large).await;
        assert!(fixture.receive().await == large);
        for round in 0..100u8 {
            fixture.send(&[round | 0x80, 1, 2]).await;
        }
        for round in 0..100u8 {
            assert_eq!(fixture.receive().await, [round | 0x80, 1, 2]);
        }
    }
    assert!(fixture.metrics.snapshot().bytes_written > 2_700_000);
}

#[tokio::test]
async fn invalid_frames_rejections_and_handler_errors_close_the_connection() {
    for (bytes, expected) in [
        (&b"\x7f\xff\xff\xff"[..], "frame"),
        (b"\xff\xff\xff\xff", "frame"),
        (b"\0\0\0\x01!", "unsupported"),
        (b"\0\0\0\x01x", "handler"),
    ] {
        let mut fixture = fixture(settings(), None).await;
        fixture.client.write_all(bytes).await.unwrap();
        let closed = fixture.served.await.unwrap().to_string();
        assert!(closed.contains(expected), "{closed}");
        assert_eq!(fixture.client.read(&mut [0; 1]).await.unwrap_or(0), 0);
    }
}

#[tokio::test]
async fn in_flight_requests_complete_after_a_disconnect() {
    let mut fixture = fixture(settings(), None).await;
    fixture.send(b"w1").await;
    fixture.calls_reach(1).await;
    let Fixture {
        client,
        gate,
        served,
        ..
    } = fixture;
    drop(client);
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert!(!served.is_finished());
    gate.notify_one();
    assert!(matches!(served.await.unwrap(), Closed::ByPeer));
}

#[tokio::test]
async fn shutdown_completes_only_in_flight_requests() {
    let mut fixture = fixture(settings(), None).await;
    fixture.send(b"w1").await;
    fixture.calls_reach(1).await;
    fixture.shutdown.cancel();
    tokio::time::sleep(Duration::from_millis(20)).await;
    fixture.send(b"2").await;
    fixture.gate.notify_one();
    assert_eq!(fixture.receive().await, b"w1");
    assert!(matches!(fixture.served.await.unwrap(), Closed::Stopping));
    assert_eq!(fixture.calls.load(Relaxed), 1);
}

#[tokio::test]
async fn idle_and_stalled_connections_are_closed() {
    let quick = ConnectionSettings {
        idle_limit: Some(Duration::from_millis(80)),
        stall_limit: Duration::from_millis(160),
        ..settings()
    };
    let idle = fixture(quick.clone(), None).await;
    assert!(matches!(idle.served.await.unwrap(), Closed::Idle));
    let no_idle = ConnectionSettings {
        idle_limit: None,
        ..quick
    };
    let mut slow = fixture(no_idle.clone(), None).await;
    slow.client.write_all(b"\0\0\0\x09half").await.unwrap();
    assert!(matches!(slow.served.await.unwrap(), Closed::Stalled));
    // A connection with a pending long poll is neither idle nor stalled.
    let mut waiting = fixture(no_idle, None).await;
    waiting.send(b"w1").await;
    tokio::time::sleep(Duration::from_millis(400)).await;
    waiting.gate.notify_one();
    assert_eq!(waiting.receive().await, b"w1");
}

/// A frame has a deadline even if the client keeps sending single bytes.
#[tokio::test]
async fn a_frame_that_trickles_is_closed_at_its_deadline() {
    let quick = ConnectionSettings {
        idle_limit: None,
        stall_limit: Duration::from_millis(200),
        ..settings()
    };
    let mut slow = fixture(quick, None).await;
    slow.client.write_all(b"\0\0\x10\0").await.unwrap();
    let started = Instant::now();
    while !slow.served.is_finished() && started.elapsed() < Duration::from_secs(5) {
        let _ = slow.client.write_all(b"x").await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(matches!(slow.served.await.unwrap(), Closed::Stalled));
}

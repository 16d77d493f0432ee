//! Tests of connection handling against an echo service.

use std::sync::atomic::AtomicUsize;

use bytes::{BufMut, Bytes};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::Notify,
};

use super::*;
use crate::outbox::File;

/// A service that echoes frames. The first byte selects a behaviour: `w` waits for the gate, `x`
/// closes, `!` is rejected, `n` gets no response, `a` delays admission, and `p` waits for the gate
/// or for memory contention.
struct Echo {
    gate: Arc<Notify>,
    calls: Arc<AtomicUsize>,
    budget: MemoryBudget,
}

impl Service for Echo {
    type File = File;

    /// Reports a decoded size of 1000 times the frame size for frames that start with `d`.
    fn decoded_bytes_max(&self, frame: &BytesMut) -> usize {
        frame.len()
            * if frame.first() == Some(&b'd') {
                1000
            } else {
                1
            }
    }

    fn call(&mut self, frame: BytesMut) -> Call<File> {
        self.calls.fetch_add(1, Relaxed);
        let (first, gate) = (frame.first().copied(), Arc::clone(&self.gate));
        let budget = self.budget.clone();
        let mut response = BytesMut::new();
        response.put_u32(u32::try_from(frame.len()).unwrap());
        response.put(frame);
        let response = response.freeze();
        let echo = |response: Bytes| -> BoxFuture<'static, Response<File>> {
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
            Some(b'a') => Call::Admitting(Box::new(move |permit| {
                Box::pin(async move {
                    gate.notified().await;
                    let response = echo(response);
                    Admitted { response, permit }
                })
            })),
            Some(b'p') => Call::Admitted(Box::pin(async move {
                tokio::select! {
                    () = gate.notified() => {}
                    () = budget.contended() => {}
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
        drain_limit: Duration::from_secs(2),
    }
}

async fn fixture(settings: ConnectionSettings, budget: Option<MemoryBudget>) -> Fixture {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap())
        .await
        .unwrap();
    let (stream, _) = listener.accept().await.unwrap();
    let (gate, calls) = (Arc::new(Notify::new()), Arc::new(AtomicUsize::new(0)));
    let echo = Echo {
        gate: Arc::clone(&gate),
        calls: Arc::clone(&calls),
        budget: budget.clone().unwrap_or_else(|| MemoryBudget::new(0)),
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
async fn the_next_request_waits_for_the_admission_of_the_one_before() {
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
async fn an_exhausted_budget_pauses_reading_until_a_request_completes() {
    let budget = MemoryBudget::new(1024);
    let mut fixture = fixture(settings(), Some(budget.clone())).await;
    fixture.send(&[b'w'; 1500]).await;
    fixture.send(b"2").await;
    fixture.calls_reach(1).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(
        (fixture.calls.load(Relaxed), budget.available_bytes()),
        (1, 0)
    );
    fixture.gate.notify_one();
    assert_eq!(fixture.receive().await.len(), 1500);
    assert_eq!(fixture.receive().await, b"2");
    assert_eq!(budget.available_bytes(), 2048);
}

/// partially received frames count against the memory budget and cannot deadlock.
#[tokio::test]
async fn unfinished_frames_are_bounded_by_the_budget_and_finish_one_after_another() {
    const FRAME_BYTES: usize = 900 << 10;
    let budget = MemoryBudget::new(1 << 20);
    let mut fixtures = Vec::new();
    for _ in 0..4 {
        fixtures.push(fixture(settings(), Some(budget.clone())).await);
    }
    // Send only the first 200 KiB of each frame, so that all frames hold memory while incomplete.
    let mut rests = Vec::new();
    for Fixture { client, .. } in &mut fixtures {
        let mut frame = BytesMut::new();
        frame.put_u32(u32::try_from(FRAME_BYTES).unwrap());
        frame.resize(4 + FRAME_BYTES, b'f');
        let rest = frame.split_off(200 << 10);
        client.write_all(&frame).await.unwrap();
        rests.push(rest);
    }
    let (mut half, deadline) = (0, Instant::now() + Duration::from_secs(5));
    while half < 2 && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(5)).await;
        half = (1 << 20) / budget.available_bytes().max(1);
    }
    assert!(
        half >= 2,
        "partial frames must be charged: {}",
        budget.available_bytes()
    );
    let finish = fixtures
        .iter_mut()
        .zip(rests)
        .map(|(fixture, rest)| async move {
            let (mut read, mut write) = fixture.client.split();
            let echoed = async {
                let mut body = vec![0; 4 + FRAME_BYTES];
                read.read_exact(&mut body).await.unwrap();
            };
            let (written, ()) = tokio::join!(write.write_all(&rest), echoed);
            written.unwrap();
        });
    let all = futures::future::join_all(finish);
    tokio::time::timeout(Duration::from_secs(10), all)
        .await
        .expect("partial frames must not deadlock");
    assert_eq!(budget.available_bytes(), (1 << 20) + 1024);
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

/// a frame has a deadline even if the client keeps sending single bytes.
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

/// clients that send large frames slowly do not starve small requests.
#[tokio::test]
async fn slow_large_frames_do_not_starve_small_ones() {
    let budget = MemoryBudget::new(1 << 20);
    let mut slow = Vec::new();
    for _ in 0..6 {
        let mut fixture = fixture(settings(), Some(budget.clone())).await;
        let mut partial = BytesMut::new();
        partial.put_u32(1_000_000);
        partial.resize(600 << 10, b'f');
        let sent = fixture.client.write_all(&partial);
        let _ = tokio::time::timeout(Duration::from_millis(200), sent).await;
        slow.push(fixture);
    }
    let mut small = fixture(settings(), Some(budget)).await;
    for _ in 0..20 {
        small.send(&[b'2'; 2000]).await;
        let response = tokio::time::timeout(Duration::from_secs(5), small.receive());
        assert_eq!(response.await.expect("small request starved").len(), 2000);
    }
}

/// the decoded size is charged to the budget, and frames waiting to be decoded cannot
/// deadlock.
#[tokio::test]
async fn the_decoded_form_is_charged_and_cannot_block_itself() {
    let budget = MemoryBudget::new(1 << 20);
    let mut fixture = fixture(settings(), Some(budget.clone())).await;
    fixture.send(b"w1").await;
    fixture.calls_reach(1).await;
    fixture.send(&[b'd'; 500]).await;
    fixture.calls_reach(2).await;
    assert!(
        budget.available_bytes() < (1 << 20) - 480 * 1000,
        "{} are left",
        budget.available_bytes()
    );
    fixture.gate.notify_one();
    fixture.receive().await;
    fixture.receive().await;
    // The decoded size of each of these frames exceeds the entire memory budget.
    let mut fixtures = Vec::new();
    for _ in 0..3 {
        fixtures.push(self::fixture(settings(), Some(budget.clone())).await);
    }
    let large = fixtures.iter_mut().map(|fixture| async move {
        fixture.send(&[b'd'; 200_000]).await;
        fixture.receive().await.len()
    });
    let all = futures::future::join_all(large);
    let all = tokio::time::timeout(Duration::from_secs(10), all).await;
    assert_eq!(all.expect("decoding deadlocked"), [200_000; 3]);
    assert_eq!(budget.available_bytes(), (1 << 20) + 1024);
}

/// a read buffer sized after the previous large frame is charged when it is allocated.
#[tokio::test]
async fn a_large_first_read_is_charged() {
    let budget = MemoryBudget::new(4 << 20);
    let mut fixture = fixture(settings(), Some(budget.clone())).await;
    let whole = budget.available_bytes();
    fixture.send(&vec![b'f'; 900_000]).await;
    fixture.receive().await;
    fixture.client.write_all(b"\0").await.unwrap();
    let deadline = Instant::now() + Duration::from_secs(5);
    while budget.available_bytes() == whole && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!(budget.available_bytes() <= whole - 800_000);
    fixture.client.write_all(b"\0\0\x02zz").await.unwrap();
    fixture.receive().await;
    assert_eq!(budget.available_bytes(), whole);
}

/// long-running large requests never block small ones, and time out if they block large ones.
#[tokio::test]
async fn large_long_polls_do_not_starve_other_requests() {
    let budget = MemoryBudget::new(1 << 20);
    let mut holders = Vec::new();
    for _ in 0..4 {
        let short_timeout = ConnectionSettings {
            stall_limit: Duration::from_millis(500),
            ..settings()
        };
        let mut fixture = fixture(short_timeout, Some(budget.clone())).await;
        let sent = fixture.send(&[b'w'; 400 << 10]);
        let _ = tokio::time::timeout(Duration::from_millis(100), sent).await;
        holders.push(fixture);
    }
    let mut small = fixture(settings(), Some(budget.clone())).await;
    for _ in 0..20 {
        small.send(&[b'2'; 2000]).await;
        let response = tokio::time::timeout(Duration::from_millis(200), small.receive());
        assert_eq!(response.await.expect("small request starved").len(), 2000);
    }
    let mut large = fixture(settings(), Some(budget)).await;
    large.send(&[b'f'; 500 << 10]).await;
    let response = tokio::time::timeout(Duration::from_secs(10), large.receive());
    assert_eq!(
        response.await.expect("large request starved").len(),
        500 << 10
    );
}

/// small long polls complete early when another request is waiting for memory.
#[tokio::test]
async fn small_long_polls_do_not_starve_other_requests() {
    let budget = MemoryBudget::new(1 << 20);
    let mut holders = Vec::new();
    for number in 0..17 {
        if number % 4 == 0 {
            holders.push(fixture(settings(), Some(budget.clone())).await);
        }
        let fixture = holders.last_mut().unwrap();
        fixture.send(&[b'p'; 60 << 10]).await;
    }
    while budget.available_bytes() > 10 << 10 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let mut other = fixture(settings(), Some(budget)).await;
    other.send(&[b'2'; 50 << 10]).await;
    let response = tokio::time::timeout(Duration::from_secs(5), other.receive());
    assert_eq!(
        response.await.expect("long polls must yield").len(),
        50 << 10
    );
}

//! Tests of the gate over loopback sockets.

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::oneshot::error::TryRecvError,
};

use ottla_security::SecurityProtocol;

use super::*;
use crate::login::PREFACE;

const TIMEOUT: Duration = Duration::from_millis(500);
const LOGIN: &[u8] = b"M\0\x05PLAINS\0\x08\0node\0pw";

fn gate(protocol: SecurityProtocol, connections_max: usize) -> Gate {
    let jaas = "org.apache.kafka.common.security.plain.PlainLoginModule required user_node=\"pw\";";
    let properties = [
        ("ottla.login.timeout.ms", "500"),
        ("connection.failed.authentication.delay.ms", "0"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.a.plain.sasl.jaas.config", jaas),
    ];
    let security = ListenerSecurity::new(&properties.into_iter().collect(), "A", protocol);
    Gate::new(Arc::new(security.unwrap()), None, connections_max)
}

/// Sends `bytes`, and an end of stream if `close` is set. Returns both ends if the gate admits
/// them.
async fn attempt(gate: &Gate, bytes: &[u8], close: bool) -> Option<(Connection, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap())
        .await
        .unwrap();
    client.write_all(bytes).await.unwrap();
    if close {
        client.shutdown().await.unwrap();
    }
    let mut admitted = gate.clone().accept(listener);
    let mut response = Vec::new();
    tokio::select! {
        connection = admitted.next() => Some((connection?, client)),
        _ = client.read_to_end(&mut response) => None,
    }
}

#[tokio::test]
async fn accept_errors_back_off() {
    let failing = futures::stream::iter((0..4).map(|_| Err::<(), _>(io::ErrorKind::Other.into())));
    let began = tokio::time::Instant::now();
    assert_eq!(with_backoff(failing).count().await, 0);
    assert!(began.elapsed() >= 4 * PAUSE);
}

#[tokio::test]
async fn a_client_without_a_preface_is_disconnected() {
    let gate = gate(SecurityProtocol::Plaintext, 1);
    assert!(attempt(&gate, b"", false).await.is_none());
    assert!(attempt(&gate, &PREFACE[..12], false).await.is_none());
    let (mut connection, _client) = attempt(&gate, PREFACE, false).await.unwrap();
    let mut replayed = [0; PREFACE.len()];
    connection.read_exact(&mut replayed).await.unwrap();
    assert_eq!(&replayed, PREFACE);
    assert!(timeout(2 * TIMEOUT, connection.read_u8()).await.is_err());
}

#[tokio::test]
async fn no_truncated_or_altered_login_is_admitted() {
    let gate = gate(SecurityProtocol::SaslPlaintext, 1);
    let valid = [PREFACE, LOGIN, PREFACE].concat();
    assert!(attempt(&gate, &valid, true).await.is_some());
    for position in 0..valid.len() {
        assert!(attempt(&gate, &valid[..position], true).await.is_none());
        for mask in [1, 0x80] {
            let mut altered = valid.clone();
            altered[position] ^= mask;
            assert!(attempt(&gate, &altered, true).await.is_none(), "{position}");
        }
    }
}

#[tokio::test]
async fn established_connections_are_limited() {
    let gate = gate(SecurityProtocol::Plaintext, 1);
    let first = attempt(&gate, PREFACE, false).await.unwrap();
    assert!(attempt(&gate, PREFACE, false).await.is_none());
    drop(first);
    assert!(attempt(&gate, PREFACE, false).await.is_some());
}

#[test]
fn a_flood_of_handshakes_evicts_only_those_from_the_same_address() {
    let mut pending = Pending::default();
    let mut node = pending.register([10, 0, 0, 1].into());
    let mut flood: Vec<_> = (0..PENDING_MAX)
        .map(|_| pending.register([10, 0, 0, 2].into()))
        .collect();
    assert_eq!(node.try_recv(), Err(TryRecvError::Empty));
    assert_eq!(flood[0].try_recv(), Err(TryRecvError::Closed));
    assert_eq!(flood[1].try_recv(), Err(TryRecvError::Empty));
    assert_eq!(pending.usage().refusals, 1);
}

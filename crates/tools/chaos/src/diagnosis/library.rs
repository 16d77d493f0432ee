//! What differs between client libraries, above all how they spell the settings that findings
//! recommend.

use crate::history::Peer;

/// How one client library spells the settings that findings recommend. Each text has the
/// recommended value, or only the name if the value depends on the application.
#[derive(PartialEq, Eq)]
pub(super) struct Settings {
    pub acks_all: &'static str,
    pub idempotence: &'static str,
    pub delivery_timeout: &'static str,
    pub request_timeout: &'static str,
    pub session_timeout: &'static str,
    pub read_committed: &'static str,
    pub reset_earliest: &'static str,
}

pub(super) const JAVA: Settings = Settings {
    acks_all: "acks=all",
    idempotence: "enable.idempotence=true",
    delivery_timeout: "delivery.timeout.ms (and retries)",
    request_timeout: "request.timeout.ms, for example to 5000",
    session_timeout: "session.timeout.ms",
    read_committed: "isolation.level=read_committed",
    reset_earliest: "auto.offset.reset=earliest",
};

const LIBRDKAFKA: Settings = Settings {
    request_timeout: "socket.timeout.ms, for example to 5000",
    ..JAVA
};

const KAFKA_PYTHON: Settings = Settings {
    acks_all: "acks='all'",
    idempotence: "enable_idempotence=True",
    delivery_timeout: "delivery_timeout_ms (and retries)",
    request_timeout: "request_timeout_ms, for example to 5000 (a group member needs it above session_timeout_ms)",
    session_timeout: "session_timeout_ms",
    read_committed: "isolation_level='read_committed'",
    reset_earliest: "auto_offset_reset='earliest'",
};

const AIOKAFKA: Settings = Settings {
    delivery_timeout: "request_timeout_ms",
    request_timeout: "request_timeout_ms, for example to 5000 (a producer also gives up after that long without a leader)",
    ..KAFKA_PYTHON
};

const SARAMA: Settings = Settings {
    acks_all: "Producer.RequiredAcks = sarama.WaitForAll",
    idempotence: "Producer.Idempotent = true, with Net.MaxOpenRequests = 1",
    delivery_timeout: "Producer.Retry.Max (and Producer.Retry.Backoff)",
    request_timeout: "Net.ReadTimeout, for example to 5 s (a group member needs it above the length of a rebalance)",
    session_timeout: "Consumer.Group.Session.Timeout",
    read_committed: "Consumer.IsolationLevel = sarama.ReadCommitted",
    reset_earliest: "Consumer.Offsets.Initial = sarama.OffsetOldest",
};

const FRANZ_GO: Settings = Settings {
    acks_all: "kgo.RequiredAcks(kgo.AllISRAcks())",
    idempotence: "idempotence back to its default: remove kgo.DisableIdempotentWrite()",
    delivery_timeout: "kgo.RecordDeliveryTimeout (and kgo.RecordRetries)",
    request_timeout: "kgo.RequestTimeoutOverhead and kgo.ProduceRequestTimeout, which add up, for example to 3 s each",
    session_timeout: "kgo.SessionTimeout",
    read_committed: "kgo.FetchIsolationLevel(kgo.ReadCommitted())",
    reset_earliest: "kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())",
};

const KAFKAJS: Settings = Settings {
    acks_all: "acks: -1 in send()",
    idempotence: "idempotent: true, with maxInFlightRequests: 1",
    delivery_timeout: "retry.retries",
    request_timeout: "requestTimeout, for example to 5000 (before version 2.0 it needs enforceRequestTimeout: true)",
    session_timeout: "sessionTimeout",
    read_committed: "readUncommitted: false",
    reset_earliest: "fromBeginning: true in subscribe()",
};

/// Recognizes a library by a substring of the software name that it reports (KIP-511), or else of
/// its default `client.id`.
const LIBRARIES: [(&str, &Settings); 8] = [
    ("apache-kafka-java", &JAVA),
    ("rdkafka", &LIBRDKAFKA),
    ("confluent-kafka", &LIBRDKAFKA),
    ("kafka-python", &KAFKA_PYTHON),
    ("aiokafka", &AIOKAFKA),
    ("sarama", &SARAMA),
    ("kgo", &FRANZ_GO),
    ("kafkajs", &KAFKAJS),
];

/// Returns whether the client's library fails a transaction that has a rejected write, and leaves
/// the abort and the rewind to the application. Kafka Streams decides that itself, and kafka-python
/// 3.0.12 and aiokafka 0.14.0 commit the rest unless the caller checks each send.
pub(crate) fn leaves_aborts_to_application(peer: &Peer) -> bool {
    !peer.transactional_ids.is_empty()
        && !peer.id.contains("StreamThread")
        && settings(peer).is_some_and(|settings| [JAVA, LIBRDKAFKA].contains(settings))
}

/// Returns whether the client is a transactional producer of librdkafka. Version 2.16 of that
/// library can hang in a way that no application can handle (librdkafka#5511).
pub(crate) fn can_hang(peer: &Peer) -> bool {
    !peer.transactional_ids.is_empty() && settings(peer) == Some(&LIBRDKAFKA)
}

pub(super) fn settings(peer: &Peer) -> Option<&'static Settings> {
    let name = peer.software.as_ref().map_or(&peer.id, |(name, _)| name);
    let known = LIBRARIES.iter().find(|(part, _)| name.contains(part));
    known.map(|(_, settings)| *settings)
}

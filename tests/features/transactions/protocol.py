"""Schemas and error codes of the transaction APIs, and of the other requests that the tests need."""

from enum import IntEnum
from typing import NamedTuple

from protocol.contract.codec import Api
from protocol.contract.codec import Field as F


class Code(IntEnum):
    """Kafka's error codes."""

    NONE = 0
    UNKNOWN_TOPIC_OR_PARTITION = 3
    LEADER_NOT_AVAILABLE = 5
    NOT_LEADER_OR_FOLLOWER = 6
    REQUEST_TIMED_OUT = 7
    OFFSET_METADATA_TOO_LARGE = 12
    COORDINATOR_LOAD_IN_PROGRESS = 14
    COORDINATOR_NOT_AVAILABLE = 15
    NOT_COORDINATOR = 16
    INVALID_TOPIC_EXCEPTION = 17
    NOT_ENOUGH_REPLICAS = 19
    ILLEGAL_GENERATION = 22
    UNKNOWN_MEMBER_ID = 25
    INVALID_REQUEST = 42
    OUT_OF_ORDER_SEQUENCE_NUMBER = 45
    INVALID_PRODUCER_EPOCH = 47
    INVALID_TXN_STATE = 48
    INVALID_PRODUCER_ID_MAPPING = 49
    INVALID_TRANSACTION_TIMEOUT = 50
    CONCURRENT_TRANSACTIONS = 51
    TRANSACTION_COORDINATOR_FENCED = 52
    TRANSACTIONAL_ID_AUTHORIZATION_FAILED = 53
    OPERATION_NOT_ATTEMPTED = 55
    OFFSET_NOT_AVAILABLE = 78
    FENCED_INSTANCE_ID = 82
    UNSTABLE_OFFSET_COMMIT = 88
    PRODUCER_FENCED = 90
    TRANSACTIONAL_ID_NOT_FOUND = 105
    TRANSACTION_ABORTABLE = 120
    INVALID_REGULAR_EXPRESSION = 128


class Versions(NamedTuple):
    """The request versions of one producer. They select the transaction protocol version (KIP-890)."""

    init: int
    add_partitions: int
    add_offsets: int
    produce: int
    offset_commit: int
    end: int


V1 = Versions(init=5, add_partitions=3, add_offsets=4, produce=11, offset_commit=4, end=4)
V2 = V1._replace(produce=12, offset_commit=5, end=5)

_THROTTLE, _ERROR, _INDEX = F("throttle", "i32"), F("error", "i16"), F("index", "i32")
_ID = F("transactional_id", "str")
_PRODUCER = [F("producer_id", "i64"), F("epoch", "i16")]


def _topics(*partition: F | str) -> F:
    return F("topics", [F("name", "str"), F("partitions", list(partition))])


INIT_PRODUCER_ID = Api(
    22, 2, [_ID, F("timeout", "i32"), F("producer_id", "i64", 3), F("epoch", "i16", 3)], [_THROTTLE, _ERROR, *_PRODUCER]
)
ADD_PARTITIONS = Api(24, 3, [_ID, *_PRODUCER, _topics("i32")], [_THROTTLE, _topics(_INDEX, _ERROR)])
ADD_OFFSETS = Api(25, 3, [_ID, *_PRODUCER, F("group", "str")], [_THROTTLE, _ERROR])
END_TXN = Api(
    26, 3, [_ID, *_PRODUCER, F("commit", "bool")], [_THROTTLE, _ERROR, F("producer_id", "i64", 5), F("epoch", "i16", 5)]
)
WRITE_MARKERS = Api(
    27, 1,
    [F("markers", [*_PRODUCER, F("commit", "bool"), _topics("i32"), F("coordinator_epoch", "i32")])],
    [F("markers", [F("producer_id", "i64"), _topics(_INDEX, _ERROR)])],
)
TXN_OFFSET_COMMIT = Api(
    28, 3,
    [
        _ID, F("group", "str"), *_PRODUCER, F("generation", "i32", 3), F("member", "str", 3), F("instance", "str", 3),
        _topics(_INDEX, F("offset", "i64"), F("leader_epoch", "i32", 2), F("metadata", "str")),
    ],
    [_THROTTLE, _topics(_INDEX, _ERROR)],
)
DESCRIBE_PRODUCERS = Api(
    61, 0, [_topics("i32")],
    [_THROTTLE, _topics(_INDEX, _ERROR, F("message", "str"), F("producers", [
        F("producer_id", "i64"), F("epoch", "i32"), F("last_sequence", "i32"), F("last_timestamp", "i64"),
        F("coordinator_epoch", "i32"), F("start_offset", "i64"),
    ]))],
)
DESCRIBE_TRANSACTIONS = Api(
    65, 0, [F("ids", ["str"])],
    [_THROTTLE, F("transactions", [
        _ERROR, _ID, F("state", "str"), F("timeout", "i32"), F("start_time", "i64"), *_PRODUCER, _topics("i32"),
    ])],
)
LIST_TRANSACTIONS = Api(
    66, 0, [F("states", ["str"]), F("producer_ids", ["i64"]), F("duration", "i64", 1), F("pattern", "str", 2)],
    [
        _THROTTLE, _ERROR, F("unknown_states", ["str"]),
        F("transactions", [_ID, F("producer_id", "i64"), F("state", "str")]),
    ],
)
#: Versions 3 to 12.
PRODUCE = Api(
    0, 9, [_ID, F("acks", "i16"), F("timeout", "i32"), _topics(_INDEX, F("records", "bytes"))],
    [
        _topics(
            _INDEX, _ERROR, F("offset", "i64"), F("append_time", "i64"), F("log_start", "i64", 5),
            F("record_errors", [_INDEX, F("message", "str")], 8), F("message", "str", 8),
        ),
        _THROTTLE,
    ],
    tagged=True,
)
#: Version 4.
FETCH = Api(
    1, 12,
    [
        F("replica", "i32"), F("wait_ms", "i32"), F("min_bytes", "i32"), F("max_bytes", "i32"), F("committed", "bool"),
        _topics(_INDEX, F("offset", "i64"), F("max_bytes", "i32")),
    ],
    [_THROTTLE, _topics(
        _INDEX, _ERROR, F("high_watermark", "i64"), F("last_stable", "i64"),
        F("aborted", [F("producer_id", "i64"), F("first_offset", "i64")]), F("records", "bytes"),
    )],
)
#: Versions 4 to 9.
LIST_OFFSETS = Api(
    2, 6, [F("replica", "i32"), F("committed", "bool"), _topics(_INDEX, F("epoch", "i32"), F("timestamp", "i64"))],
    [_THROTTLE, _topics(_INDEX, _ERROR, F("timestamp", "i64"), F("offset", "i64"), F("epoch", "i32"))],
)
DELETE_RECORDS = Api(
    21, 2, [_topics(_INDEX, F("offset", "i64")), F("timeout", "i32")],
    [_THROTTLE, _topics(_INDEX, F("log_start", "i64"), _ERROR)],
)

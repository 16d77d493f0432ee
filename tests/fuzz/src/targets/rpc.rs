//! Fuzzes protobuf decoding of inter-node messages and their conversion to domain types (guarantee
//! `access-control`).

use futures::FutureExt as _;
use prost::Message;

use ottla_rpc::{controller, convert, raft, replication};

use crate::allocations::within;

/// Runs one input. The first byte selects the message type; the rest is the protobuf message.
/// The whole input is also read as the SASL login of a node.
pub fn run(input: &[u8]) {
    login(input);
    let Some((&selector, body)) = input.split_first() else {
        return;
    };
    match selector % 12 {
        0 => {
            let message = round_trip::<replication::FollowerMessage>(body);
            drop(message.progress());
            for subscribe in message.subscribe {
                convert(&subscribe.topic_id, subscribe.partition);
            }
        }
        1 => {
            let message = round_trip::<replication::LeaderMessage>(body);
            drop(message.entries());
            for frame in message.frames {
                convert(&frame.topic_id, frame.partition);
            }
        }
        2 => drop(round_trip::<controller::ExecuteRequest>(body)),
        3 => drop(round_trip::<controller::ExecuteReply>(body)),
        4 => {
            let heartbeat = round_trip::<controller::Heartbeat>(body);
            let _ = convert::uuid(&heartbeat.incarnation, "incarnation");
        }
        5 => drop(round_trip::<controller::HeartbeatReply>(body)),
        6 => drop(round_trip::<controller::SubscribeRequest>(body)),
        7 => drop(round_trip::<controller::MetadataUpdate>(body)),
        8 => drop(round_trip::<controller::DescribeQuorumReply>(body)),
        9 => drop(round_trip::<raft::IdentifyRequest>(body)),
        10 => drop(round_trip::<raft::IdentifyReply>(body)),
        _ => drop(round_trip::<raft::RaftMessage>(body)),
    }
}

fn login(mut input: &[u8]) {
    let bytes = input.len();
    let read = within(3 * bytes + (512 << 10), || {
        ottla_rpc::receive_login(&mut input).now_or_never()
    });
    if let Ok((mechanism, message)) = read.expect("a slice never blocks") {
        // The preface and two frame headers take 30 bytes.
        assert_eq!(30 + mechanism.len() + message.len() + input.len(), bytes);
    }
}

/// Returns a valid login.
#[must_use]
pub fn login_seed() -> (String, Vec<u8>) {
    let login = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nM\0\x05PLAINS\0\x04\0a\0b";
    ("login".to_owned(), login.to_vec())
}

fn convert(topic_id: &[u8], partition: i32) {
    if let Ok(id) = convert::partition_id(topic_id, partition) {
        assert_eq!(id.topic_id.uuid().as_bytes(), topic_id);
        assert!(id.partition.get() == partition && partition >= 0);
    }
}

fn round_trip<M: Message + Default + PartialEq>(body: &[u8]) -> M {
    // A 2-byte empty element decodes to a few hundred bytes, and vectors grow by doubling.
    let decoded = within(512 * body.len() + 4096, || M::decode(body));
    let Ok(message) = decoded else {
        return M::default();
    };
    let again = M::decode(&message.encode_to_vec()[..]).expect("decode the re-encoded value");
    assert!(again == message, "the round trip changed the message");
    message
}

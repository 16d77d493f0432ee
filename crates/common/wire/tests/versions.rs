//! Checks the schemas against the generated codecs for every version of every client API, and
//! checks that corrupt messages cause neither a panic nor an unbounded allocation.

use std::{
    io::Write,
    process::{Command, Stdio},
};

use bytes::{Bytes, BytesMut};
use ottla_wire::{
    Api, ApiVisitor, InvalidMessage, Message, Request, decode_embedded, decode_request,
    decode_response, encode_response,
    messages::*,
    testing::{UNKNOWN_TAG, all_versions, sample_request, sample_response},
};
use proptest::prelude::*;

/// A request or response of one API version.
#[derive(Clone, Copy, Debug)]
struct Case {
    api: Api,
    version: i16,
    is_response: bool,
}

fn cases() -> impl Iterator<Item = Case> {
    all_versions().flat_map(|(api, version)| {
        [false, true].map(|is_response| Case {
            api,
            version,
            is_response,
        })
    })
}

impl Case {
    fn sample(self, seed: u64) -> Bytes {
        if self.is_response {
            sample_response(self.api, self.version, seed)
        } else {
            sample_request(self.api, self.version, seed)
        }
    }

    fn decodes(self, body: Bytes) -> bool {
        if self.api == Api::Produce && !self.is_response {
            return ottla_wire::ProduceRequest::decode(body.into(), self.version).is_ok();
        }
        // In debug builds, the decoder asserts that no overlong length passes the bounds check.
        self.api.visit(Decode(self, body)).is_ok()
    }
}

fn decodes(api: Api, version: i16, body: Bytes) -> bool {
    let is_response = false;
    Case {
        api,
        version,
        is_response,
    }
    .decodes(body)
}

struct Decode(Case, Bytes);

impl ApiVisitor for Decode {
    type Output = Result<(), String>;

    fn visit<R: Request>(self) -> Self::Output {
        let Decode(case, body) = self;
        if case.is_response {
            decode_response::<R>(case.version, body).map_err(|error| error.to_string())?;
        } else {
            decode_request::<R>(case.version, body).map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

/// Decodes a message and returns its re-encoded bytes and its `Debug` output.
struct Reencode(Case, Bytes);

impl ApiVisitor for Reencode {
    type Output = (Bytes, String);

    fn visit<R: Request>(self) -> Self::Output {
        let Reencode(Case { version, .. }, body) = self;
        if !self.0.is_response {
            let request: R = decode_request(version, body).expect("decode request");
            return (encode(&request, version), format!("{request:?}"));
        }
        let response = decode_response::<R>(version, body).expect("decode response");
        let frame = encode_response(R::API, version, 0, &response).expect("encode response");
        (frame.slice(8..), format!("{response:?}"))
    }
}

fn encode(message: &impl Message, version: i16) -> Bytes {
    let mut body = BytesMut::new();
    message.encode(&mut body, version).expect("encode message");
    body.freeze()
}

#[test]
fn every_schema_round_trips_through_the_generated_codec() {
    for case in cases() {
        for seed in 0..20 {
            let body = case.sample(seed);
            assert!(case.decodes(body.clone()), "{case:?}");
            let (encoded, debug) = case.api.visit(Reencode(case, body.clone()));
            assert_eq!(encoded, body, "{case:?}");
            for tags in debug.split("unknown_tagged_fields: {").skip(1) {
                let expected = tags.starts_with('}') || tags.starts_with(&UNKNOWN_TAG.to_string());
                assert!(expected, "{case:?}: the decoder lacks a tag of the schema");
            }
        }
    }
}

/// Returns a message's input line for `Oracle.java`, and the output line according to our codecs.
struct OracleLines(Case, Bytes);

impl ApiVisitor for OracleLines {
    type Output = (String, String);

    fn visit<R: Request>(self) -> Self::Output {
        let OracleLines(
            Case {
                api,
                version,
                is_response,
            },
            sample,
        ) = self;
        let versions = [version, api.versions().max];
        let sample_bytes = sample.len();
        let (header, [same, newest]) = if is_response {
            let response = decode_response::<R>(version, sample).expect("decode response");
            (
                sample_bytes - encode(&response, version).len(),
                versions.map(|version| hex(&response, version)),
            )
        } else {
            let request: R = decode_request(version, sample).expect("decode request");
            (
                1 + usize::from(api.is_flexible(version)),
                versions.map(|version| hex(&request, version)),
            )
        };
        (
            format!("{} {version} {is_response} {same}\n", api.key()),
            format!("{header} {same} {newest}"),
        )
    }
}

fn hex(message: &impl Message, version: i16) -> String {
    let mut body = BytesMut::new();
    message
        .encode(&mut body, version)
        .map_or("rejected".to_owned(), |()| format!("{body:x}"))
}

/// Kafka 4 dropped old versions that Ottla keeps (KIP-896); `test_old_versions.py` checks those.
fn first_version_in_kafka(api: Api) -> i16 {
    match api {
        Api::OffsetCommit | Api::CreateTopics | Api::OffsetForLeaderEpoch => 2,
        Api::ListOffsets | Api::OffsetFetch | Api::DeleteTopics => 1,
        Api::DescribeAcls | Api::CreateAcls | Api::DeleteAcls => 1,
        Api::DescribeConfigs | Api::DescribeLogDirs => 1,
        _ => api.versions().min,
    }
}

#[test]
#[ignore = "needs Java and KAFKA44_HOME; the full tier runs it"]
fn apache_kafka_encodes_every_message_to_the_same_bytes() {
    let shared = cases()
        .filter(|case| !case.api.is_private() && case.version >= first_version_in_kafka(case.api));
    let samples = shared.flat_map(|case| (0..5).map(move |seed| (case, case.sample(seed))));
    let (inputs, ours): (Vec<_>, Vec<_>) = samples
        .map(|(case, body)| case.api.visit(OracleLines(case, body)))
        .unzip();
    let jars = format!("{}/libs/*", std::env::var("KAFKA44_HOME").unwrap());
    let mut java = Command::new("java")
        .args(["-XX:TieredStopAtLevel=1", "-cp", &jars, "tests/Oracle.java"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    java.stdin
        .take()
        .unwrap()
        .write_all(inputs.concat().as_bytes())
        .unwrap();
    let output = String::from_utf8(java.wait_with_output().unwrap().stdout).unwrap();
    let mut theirs = output.lines();
    for (input, ours) in inputs.iter().zip(&ours) {
        assert_eq!(theirs.next(), Some(ours.as_str()), "{input}");
    }
}

#[test]
fn encoding_an_older_version_drops_ignorable_fields_and_rejects_others() {
    let ignorable = HeartbeatResponse::default().with_throttle_time_ms(5);
    assert_eq!(encode(&ignorable, 0), [0, 0][..]);
    let request = HeartbeatRequest::default().with_group_instance_id(Some("i".into()));
    let result = |version| request.encode(&mut BytesMut::new(), version);
    assert_eq!(result(2), Err(InvalidMessage::Field("group_instance_id")));
    assert_eq!(result(3), Ok(()));
    assert_eq!(result(5), Err(InvalidMessage::Version(5)));
}

#[test]
fn a_required_string_is_neither_null_nor_invalid_utf8() {
    let deletes =
        |name: &[u8]| decodes(Api::DeleteGroups, 0, [&[0, 0, 0, 1], name].concat().into());
    assert!(deletes(b"\0\x01g"));
    assert!(!deletes(b"\xff\xff"));
    assert!(!deletes(b"\0\x01\xff"));
}

#[test]
fn trailing_bytes_are_ignored() {
    for case in cases() {
        let body = [&case.sample(0)[..], b"\0"].concat();
        assert!(case.decodes(body.into()), "{case:?}");
    }
}

#[test]
fn null_arrays_and_strings_decode_in_both_encodings() {
    let metadata = MetadataRequest::default().with_topics(None);
    let init = InitProducerIdRequest::default().with_transactional_id(None);
    for version in 1..=13 {
        assert!(decodes(Api::Metadata, version, encode(&metadata, version)));
    }
    for version in 0..=5 {
        assert!(decodes(
            Api::InitProducerId,
            version,
            encode(&init, version)
        ));
    }
}

#[test]
fn embedded_messages_are_bounds_checked() {
    let subscription = ConsumerProtocolSubscription::default().with_topics(vec!["t".into()]);
    let assignment =
        ConsumerProtocolAssignment::default().with_assigned_partitions(vec![Default::default()]);
    for version in 0..=3 {
        assert_eq!(
            decode_embedded(version, encode(&subscription, version)),
            Ok(subscription.clone())
        );
        assert_eq!(
            decode_embedded(version, encode(&assignment, version)),
            Ok(assignment.clone())
        );
    }
    let truncated = decode_embedded::<ConsumerProtocolAssignment>(0, vec![0, 0, 0, 9].into());
    assert!(truncated.unwrap_err().to_string().contains("ends inside"));
}

#[test]
fn every_truncation_is_an_error() {
    for case in cases() {
        let body = case.sample(0);
        for len in 0..body.len() {
            assert!(!case.decodes(body.slice(..len)), "{case:?} {len}");
        }
    }
}

/// A length that is negative or exceeds the message fails the bounds check, wherever it is
/// (guarantee `malformed-input-rejected`).
#[test]
fn invalid_lengths_never_reach_the_generated_decoder() {
    for case in cases() {
        let body = case.sample(0);
        for length in [&[0, 0, 0x40, 0][..], &[0x80, 0, 0, 0], &[0xff, 0x7f]] {
            for position in 0..body.len() {
                let mut bytes = body.to_vec();
                let end = (position + length.len()).min(bytes.len());
                bytes.splice(position..end, length.iter().copied());
                case.decodes(bytes.clone().into());
                bytes.truncate(position + length.len());
                case.decodes(bytes.into());
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn random_bytes_do_not_panic(body in proptest::collection::vec(any::<u8>(), 0..200)) {
        for case in cases() {
            case.decodes(body.clone().into());
        }
    }

    #[test]
    fn corrupt_messages_do_not_panic(at in any::<proptest::sample::Index>(), byte in any::<u8>()) {
        for case in cases() {
            let mut body = case.sample(0).to_vec();
            if !body.is_empty() {
                let at = at.index(body.len());
                body[at] = byte;
                case.decodes(body.into());
            }
        }
    }
}

#[test]
fn elements_and_tags_are_bounded_by_the_size_of_the_request() {
    // A DescribeGroups v5 request with a compact array of empty group ids.
    let mut many = vec![0x81, 0xb5, 0x18]; // The varint length of an array of 400,000 elements.
    many.resize(3 + 400_000, 1);
    many.extend_from_slice(&[0, 0]);
    assert!(!decodes(Api::DescribeGroups, 5, many.into()));
    // A Heartbeat v4 request with 20,000 unknown tagged fields.
    let mut body = BytesMut::new();
    HeartbeatRequest::default().encode(&mut body, 4).unwrap();
    let mut tags = body[..body.len() - 1].to_vec();
    tags.extend_from_slice(&[0xa0, 0x9c, 0x01]);
    for _ in 0..20_000 {
        tags.extend_from_slice(&[9, 0]);
    }
    assert!(!decodes(Api::Heartbeat, 4, tags.into()));
}

/// Handlers copy the topic name per partition, so name length times partition count must be limited
/// (guarantee `bounded-resources`).
#[test]
fn topic_name_length_times_partition_count_is_limited() {
    let deletes = |name_bytes: usize, partitions: i32| {
        let topic = delete_records_request::DeleteRecordsTopic::default()
            .with_name(TopicName("x".repeat(name_bytes).into()))
            .with_partitions(
                (0..partitions)
                    .map(|index| {
                        delete_records_request::DeleteRecordsPartition::default()
                            .with_partition_index(index)
                    })
                    .collect(),
            );
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]);
        let mut body = BytesMut::new();
        request.encode(&mut body, 2).unwrap();
        decodes(Api::DeleteRecords, 2, body.freeze())
    };
    assert!(deletes(249, 200_000));
    assert!(deletes(32_767, 1));
    assert!(!deletes(32_768, 1), "no string is so long");
    assert!(!deletes(10_000, 200_000));
}

/// The group id is copied per committed offset, so id length times offset count must be limited
/// (guarantee `bounded-resources`).
#[test]
fn group_id_length_times_offset_count_is_limited() {
    let commits = |group_bytes: usize, partitions: i32| {
        let offset = |index| {
            offset_commit_request::OffsetCommitRequestPartition::default()
                .with_partition_index(index)
        };
        let topic = offset_commit_request::OffsetCommitRequestTopic::default()
            .with_name(TopicName("x".repeat(249).into()))
            .with_partitions((0..partitions).map(offset).collect());
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId("g".repeat(group_bytes).into()))
            .with_member_id("m".repeat(300).into())
            .with_topics(vec![topic]);
        let mut body = BytesMut::new();
        request.encode(&mut body, 8).unwrap();
        decodes(Api::OffsetCommit, 8, body.freeze())
    };
    assert!(commits(249, 249_000));
    assert!(commits(32_767, 1_000));
    assert!(!commits(32_767, 70_000));
}

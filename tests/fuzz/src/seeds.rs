//! Generates valid seed inputs for each fuzz target with the project's encoders.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use uuid::Uuid;

use ottla_coordinator::{
    GenerationId, GroupMetadataValue, MemberMetadata, OffsetCommitValue, OffsetsRecord,
};
use ottla_metadata::{
    AlterConfigOp, Command, ConfigAlteration, ConfigResource, CreateTopic, Image, Record,
    Registration, StoredPartition, codec::encode,
};
use ottla_records::{BatchBuilder, Codec};
use ottla_rpc::{controller, raft, replication};
use ottla_types::{
    BrokerEpoch, BrokerId, FlushMode, LeaderEpoch, PartitionId, PartitionIndex, ProducerEpoch,
    ProducerId, TopicId, WallClockMs,
};
use ottla_wire::{
    Api,
    testing::{all_versions, sample_request, sample_response},
};

use crate::targets::{certificates, groups, rpc, sasl, segments, tokens};

/// The file name and content of one seed input.
pub type Seed = (String, Vec<u8>);

/// Returns the seed inputs of a fuzz target.
///
/// # Panics
/// Panics if no target has this name.
#[must_use]
pub fn for_target(target: &str) -> Vec<Seed> {
    match target {
        "frames" => frames(),
        "requests" => requests(),
        "sasl" => sasl::seeds(),
        "tokens" => tokens::seeds(),
        "certificates" => certificates::seeds(),
        "produce" => produce(),
        "responses" => responses(),
        "batches" => batches(),
        "segments" => segments::seeds(),
        "config" => configs(),
        "rpc" => [rpc_messages(), vec![rpc::login_seed()]].concat(),
        "metadata" => metadata(),
        "groups" => groups_records(),
        "schemas" => crate::targets::schemas::seeds(),
        "payloads" => crate::targets::payloads::seeds(),
        _ => panic!("there is no target {target}"),
    }
}

fn request_frame(api: Api, version: i16) -> Vec<u8> {
    let mut frame = BytesMut::new();
    frame.put_i16(api.key());
    frame.put_i16(version);
    frame.put_i32(7);
    frame.put_i16(2);
    frame.put_slice(b"me");
    if api.is_flexible(version) {
        frame.put_u8(0);
    }
    frame.put_slice(&sample_request(api, version, 0));
    frame.to_vec()
}

fn requests() -> Vec<Seed> {
    all_versions()
        .map(|(api, version)| {
            (
                format!("{}-{version}", api.name()),
                request_frame(api, version),
            )
        })
        .collect()
}

fn frames() -> Vec<Seed> {
    let mut all = vec![0];
    for (api, version) in all_versions().step_by(9) {
        let frame = request_frame(api, version);
        all.put_u32(u32::try_from(frame.len()).expect("a small frame"));
        all.put_slice(&frame);
    }
    let mut truncated = all.clone();
    truncated.truncate(all.len() / 2);
    let lengths: &[u8] = &[9, 0, 0, 0, 0, 0, 0, 0, 1, b'x', 0x7f, 0xff, 0xff, 0xff];
    vec![
        ("requests".to_owned(), all),
        ("truncated".to_owned(), truncated),
        ("lengths".to_owned(), lengths.to_vec()),
    ]
}

fn produce() -> Vec<Seed> {
    let versions = Api::Produce.versions();
    (versions.min..=versions.max)
        .map(|version| {
            let mut input = vec![u8::try_from(version - versions.min).expect("few versions")];
            input.extend_from_slice(&sample_request(Api::Produce, version, 0));
            (format!("version-{version}"), input)
        })
        .collect()
}

fn responses() -> Vec<Seed> {
    let seed = |(api, version): (Api, i16)| {
        let index = Api::ALL.partition_point(|other| *other < api);
        let selector = [index as u8, (version - api.versions().min) as u8];
        let input = [&selector[..], &sample_response(api, version, 0)].concat();
        (format!("{}-{version}", api.name()), input)
    };
    all_versions().map(seed).collect()
}

fn batches() -> Vec<Seed> {
    let mut seeds = Vec::new();
    for codec in [
        Codec::None,
        Codec::Gzip,
        Codec::Snappy,
        Codec::Lz4,
        Codec::Zstd,
    ] {
        let mut builder = BatchBuilder::new(1_700_000_000_000).codec(codec).producer(
            ProducerId(5),
            ProducerEpoch::saturating(1),
            3,
        );
        for record in 0..4 {
            let value = [b'v'; 40];
            let headers: &[(&str, Option<&[u8]>)] = &[("h", Some(b"1")), ("none", None)];
            builder.push(
                1_700_000_000_000 + record,
                Some(b"key"),
                Some(&value),
                headers,
            );
        }
        let batch = builder.build();
        for flags in [1u8, 0b0100_1101, 0b1000_0001, 0b1110_0011] {
            seeds.push((format!("{codec}-{flags}"), [&[flags][..], &batch].concat()));
        }
        seeds.push((format!("{codec}-two"), [&[0][..], &batch, &batch].concat()));
    }
    seeds
}

fn configs() -> Vec<Seed> {
    let texts = [
        (
            "roles",
            "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@a:9093\nlisteners=PLAINTEXT://:9092,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER\nlog.dirs=/data\n",
        ),
        (
            "limits",
            "node.id = 7\nmax.connections.per.ip.overrides=10.0.0.1:5,::1:7\nsocket.request.max.bytes=1000\n! a comment\n# another\nlog.retention.ms=-1",
        ),
        (
            "escapes",
            "node.id\\=1:\\u0041\\t\nlisteners=PLAINTEXT://[::1]:9092,\\\n   B://h:1\nlistener.security.protocol.map=B:PLAINTEXT",
        ),
        (
            "topic",
            "cleanup.policy=compact,delete\ncompression.type=zstd\nretention.ms=1\nmin.insync.replicas=2\nflush.messages=1\n",
        ),
    ];
    texts
        .into_iter()
        .map(|(name, text)| (name.to_owned(), text.as_bytes().to_vec()))
        .collect()
}

fn rpc_messages() -> Vec<Seed> {
    let topic_id = Bytes::copy_from_slice(Uuid::from_u128(7).as_bytes());
    let follower = replication::FollowerMessage {
        padding: Default::default(),
        hello: Some(replication::Hello {
            cluster_id: "c".into(),
            follower_id: 2,
            ..Default::default()
        }),
        subscribe: vec![replication::Subscribe {
            topic_id: topic_id.clone(),
            partition: 3,
            ..Default::default()
        }],
        credit_bytes: 5,
        ack_block: vec![1; 73].into(),
    };
    let leader = replication::LeaderMessage {
        block: [&[1; 57][..], &[0; 3]].concat().into(),
        block_records: vec![BatchBuilder::new(1).build().freeze()],
        frames: vec![replication::Frame {
            topic_id: topic_id.clone(),
            records: vec![BatchBuilder::new(1).build().freeze()],
            ..Default::default()
        }],
    };
    let heartbeat = controller::Heartbeat {
        broker_id: 1,
        incarnation: topic_id.clone(),
        offline_directories: vec![topic_id.clone()],
        ..Default::default()
    };
    let update = controller::MetadataUpdate {
        index: 3,
        image: Some(vec![1, 2].into()),
        ..Default::default()
    };
    let raft = raft::RaftMessage {
        cluster_id: "c".into(),
        body: vec![1; 30].into(),
        ..Default::default()
    };
    let quorum = controller::DescribeQuorumReply {
        voters: vec![controller::QuorumReplica {
            node_id: 1,
            ..Default::default()
        }],
        ..Default::default()
    };
    let seed = |selector: u8, bytes: Vec<u8>| {
        (
            format!("message-{selector}"),
            [&[selector][..], &bytes].concat(),
        )
    };
    vec![
        seed(0, follower.encode_to_vec()),
        seed(1, leader.encode_to_vec()),
        seed(
            2,
            controller::ExecuteRequest {
                cluster_id: "c".into(),
                command: vec![1].into(),
            }
            .encode_to_vec(),
        ),
        seed(4, heartbeat.encode_to_vec()),
        seed(
            6,
            controller::SubscribeRequest {
                cluster_id: "c".into(),
                broker_id: 1,
                from_index: 4,
                formation_id: vec![3; 16].into(),
                activation: vec![4; 16].into(),
                changed_index: 3,
            }
            .encode_to_vec(),
        ),
        seed(7, update.encode_to_vec()),
        seed(8, quorum.encode_to_vec()),
        seed(
            9,
            raft::IdentifyRequest {
                node_id: 1,
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        seed(11, raft.encode_to_vec()),
    ]
}

fn metadata() -> Vec<Seed> {
    let id = PartitionId {
        topic_id: TopicId::new(Uuid::from_u128(7)).expect("not nil"),
        partition: PartitionIndex(0),
    };
    let live = [BrokerId(1), BrokerId(2)];
    let register = |broker: i32| {
        Command::RegisterBroker(Registration {
            broker_id: BrokerId(broker),
            cluster_id: Some("c".to_owned()),
            formation_id: Some(Uuid::from_u128(3)),
            incarnation: Uuid::from_u128(u128::from(broker.unsigned_abs())),
            replaces: None,
            directory_ids: vec![Uuid::from_u128(0xd0 + u128::from(broker.unsigned_abs()))],
            endpoints: Vec::new(),
            replication_address: "h:9094".to_owned(),
            rack: Some("r".to_owned()),
            supported_levels: ottla_types::Levels::STABLE,
            unclean: false,
            damaged: [id].into(),
            unopened: Default::default(),
            missing: [id].into(),
            unwritten: Default::default(),
            power_cut: None,
            default_flush_mode: FlushMode::Fsync,
            directory_epoch: Default::default(),
            directory_epochs: Vec::new(),
            offline_directories: Vec::new(),
        })
    };
    let unfence = |broker: i32, epoch: i64| Command::UnfenceBroker {
        broker_id: BrokerId(broker),
        broker_epoch: BrokerEpoch::new(epoch).expect("not negative"),
    };
    let topic = CreateTopic {
        name: "t".to_owned(),
        topic_id: id.topic_id,
        partitions: Some(2),
        replication_factor: Some(2),
        assignments: Default::default(),
        configs: [("retention.ms".to_owned(), "5".to_owned())].into(),
        seed: 3,
        owner: String::new(),
    };
    let commands = vec![
        Command::Bootstrap {
            cluster_id: "c".to_owned(),
            features: [("ottla.version".to_owned(), 2)].into(),
            formation_id: Uuid::from_u128(3),
        },
        register(1),
        register(2),
        unfence(1, 2),
        unfence(2, 3),
        Command::CreateTopics {
            topics: vec![topic],
            validate_only: false,
        },
        Command::AlterConfigs {
            alterations: vec![ConfigAlteration {
                resource: ConfigResource::Topic("t".to_owned()),
                ops: vec![(
                    "min.insync.replicas".to_owned(),
                    AlterConfigOp::Set("2".to_owned()),
                )],
            }],
            validate_only: false,
        },
        Command::FenceBroker {
            broker_id: BrokerId(1),
            broker_epoch: BrokerEpoch::new(2).expect("not negative"),
        },
        Command::AllocateProducerIds {
            broker_id: BrokerId(2),
            broker_epoch: BrokerEpoch::new(3).expect("not negative"),
        },
    ];
    let commands: Vec<_> = commands.iter().map(|command| (command, live)).collect();
    let records = vec![
        Record::Topic {
            topic_id: id.topic_id,
            name: "t".to_owned(),
            owner: String::new(),
        },
        Record::Partition {
            id,
            state: StoredPartition {
                replicas: vec![BrokerId(1)],
                ..Default::default()
            }
            .try_into()
            .unwrap(),
        },
        Record::ProducerIds {
            next: ProducerId(1000),
        },
    ];
    let mut image = Image::default();
    records.iter().for_each(|record| image.apply(record));
    vec![
        (
            "commands".to_owned(),
            [&[0][..], &encode(&commands)].concat(),
        ),
        ("records".to_owned(), [&[1][..], &encode(&records)].concat()),
        ("image".to_owned(), [&[2][..], &encode(&image)].concat()),
    ]
}

fn groups_records() -> Vec<Seed> {
    let value = OffsetCommitValue {
        offset: 7,
        leader_epoch: Some(LeaderEpoch::saturating(3)),
        metadata: "meta".to_owned(),
        commit_timestamp: WallClockMs(5),
        expire_timestamp: None,
        is_mirrored: false,
        clone_epoch: Default::default(),
        topic_id: TopicId::new(Uuid::from_u128(9)),
    };
    let offset = |value| OffsetsRecord::Offset {
        group_id: "g".to_owned(),
        topic: "t".to_owned(),
        partition: PartitionIndex(3),
        value,
    };
    let member = MemberMetadata {
        member_id: "m".to_owned(),
        group_instance_id: Some("i".to_owned()),
        client_id: "c".to_owned(),
        client_host: "/10.0.0.1".to_owned(),
        rebalance_timeout_ms: 1,
        session_timeout_ms: 2,
        subscription: Bytes::from_static(b"\0\x01\0\0\0\x01\0\x01t"),
        assignment: Bytes::from_static(b"\0\0"),
    };
    let group = OffsetsRecord::Group {
        group_id: "g".to_owned(),
        value: Some(GroupMetadataValue {
            protocol_type: "consumer".to_owned(),
            generation: GenerationId::new(4).expect("not negative"),
            protocol: Some("range".to_owned()),
            leader: Some("m".to_owned()),
            current_state_timestamp: Some(WallClockMs(5)),
            members: vec![member],
        }),
    };
    let old = OffsetCommitValue {
        expire_timestamp: Some(WallClockMs(9)),
        leader_epoch: None,
        topic_id: None,
        ..value.clone()
    };
    vec![
        (
            "offsets".to_owned(),
            groups::encode_input(&[offset(Some(value)), offset(None)]),
        ),
        (
            "expiring".to_owned(),
            groups::encode_input(&[offset(Some(old))]),
        ),
        ("group".to_owned(), groups::encode_input(&[group])),
        (
            "subscription".to_owned(),
            b"\0\x01\0\0\0\x02\0\x01t\0\x02tt\xff\xff\xff\xff".to_vec(),
        ),
    ]
}

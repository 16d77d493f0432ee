//! Scripted fake brokers on real sockets, with a log that checks producer sequences like Kafka.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use bytes::{Bytes, BytesMut};
use ottla_records::{batches, decode_records};
use ottla_wire::{
    Api, ErrorCode, Frame, ProduceRequest, RequestHeader, StrBytes, TopicKey, decode_request,
    encode_response,
    messages::{
        self, ApiVersionsResponse, InitProducerIdResponse, MetadataResponse, ProduceResponse,
        api_versions_response::{ApiVersion, FinalizedFeatureKey},
        metadata_response::{
            MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
        },
        produce_response::{LeaderIdAndEpoch, PartitionProduceResponse, TopicProduceResponse},
    },
    next_frame, take_header,
};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tokio_util::task::TaskTracker;

/// The fake cluster's only topic.
pub(crate) const TOPIC: &str = "orders";

/// A fake broker's reaction to a request.
pub(crate) enum Reply {
    /// Responds with this frame.
    Respond(Bytes),
    /// Closes the connection.
    Close,
    /// Keeps reading but never responds.
    Hang,
}

/// A fault to inject into the next Produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Close the connection without appending.
    CloseBeforeWrite,
    /// Append, then close the connection without responding.
    CloseAfterWrite,
    /// Move leadership to the next broker without appending.
    MoveLeader,
    /// Append, then move leadership and return NOT_LEADER_OR_FOLLOWER.
    MoveLeaderAfterWrite,
    /// Like `MoveLeader`, with the new leader in the response (KIP-951).
    MoveLeaderWithHint,
    /// Return this error code without appending.
    Reject(ErrorCode),
    /// Never respond.
    Hang,
    /// Never respond, and move leadership to the next broker.
    HangAndMove,
}

/// State shared by all fake brokers.
#[derive(Default)]
pub(crate) struct Model {
    pub(crate) addresses: Vec<(String, u16)>,
    /// Brokers to omit from Metadata responses.
    pub(crate) fenced: Vec<usize>,
    pub(crate) leader: usize,
    pub(crate) leader_epoch: i32,
    /// Whether to omit the topic from Metadata responses.
    pub(crate) hides_topic: bool,
    /// Number of partitions. They all share one leader and one log.
    pub(crate) partitions: i32,
    /// The faults to inject, one entry per Produce request.
    pub(crate) faults: VecDeque<Option<Fault>>,
    /// The appended record values, in log order.
    pub(crate) log: Vec<Bytes>,
    pub(crate) produce_requests: usize,
    /// The size of each batch that was received.
    pub(crate) batch_sizes: Vec<usize>,
    /// The throttle time of every Produce response.
    pub(crate) throttle_ms: i32,
    pub(crate) metadata_requests: usize,
    /// The topics named in Metadata requests.
    pub(crate) requested_topics: BTreeSet<String>,
    /// The highest ApiVersions version that the brokers support.
    pub(crate) api_versions_max: i16,
    pub(crate) produce_max: i16,
    /// The finalized level of `transaction.version`.
    pub(crate) transaction_version: i16,
    /// A summary of each request that was part of a transaction.
    pub(crate) transaction_requests: Vec<String>,
    /// Handles the APIs that the fake broker does not implement itself.
    pub(crate) handler: Option<Handler>,
    producers: BTreeMap<i64, Producer>,
}

/// A request handler. It receives the cluster state, broker index, request header and body.
pub(crate) type Handler = Box<dyn FnMut(&mut Model, usize, &RequestHeader, Bytes) -> Reply + Send>;

struct Producer {
    epoch: i16,
    next_sequence: i32,
    /// Base sequence, record count and base offset of the producer's last five batches.
    last: VecDeque<(i32, i32, i64)>,
}

/// A cluster of fake brokers on loopback, with ids starting at 1.
pub(crate) struct FakeCluster {
    pub(crate) model: Arc<Mutex<Model>>,
}

impl FakeCluster {
    pub(crate) async fn start(brokers: usize) -> FakeCluster {
        let model = Arc::new(Mutex::new(Model {
            leader_epoch: 3,
            partitions: 1,
            api_versions_max: 4,
            produce_max: 13,
            ..Model::default()
        }));
        let tasks = TaskTracker::new();
        for broker in 0..brokers {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let port = listener.local_addr().unwrap().port();
            model.lock().addresses.push(("127.0.0.1".to_owned(), port));
            let model = Arc::clone(&model);
            let spawner = tasks.clone();
            tasks.spawn(async move {
                while let Ok((socket, _)) = listener.accept().await {
                    spawner.spawn(serve(socket, broker, Arc::clone(&model)));
                }
            });
        }
        FakeCluster { model }
    }

    pub(crate) fn bootstrap(&self) -> Vec<String> {
        let model = self.model.lock();
        model
            .addresses
            .iter()
            .map(|(host, port)| format!("{host}:{port}"))
            .collect()
    }

    pub(crate) fn script(&self, faults: impl IntoIterator<Item = Option<Fault>>) {
        self.model.lock().faults.extend(faults);
    }
}

async fn serve(mut socket: TcpStream, broker: usize, model: Arc<Mutex<Model>>) {
    let mut buffer = BytesMut::new();
    loop {
        match next_frame(&mut buffer, 1 << 24).unwrap() {
            Frame::Partial { reserve_bytes, .. } => {
                buffer.reserve(reserve_bytes);
                match socket.read_buf(&mut buffer).await {
                    Ok(0) | Err(_) => return,
                    Ok(_) => {}
                }
            }
            Frame::Whole(mut frame) => {
                let reply = match take_header(&mut frame) {
                    Ok(header) => model.lock().handle(broker, &header, frame),
                    Err(_) => Reply::Close,
                };
                match reply {
                    Reply::Respond(bytes) => {
                        if socket.write_all(&bytes).await.is_err() {
                            return;
                        }
                    }
                    Reply::Close => return,
                    Reply::Hang => {
                        // Requests are served in order, so later requests on this connection hang
                        // too.
                        let mut rest = [0; 1024];
                        while socket.read(&mut rest).await.is_ok_and(|read| read > 0) {}
                        return;
                    }
                }
            }
        }
    }
}

impl Model {
    fn handle(&mut self, broker: usize, header: &RequestHeader, body: BytesMut) -> Reply {
        match header.api {
            Api::ApiVersions => self.api_versions(header),
            Api::Metadata => {
                self.metadata_requests += 1;
                respond(header, &self.metadata(header, body.freeze()))
            }
            Api::InitProducerId => {
                let mut response = InitProducerIdResponse::default();
                response.producer_id = 7.into();
                let request: messages::InitProducerIdRequest =
                    decode_request(header.version, body.freeze()).unwrap();
                response.producer_epoch = request.producer_epoch + 1;
                respond(header, &response)
            }
            Api::Produce => self.produce(broker, header, body),
            other => {
                let Some(mut handler) = self.handler.take() else {
                    panic!("{other:?} is not expected");
                };
                let reply = handler(self, broker, header, body.freeze());
                self.handler = Some(handler);
                reply
            }
        }
    }

    fn api_versions(&self, header: &RequestHeader) -> Reply {
        let mut response = ApiVersionsResponse::default();
        if header.version > self.api_versions_max {
            response.error_code = ErrorCode::UnsupportedVersion.code();
            response
                .api_keys
                .push(row(Api::ApiVersions, 0, self.api_versions_max));
            let frame = encode_response(Api::ApiVersions, 0, header.correlation_id, &response);
            return Reply::Respond(frame.unwrap());
        }
        let feature = FinalizedFeatureKey::default()
            .with_name(StrBytes::from_static_str("transaction.version"))
            .with_max_version_level(self.transaction_version);
        response.finalized_features.push(feature);
        for api in Api::ALL {
            let max = match api {
                Api::Produce => self.produce_max,
                Api::ElectLeaders | Api::UpdateFeatures => 0,
                Api::ApiVersions => self.api_versions_max,
                _ => api.versions().max,
            };
            response.api_keys.push(row(*api, api.versions().min, max));
        }
        respond(header, &response)
    }

    fn metadata(&mut self, header: &RequestHeader, body: Bytes) -> MetadataResponse {
        let request: messages::MetadataRequest = decode_request(header.version, body).unwrap();
        let requested = request.topics.iter().flatten();
        let names = requested.filter_map(|topic| Some(topic.name.as_ref()?.0.to_string()));
        self.requested_topics.extend(names);
        let brokers = self
            .addresses
            .iter()
            .enumerate()
            .filter(|(index, _)| !self.fenced.contains(index))
            .map(|(index, (host, port))| {
                MetadataResponseBroker::default()
                    .with_node_id(node_id(index).into())
                    .with_host(StrBytes::from_string(host.clone()))
                    .with_port((*port).into())
            });
        let include_topic =
            !self.hides_topic && request.topics.is_none_or(|topics| !topics.is_empty());
        let partitions = (0..self.partitions).map(|index| {
            MetadataResponsePartition::default()
                .with_partition_index(index)
                .with_leader_id(node_id(self.leader).into())
                .with_leader_epoch(self.leader_epoch)
        });
        let topic = MetadataResponseTopic::default()
            .with_name(Some(messages::TopicName(StrBytes::from_static_str(TOPIC))))
            .with_topic_id(uuid::Uuid::from_u128(5))
            .with_partitions(partitions.collect());
        MetadataResponse::default()
            .with_brokers(brokers.collect())
            .with_topics(if include_topic {
                vec![topic]
            } else {
                Vec::new()
            })
    }

    fn produce(&mut self, broker: usize, header: &RequestHeader, body: BytesMut) -> Reply {
        self.produce_requests += 1;
        let request = ProduceRequest::decode(body, header.version).unwrap();
        let topic = &request.topics[0];
        match &topic.topic {
            TopicKey::Id(id) => assert_eq!(id.as_u128(), 5),
            TopicKey::Name(name) => assert_eq!(&**name, TOPIC),
        }
        let records = topic.partitions[0].records.as_deref().unwrap();
        let (batch, _) = batches(records).next().unwrap().unwrap();
        assert_eq!(
            batch.attributes.is_transactional(),
            request.transactional_id.is_some()
        );
        self.batch_sizes.push(records.len());
        if request.transactional_id.is_some() {
            self.transaction_requests.push(format!(
                "Produce v{} epoch {} sequence {}",
                header.version, batch.producer_epoch, batch.base_sequence
            ));
        }
        let mut response = PartitionProduceResponse::default()
            .with_index(topic.partitions[0].index)
            .with_base_offset(-1);
        if broker != self.leader {
            response.error_code = ErrorCode::NotLeaderOrFollower.code();
            return self.produced(header, topic.topic.clone(), response);
        }
        let fault = self.faults.pop_front().flatten();
        let writes = matches!(
            fault,
            None | Some(Fault::CloseAfterWrite | Fault::MoveLeaderAfterWrite)
        );
        if writes {
            match self.append(records) {
                Ok(base_offset) => response.base_offset = base_offset,
                Err(code) => response.error_code = code.code(),
            }
        }
        match fault {
            None => {}
            Some(Fault::CloseBeforeWrite | Fault::CloseAfterWrite) => return Reply::Close,
            Some(Fault::Reject(code)) => response.error_code = code.code(),
            Some(Fault::Hang) => return Reply::Hang,
            Some(Fault::HangAndMove) => {
                self.move_leader();
                return Reply::Hang;
            }
            Some(Fault::MoveLeader | Fault::MoveLeaderAfterWrite) => {
                self.move_leader();
                response.error_code = ErrorCode::NotLeaderOrFollower.code();
            }
            Some(Fault::MoveLeaderWithHint) => {
                self.move_leader();
                response.error_code = ErrorCode::NotLeaderOrFollower.code();
                response.current_leader = LeaderIdAndEpoch::default()
                    .with_leader_id(node_id(self.leader).into())
                    .with_leader_epoch(self.leader_epoch);
            }
        }
        if request.acks == 0 {
            return Reply::Close;
        }
        self.produced(header, topic.topic.clone(), response)
    }

    pub(crate) fn move_leader(&mut self) {
        self.leader = (self.leader + 1) % self.addresses.len();
        self.leader_epoch += 1;
    }

    fn produced(
        &self,
        header: &RequestHeader,
        topic: TopicKey,
        partition: PartitionProduceResponse,
    ) -> Reply {
        let mut row = TopicProduceResponse::default().with_partition_responses(vec![partition]);
        match topic {
            TopicKey::Id(id) => row.topic_id = id,
            TopicKey::Name(name) => row.name = messages::TopicName(name),
        }
        respond(
            header,
            &ProduceResponse::default()
                .with_responses(vec![row])
                .with_throttle_time_ms(self.throttle_ms),
        )
    }

    /// Appends the request's single batch, applying Kafka's sequence checks.
    fn append(&mut self, records: &[u8]) -> Result<i64, ErrorCode> {
        let (header, batch) = batches(records).next().unwrap().unwrap();
        assert!(ottla_records::check_crc(batch));
        let base_offset = i64::try_from(self.log.len()).unwrap();
        if header.producer_id >= 0 {
            let count = header.record_count;
            let known = self.producers.get_mut(&header.producer_id);
            match known {
                Some(known) if known.epoch == header.producer_epoch => {
                    let repeated = known.last.iter().find(|(first, records, _)| {
                        (*first, *records) == (header.base_sequence, count)
                    });
                    if let Some((_, _, base_offset)) = repeated {
                        return Ok(*base_offset);
                    }
                    if header.base_sequence != known.next_sequence {
                        return Err(ErrorCode::OutOfOrderSequenceNumber);
                    }
                }
                Some(known) if known.epoch > header.producer_epoch => {
                    return Err(ErrorCode::InvalidProducerEpoch);
                }
                Some(_) if header.base_sequence != 0 => {
                    return Err(ErrorCode::OutOfOrderSequenceNumber);
                }
                // Like Kafka, accept any sequence number from an unknown producer.
                Some(_) | None => {}
            }
            let known = self
                .producers
                .entry(header.producer_id)
                .or_insert(Producer {
                    epoch: header.producer_epoch,
                    next_sequence: 0,
                    last: VecDeque::new(),
                });
            if known.epoch != header.producer_epoch {
                known.last.clear();
            }
            known.epoch = header.producer_epoch;
            known.next_sequence = header.base_sequence + count;
            known
                .last
                .push_back((header.base_sequence, count, base_offset));
            if known.last.len() > 5 {
                known.last.pop_front();
            }
        }
        for record in decode_records(batch, 1 << 24).unwrap() {
            self.log.push(record.value.unwrap());
        }
        Ok(base_offset)
    }
}

pub(crate) fn node_id(index: usize) -> i32 {
    i32::try_from(index).unwrap() + 1
}

fn row(api: Api, min: i16, max: i16) -> ApiVersion {
    ApiVersion::default()
        .with_api_key(api.key())
        .with_min_version(min)
        .with_max_version(max)
}

pub(crate) fn respond<R: ottla_wire::Message>(header: &RequestHeader, response: &R) -> Reply {
    let frame = encode_response(header.api, header.version, header.correlation_id, response);
    Reply::Respond(frame.unwrap())
}

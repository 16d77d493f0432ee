//! A Produce or Fetch request from its socket to its response: gateway, leader, followers and journals.
//!
//! HTTP/2 and the handovers between threads are not included.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::Arc,
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

use ottla_broker::BrokerHandle;
use ottla_coordinator_runtime::{
    groups::{Groups, GroupsConfig},
    transactions::{Transactions, TransactionsConfig},
};
use ottla_gateway::{
    Administration, Gateway, GatewayConfig, GatewayListener, RequestContext, Route,
};
use ottla_records::BatchBuilder;
use ottla_security::ListenerSecurity;
use ottla_wire::{
    ProduceRequestData, ProduceTopicData, TopicKey, decode_response,
    messages::{
        CreateTopicsRequest, CreateTopicsResponse, FetchRequest, ProduceRequest, TopicName,
        fetch_request::{FetchPartition, FetchTopic},
    },
};

use super::{
    Iteration,
    cluster::{Cluster, TOPIC},
    produce::{NOW, VERSION},
};

/// Enough requests for the logs to be created and to start using the journal.
const WARM_UP_REQUESTS: usize = 4;
const FETCH_VERSION: i16 = 12;
const POLLS_MAX: usize = 10_000;
/// The size and the correlation id before a response.
const PREFIX_BYTES: usize = 8;

/// A client's connection to the leader, and everything behind it.
struct Connection {
    socket: TcpStream,
    response: Vec<u8>,
    cluster: Cluster,
    gateway_runtime: Runtime,
    _gateway: Gateway,
    /// The coordinators' runtime. It is never run, because its timers would make the instruction
    /// counts depend on real time.
    _coordinator_runtime: Runtime,
}

/// Sends one record of 100 bytes to each of this many partitions, with acks=all.
pub(super) fn produce(partitions: i32) -> Result<Iteration> {
    let request = encode_request(partitions)?;
    let mut connection = Connection::open(Cluster::start(partitions)?)?;
    let mut success_bytes = 0;
    for _ in 0..WARM_UP_REQUESTS {
        let response = connection.call(&request)?;
        success_bytes = response.len();
        let body = Bytes::copy_from_slice(&response[PREFIX_BYTES..]);
        let topics = decode_response::<ProduceRequest>(VERSION, body)?.responses;
        let mut rows = topics.iter().flat_map(|topic| &topic.partition_responses);
        ensure!(rows.all(|row| row.error_code == 0), "{topics:?}");
        connection.cluster.run_background_tasks()?;
    }
    Ok(Box::new(move || {
        // Check only the response's length, which an error message would change. Decoding the
        // response would add the client's instructions to the count.
        ensure!(connection.call(&request)?.len() == success_bytes);
        Ok(())
    }))
}

/// Fetches from `offset` in this many partitions with one record each, without a fetch session.
pub(super) fn fetch(partitions: i32, offset: i64) -> Result<Iteration> {
    let mut connection = Connection::open(Cluster::start(partitions)?)?;
    connection.call(&encode_request(partitions)?)?;
    let rows = (0..partitions).map(|index| {
        let row = FetchPartition::default().with_partition(index);
        row.with_fetch_offset(offset)
            .with_partition_max_bytes(1 << 20)
    });
    let topic = FetchTopic::default().with_topic(TopicName(TOPIC.to_owned().into()));
    let request = FetchRequest::default().with_topics(vec![topic.with_partitions(rows.collect())]);
    let request = ottla_wire::encode_request(FETCH_VERSION, "client", &request)?;
    let request = request.into_chunks().concat();
    let mut success_bytes = 0;
    for _ in 0..WARM_UP_REQUESTS {
        let response = connection.call(&request)?;
        success_bytes = response.len();
        let body = Bytes::copy_from_slice(&response[PREFIX_BYTES..]);
        let topics = decode_response::<FetchRequest>(FETCH_VERSION, body)?.responses;
        let mut rows = topics.iter().flat_map(|topic| &topic.partitions);
        ensure!(rows.all(|row| row.high_watermark == 1), "{topics:?}");
    }
    Ok(Box::new(move || {
        ensure!(connection.call(&request)?.len() == success_bytes);
        Ok(())
    }))
}

fn encode_request(partitions: i32) -> Result<Vec<u8>> {
    let mut builder = BatchBuilder::new(NOW.0);
    builder.push(NOW.0, None, Some(&[7; 100]), &[]);
    let batch = builder.build().freeze();
    let batches = (0..partitions).map(|index| (index, batch.clone()));
    let request = ProduceRequestData {
        transactional_id: None,
        acks: -1,
        timeout_ms: 30_000,
        topics: vec![ProduceTopicData {
            topic: TopicKey::Name(TOPIC.to_owned().into()),
            partitions: batches.collect(),
        }],
    };
    Ok(request.encode(VERSION, "client")?.into_chunks().concat())
}

impl Connection {
    fn open(cluster: Cluster) -> Result<Connection> {
        let broker = cluster.leader();
        let coordinator_runtime = Builder::new_current_thread().enable_all().build()?;
        let entered = coordinator_runtime.enter();
        let never = CancellationToken::new;
        let groups = Groups::start(broker.clone(), GroupsConfig::default(), never());
        let transactions = Transactions::start(broker.clone(), TransactionsConfig::default());
        drop(entered);

        let listener = TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let socket = TcpStream::connect(listener.local_addr()?)?;
        socket.set_nonblocking(true)?;
        let listener = GatewayListener {
            name: "PLAINTEXT".to_owned(),
            security: Arc::new(ListenerSecurity::plaintext("PLAINTEXT")),
            socket: listener,
            replication: None,
        };
        // With the clock stopped, a waiting request is always ready to be polled again.
        let gateway_runtime = Builder::new_current_thread()
            .event_interval(1)
            .enable_all()
            .build()?;
        let _entered = gateway_runtime.enter();
        let config = GatewayConfig {
            // Under callgrind, the load of the machine would decide which requests use up a slice.
            time_slice: Duration::from_hours(1),
            ..GatewayConfig::new(cluster.config(broker.broker_id()).server.into())
        };
        let gateway = Gateway::start(
            broker,
            groups.handle(),
            transactions.handle(),
            Box::new(NoAdministration),
            config,
            vec![listener],
            never(),
        );
        Ok(Connection {
            socket,
            response: vec![0; 64 << 10],
            cluster,
            gateway_runtime,
            _gateway: gateway,
            _coordinator_runtime: coordinator_runtime,
        })
    }

    /// Sends a request, and runs the cluster until the response arrives.
    fn call(&mut self, request: &[u8]) -> Result<&[u8]> {
        self.socket.write_all(request)?;
        let mut filled = 0;
        for _ in 0..POLLS_MAX {
            self.gateway_runtime.block_on(tokio::task::yield_now());
            match self.socket.read(&mut self.response[filled..]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                read => filled += read?,
            }
            if let Some((size, body)) = self.response[..filled].split_first_chunk()
                && body.len() == usize::try_from(u32::from_be_bytes(*size))?
            {
                return Ok(&self.response[..filled]);
            }
            self.cluster.run_data_path()?;
        }
        bail!("the gateway does not respond")
    }
}

struct NoAdministration;

impl Administration for NoAdministration {
    fn routes(&self) -> Vec<&'static Route> {
        Vec::new()
    }

    fn prepare<'a>(&'a self, _: &'a BrokerHandle, _: &'a GatewayConfig) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    fn create_topics<'a>(
        &self,
        _: &'a RequestContext,
        _: CreateTopicsRequest,
    ) -> BoxFuture<'a, CreateTopicsResponse> {
        Box::pin(std::future::pending())
    }

    fn auto_create(&self, _: &RequestContext, _: &str) -> Option<BoxFuture<'static, ()>> {
        None
    }
}

//! Runs end-to-end checks of the client against a live Ottla or Apache Kafka cluster. Exits with
//! code 1 if any check fails.
//!
//! `cargo run --release -p ottla-client --example live -- host:port,...`

#![allow(clippy::unwrap_used, reason = "a panic fails the check")]

use std::{collections::BTreeMap, process::ExitCode, sync::Arc, time::Duration};

use anyhow::{Context, Result, ensure};
use ottla_client::{
    Acks, Admin, AdminError, Assignor, ClientConfig, Codec, CommittedOffset, ConfigChange,
    ConfigResource, Consumer, ConsumerConfig, ConsumerRecord, ElectionType, ErrorCode, GroupState,
    IsolationLevel, NewTopic, OffsetReset, OffsetSpec, Producer, ProducerConfig, ProducerRecord,
    RebalanceEvent, TopicPartition,
};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

#[tokio::main]
async fn main() -> ExitCode {
    let tasks = TaskTracker::new();
    let mut failed = 0;
    /// Run each check in its own task, so that a panic fails only that check.
    macro_rules! check {
        ($($name:ident),* $(,)?) => {$(
            match tasks.spawn($name()).await {
                Ok(Ok(())) => println!("ok     {}", stringify!($name)),
                Ok(Err(error)) => {
                    failed += 1;
                    println!("FAILED {}: {error:#}", stringify!($name));
                }
                Err(error) => {
                    failed += 1;
                    println!("FAILED {}: {error}", stringify!($name));
                }
            }
        )*};
    }
    check!(
        records_round_trip_with_every_codec_and_acks,
        seek_and_pause_work,
        members_share_a_topic_and_hand_it_over_with_every_assignor,
        a_static_member_comes_back_to_its_partitions_without_a_rebalance,
        topics_configs_and_groups_are_administered,
        partition_admin_requests_work,
    );
    println!("{} passed, {failed} failed", 6 - failed);
    ExitCode::from(u8::from(failed > 0))
}

fn client() -> Result<ClientConfig> {
    let bootstrap = std::env::args()
        .nth(1)
        .context("missing bootstrap servers")?;
    Ok(ClientConfig::from_list(&bootstrap))
}

fn unique_name(name: &str) -> String {
    format!("{name}-{}", uuid::Uuid::new_v4().simple())
}

async fn topic(admin: &Admin, name: &str, partitions: i32) -> Result<String> {
    let name = unique_name(name);
    admin
        .create_topic(NewTopic::new(&name).partitions(partitions))
        .await?;
    admin.wait_for_leaders(&name).await?;
    Ok(name)
}

fn consumer(client: &ClientConfig) -> ConsumerConfig {
    let mut config = ConsumerConfig::new(client.clone());
    config.offset_reset = OffsetReset::Earliest;
    config.session_timeout = Duration::from_secs(10);
    config.heartbeat_interval = Duration::from_millis(300);
    config
}

async fn produce(client: &ClientConfig, topic: &str, values: std::ops::Range<usize>) -> Result<()> {
    let producer = Producer::new(ProducerConfig::new(client.clone()))?;
    let mut deliveries = Vec::new();
    for value in values {
        let record = ProducerRecord::to(topic)
            .key(value.to_string())
            .value(value.to_string());
        deliveries.push(producer.send(record).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    producer.close(Duration::from_secs(10)).await;
    Ok(())
}

/// Polls until `count` records have been received.
async fn read(consumer: &mut Consumer, count: usize) -> Result<Vec<ConsumerRecord>> {
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut records = Vec::new();
    while records.len() < count {
        ensure!(
            Instant::now() < deadline,
            "{} of {count} records",
            records.len()
        );
        records.extend(consumer.poll(Duration::from_millis(200)).await?.records);
    }
    Ok(records)
}

fn numbers(records: &[ConsumerRecord]) -> Vec<usize> {
    let value = |record: &ConsumerRecord| {
        let value = record.value.as_deref().unwrap();
        std::str::from_utf8(value).unwrap().parse().unwrap()
    };
    let mut numbers: Vec<usize> = records.iter().map(value).collect();
    numbers.sort_unstable();
    numbers
}

async fn records_round_trip_with_every_codec_and_acks() -> Result<()> {
    let client = client()?;
    let admin = Admin::new(client.clone())?;
    for (codec, acks) in [
        (Codec::None, Acks::All),
        (Codec::Gzip, Acks::Leader),
        (Codec::Snappy, Acks::All),
        (Codec::Lz4, Acks::None),
        (Codec::Zstd, Acks::All),
    ] {
        let topic = topic(&admin, "codec", 1).await?;
        let mut config = ProducerConfig::new(client.clone()).acks(acks);
        config.compression = codec;
        let producer = Producer::new(config)?;
        let mut deliveries = Vec::new();
        for number in 0..500usize {
            let record = ProducerRecord::to(topic.as_str())
                .key(format!("k{number}"))
                .value(number.to_string())
                .timestamp(1_700_000_000_000 + i64::try_from(number)?)
                .header("h", format!("{number}"));
            deliveries.push(producer.send(record).await?);
        }
        for (number, delivery) in deliveries.into_iter().enumerate() {
            let written = delivery.await?;
            if acks != Acks::None {
                ensure!(written.offset == Some(i64::try_from(number)?));
            }
        }
        let mut consumer = Consumer::new(consumer(&client))?;
        consumer
            .assign([TopicPartition::new(topic.as_str(), 0)])
            .await;
        let records = read(&mut consumer, 500).await?;
        for (number, record) in records.iter().enumerate() {
            ensure!(record.offset == i64::try_from(number)?);
            ensure!(record.timestamp == 1_700_000_000_000 + i64::try_from(number)?);
            ensure!(record.key.as_deref() == Some(format!("k{number}").as_bytes()));
            ensure!(record.headers.len() == 1 && &record.headers[0].0[..] == b"h");
        }
        consumer.close(Duration::from_secs(10)).await;
        producer.close(Duration::from_secs(10)).await;
    }
    Ok(())
}

async fn seek_and_pause_work() -> Result<()> {
    let client = client()?;
    let admin = Admin::new(client.clone())?;
    let topic = topic(&admin, "seek", 1).await?;
    let partition = TopicPartition::new(topic.as_str(), 0);
    let producer = Producer::new(ProducerConfig::new(client.clone()))?;
    for number in 0..100i64 {
        let record = ProducerRecord::to(topic.as_str())
            .value(number.to_string())
            .timestamp(1_700_000_000_000 + number * 1000);
        producer.send(record).await?;
    }
    producer.flush().await;
    let mut config = consumer(&client);
    config.isolation = IsolationLevel::ReadCommitted;
    let mut consumer = Consumer::new(config)?;
    consumer.assign([partition.clone()]).await;
    read(&mut consumer, 100).await?;
    ensure!(consumer.position(&partition) == Some(100));
    ensure!(consumer.high_watermark(&partition) == Some(100));
    consumer.seek(&partition, 90)?;
    ensure!(numbers(&read(&mut consumer, 10).await?)[0] == 90);
    consumer.seek_to(&partition, OffsetSpec::Timestamp(1_700_000_050_500))?;
    ensure!(numbers(&read(&mut consumer, 49).await?)[0] == 51);
    consumer.seek_to(&partition, OffsetSpec::Earliest)?;
    consumer.pause(&partition)?;
    ensure!(consumer.poll(Duration::from_millis(700)).await?.is_empty());
    consumer.resume(&partition)?;
    ensure!(numbers(&read(&mut consumer, 100).await?)[0] == 0);
    let wanted = BTreeMap::from([(partition.clone(), OffsetSpec::Latest)]);
    let found = consumer
        .list_offsets(wanted, Duration::from_secs(10))
        .await?;
    ensure!(found[&partition].offset == Some(100));
    // Seeking past the end triggers an offset reset to the earliest offset.
    consumer.seek(&partition, 5_000)?;
    ensure!(numbers(&read(&mut consumer, 100).await?)[0] == 0);
    consumer.close(Duration::from_secs(10)).await;
    Ok(())
}

async fn members_share_a_topic_and_hand_it_over_with_every_assignor() -> Result<()> {
    let client = client()?;
    let admin = Admin::new(client.clone())?;
    for assignor in [
        Assignor::Range,
        Assignor::RoundRobin,
        Assignor::CooperativeSticky,
    ] {
        let topic = topic(&admin, "group", 4).await?;
        let group = unique_name("group");
        produce(&client, &topic, 0..200).await?;
        let mut config = consumer(&client).group(&group);
        config.assignors = vec![assignor];
        let mut first = Consumer::new(config.clone())?;
        first.subscribe([topic.as_str()]).await?;
        let records = read(&mut first, 200).await?;
        ensure!(
            numbers(&records) == (0..200).collect::<Vec<_>>(),
            "{assignor:?}"
        );
        first.commit().await?;

        let mut second = Consumer::new(config.clone())?;
        second.subscribe([topic.as_str()]).await?;
        let deadline = Instant::now() + Duration::from_secs(60);
        let mut again = Vec::new();
        let mut revoked = 0;
        while first.assignment().len() != 2 || second.assignment().len() != 2 {
            ensure!(
                Instant::now() < deadline,
                "{assignor:?}: assignment is not balanced"
            );
            let (one, two) = tokio::join!(
                first.poll(Duration::from_millis(100)),
                second.poll(Duration::from_millis(100))
            );
            for event in one?.events {
                if let RebalanceEvent::Revoked(partitions) = event {
                    revoked += partitions.len();
                }
            }
            again.extend(two?.records);
        }
        let expected = if assignor.is_cooperative() { 2 } else { 4 };
        ensure!(revoked == expected, "{assignor:?}: {revoked} revoked");
        ensure!(
            again.is_empty(),
            "{assignor:?}: {} records again",
            again.len()
        );

        // Records that one member committed are not redelivered after it leaves.
        produce(&client, &topic, 200..300).await?;
        let mut seen = Vec::new();
        while seen.len() < 100 {
            ensure!(Instant::now() < deadline + Duration::from_secs(60));
            let (one, two) = tokio::join!(
                first.poll(Duration::from_millis(100)),
                second.poll(Duration::from_millis(100))
            );
            seen.extend(one?.records);
            seen.extend(two?.records);
        }
        ensure!(
            numbers(&seen) == (200..300).collect::<Vec<_>>(),
            "{assignor:?}"
        );
        first.close(Duration::from_secs(10)).await;
        while second.assignment().len() != 4 {
            ensure!(Instant::now() < deadline + Duration::from_secs(120));
            ensure!(
                second
                    .poll(Duration::from_millis(100))
                    .await?
                    .records
                    .is_empty()
            );
        }
        second.close(Duration::from_secs(10)).await;
    }
    Ok(())
}

async fn a_static_member_comes_back_to_its_partitions_without_a_rebalance() -> Result<()> {
    let client = client()?;
    let admin = Admin::new(client.clone())?;
    let topic = topic(&admin, "static", 2).await?;
    let group = unique_name("static");
    let mut config = consumer(&client).group(&group);
    config.group_instance_id = Some("one".to_owned());
    let mut first = Consumer::new(config.clone())?;
    first.subscribe([topic.as_str()]).await?;
    produce(&client, &topic, 0..10).await?;
    read(&mut first, 10).await?;
    first.close(Duration::from_secs(10)).await;
    let mut back = Consumer::new(config)?;
    back.subscribe([topic.as_str()]).await?;
    produce(&client, &topic, 10..20).await?;
    ensure!(numbers(&read(&mut back, 10).await?) == (10..20).collect::<Vec<_>>());
    let described = admin.describe_group(&group).await?;
    ensure!(described.members.len() == 1, "{described:?}");
    ensure!(described.members[0].instance_id.as_deref() == Some("one"));
    ensure!(described.members[0].assignment.len() == 2);
    back.close(Duration::from_secs(10)).await;
    Ok(())
}

async fn topics_configs_and_groups_are_administered() -> Result<()> {
    let client = client()?;
    let admin = Admin::new(client.clone())?;
    let cluster = admin.describe_cluster().await?;
    ensure!(!cluster.brokers.is_empty());
    let name = topic(&admin, "admin", 1).await?;
    let again = admin.create_topic(NewTopic::new(&name)).await;
    ensure!(
        matches!(&again, Err(AdminError::Rejected(rejection)) if rejection.code == ErrorCode::TopicAlreadyExists),
        "{again:?}"
    );

    let resource = ConfigResource::Topic(name.clone());
    let set = BTreeMap::from([(
        "retention.ms".to_owned(),
        ConfigChange::Set("123456".to_owned()),
    )]);
    admin.alter_configs(&resource, &set, false).await?;
    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        let configs = admin.describe_configs(&resource).await?;
        if configs["retention.ms"].value.as_deref() == Some("123456") {
            break;
        }
        ensure!(Instant::now() < deadline, "{configs:?}");
    }
    let wrong = BTreeMap::from([("no.such.key".to_owned(), ConfigChange::Set("1".to_owned()))]);
    ensure!(admin.alter_configs(&resource, &wrong, false).await.is_err());
    let broker = ConfigResource::Broker(cluster.brokers[0].id);
    ensure!(!admin.describe_configs(&broker).await?.is_empty());

    let grown = admin
        .create_partitions(&BTreeMap::from([(name.clone(), 3)]), false)
        .await?;
    ensure!(grown[&name].is_ok(), "{grown:?}");
    while admin.wait_for_leaders(&name).await?.topics[&*name]
        .partitions
        .len()
        != 3
    {
        ensure!(Instant::now() < deadline + Duration::from_secs(10));
    }
    ensure!(
        !admin
            .describe_log_dirs(cluster.brokers[0].id)
            .await?
            .is_empty()
    );
    ensure!(admin.list_reassignments().await?.is_empty());
    ensure!(admin.describe_quorum().await?.leader.is_some());

    let group = unique_name("group");
    let partition = TopicPartition::new(Arc::<str>::from(name.as_str()), 0);
    let offsets = BTreeMap::from([(partition.clone(), CommittedOffset::new(5))]);
    let set = admin.alter_group_offsets(&group, &offsets).await?;
    ensure!(set[&partition].is_ok());
    ensure!(admin.group_offsets(&group, None).await?[&partition].offset == 5);
    ensure!(admin.list_groups().await?.contains_key(&group));
    ensure!(admin.describe_group(&group).await?.state == GroupState::Empty);
    let gone = admin
        .delete_group_offsets(&group, std::slice::from_ref(&partition))
        .await?;
    ensure!(gone[&partition].is_ok());
    ensure!(admin.group_offsets(&group, None).await?.is_empty());
    admin.alter_group_offsets(&group, &offsets).await?;
    admin.delete_group(&group).await?;
    ensure!(!admin.list_groups().await?.contains_key(&group));

    let deleted = admin.delete_topics(&[&name]).await?;
    ensure!(deleted[&name].is_ok());
    Ok(())
}

async fn partition_admin_requests_work() -> Result<()> {
    let client = client()?;
    let admin = Admin::new(client.clone())?.timeout(Duration::from_secs(20));
    let name = topic(&admin, "rest", 1).await?;
    produce(&client, &name, 0..10).await?;
    let partition = TopicPartition::new(name.as_str(), 0);

    let deleted = admin
        .delete_records(BTreeMap::from([(partition.clone(), Some(4))]))
        .await;
    let low_watermark = deleted[&partition].as_ref();
    ensure!(
        low_watermark.is_ok_and(|offset| *offset == 4),
        "{deleted:?}"
    );
    let producers = admin
        .describe_producers(std::slice::from_ref(&partition))
        .await;
    let states = producers[&partition].as_ref();
    ensure!(
        states.is_ok_and(|states| states.len() == 1 && states[0].last_sequence == Some(9)),
        "{producers:?}"
    );
    let elected = admin
        .elect_leaders(
            ElectionType::Preferred,
            Some(std::slice::from_ref(&partition)),
        )
        .await;
    let result = elected?.remove(&partition).context("partition")?;
    let needless = result
        .as_ref()
        .is_err_and(|rejection| rejection.code == ErrorCode::ElectionNotNeeded);
    ensure!(result.is_ok() || needless, "{result:?}");
    let cancelled = admin
        .alter_reassignments(&BTreeMap::from([(partition.clone(), None)]))
        .await;
    let result = cancelled?.remove(&partition).context("partition")?;
    let code = result.err().map(|rejection| rejection.code);
    ensure!(
        code == Some(ErrorCode::NoReassignmentInProgress),
        "{code:?}"
    );
    admin.delete_topics(&[&name]).await?;
    Ok(())
}

//! Consumes a topic with manual assignment, from a timestamp (Unix milliseconds) to the end. Prints
//! a group's committed offsets first, and commits new ones without joining the group.
//!
//! `cargo run --release -p ottla-client --example assign -- 127.0.0.1:9092 topic group 0`

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result};
use ottla_client::{
    Admin, ClientConfig, CommittedOffset, Consumer, ConsumerConfig, ListedOffset, OffsetSpec,
    TopicPartition,
};

const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::main]
async fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let bootstrap = arguments.next().context("missing bootstrap servers")?;
    let topic = arguments.next().context("missing topic")?;
    let group = arguments.next().context("missing group id")?;
    let from: i64 = arguments
        .next()
        .context("missing start timestamp")?
        .parse()?;
    let client = ClientConfig::from_list(&bootstrap);
    let partitions = partitions_of(&client, &topic).await?;
    let mut consumer = Consumer::new(ConsumerConfig::new(client).group(group))?;
    consumer.assign(partitions.clone()).await;
    for (partition, committed) in consumer.committed(&partitions).await? {
        println!("{partition}: committed at {}", committed.offset);
    }
    let starts = list(&consumer, &partitions, OffsetSpec::Timestamp(from)).await?;
    let ends = list(&consumer, &partitions, OffsetSpec::Latest).await?;
    let mut open = BTreeMap::new();
    for (partition, end) in ends {
        let end = end.offset.context("missing end offset")?;
        // If no record is at or after the timestamp, start at the end.
        let start = starts.get(&partition).and_then(|start| start.offset);
        let start = start.unwrap_or(end);
        consumer.seek(&partition, start)?;
        println!("{partition}: from {start} to {end}");
        if start < end {
            open.insert(partition, end);
        }
    }
    let mut count = 0;
    while !open.is_empty() {
        count += consumer
            .poll(Duration::from_millis(500))
            .await?
            .records
            .len();
        open.retain(|partition, end| consumer.position(partition).is_none_or(|at| at < *end));
    }
    println!("{count} records");
    let positions = partitions.iter().filter_map(|partition| {
        let position = consumer.position(partition)?;
        Some((partition.clone(), CommittedOffset::new(position)))
    });
    let positions: BTreeMap<_, _> = positions.collect();
    consumer.commit_offsets(&positions).await?;
    consumer.close(TIMEOUT).await;
    Ok(())
}

async fn partitions_of(client: &ClientConfig, topic: &str) -> Result<Vec<TopicPartition>> {
    let admin = Admin::new(client.clone())?;
    let described = admin.describe_topics(Some(&[topic])).await?;
    admin.close().await;
    let found = described.topic(topic).context("there is no such topic")?;
    let indexes = found.partitions.keys();
    Ok(indexes
        .map(|index| TopicPartition::new(topic, *index))
        .collect())
}

async fn list(
    consumer: &Consumer,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
) -> Result<BTreeMap<TopicPartition, ListedOffset>> {
    let wanted = partitions.iter().map(|partition| (partition.clone(), spec));
    Ok(consumer.list_offsets(wanted.collect(), TIMEOUT).await?)
}

//! Copies one topic to another exactly once: `copy BOOTSTRAP INPUT OUTPUT`.
//!
//! The program exits on any error. A restart aborts the open transaction and resumes from the
//! offsets of the last committed transaction.

use std::time::Duration;

use ottla_client::{
    ClientConfig, Consumer, ConsumerConfig, IsolationLevel, OffsetReset, ProducerConfig,
    ProducerRecord, TransactionConfig, TransactionalProducer,
};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [bootstrap, input, output] = arguments.as_slice() else {
        anyhow::bail!("usage: copy BOOTSTRAP INPUT OUTPUT");
    };
    let client = ClientConfig::new(vec![bootstrap.clone()]);
    let name = format!("copy-{input}-{output}");
    let config = ProducerConfig::new(client.clone());
    let mut producer = TransactionalProducer::init(config, &TransactionConfig::new(&name)).await?;
    let mut consumer = Consumer::new(ConsumerConfig {
        isolation: IsolationLevel::ReadCommitted,
        offset_reset: OffsetReset::Earliest,
        auto_commit: None,
        ..ConsumerConfig::new(client).group(name)
    })?;
    consumer.subscribe([input.as_str()]).await?;
    loop {
        let records = consumer.poll(Duration::from_secs(1)).await?.records;
        if records.is_empty() {
            continue;
        }
        producer.begin()?;
        for record in records {
            let copy = ProducerRecord {
                key: record.key,
                value: record.value,
                ..ProducerRecord::to(output.as_str())
            };
            producer.send(copy).await?;
        }
        producer
            .send_offsets(&consumer.group_offsets(consumer.positions())?)
            .await?;
        producer.commit().await?;
    }
}

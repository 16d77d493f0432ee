//! The produce request decoding and batch validation paths.

use anyhow::{Context, Result, bail, ensure};
use bytes::{Bytes, BytesMut};

use ottla_records::{
    BatchBuilder, Codec, Compression, DecompressionBudget, ProduceRules, TimestampType,
    admit_client_batch_in_place,
};
use ottla_types::{ProducerEpoch, ProducerId, WallClockMs};
use ottla_wire::{
    Frame, ProduceRequest, ProduceRequestData, ProduceTopicData, TopicKey, next_frame, take_header,
};

use super::Iteration;

pub(super) const NOW: WallClockMs = WallClockMs(1_700_000_000_000);

pub(super) const VERSION: i16 = 12;

/// Records per batch in paths that clone the batch in every iteration. It is small because
/// callgrind counts each copied byte as an instruction.
pub(super) const ONE: usize = 1;

/// Builds an idempotent producer's batch with the given number of 100-byte records.
pub(super) fn batch(records: usize) -> BytesMut {
    let mut builder = BatchBuilder::new(NOW.0).producer(ProducerId(7), ProducerEpoch::ZERO, 0);
    for _ in 0..records {
        builder.push(NOW.0, None, Some(&[7; 100]), &[]);
    }
    builder.build()
}

pub(super) fn decode() -> Result<Iteration> {
    let partitions = (0..4).map(|index| (index, batch(ONE).freeze()));
    let request = ProduceRequestData {
        transactional_id: None,
        acks: -1,
        timeout_ms: 30_000,
        topics: vec![ProduceTopicData {
            topic: TopicKey::Name("orders".to_owned().into()),
            partitions: partitions.collect(),
        }],
    };
    let chunks = request.encode(VERSION, "client")?.into_chunks();
    let frame: Bytes = chunks.concat().into();
    Ok(Box::new(move || {
        let mut inbox = BytesMut::from(&frame[..]);
        let Frame::Whole(mut frame) = next_frame(&mut inbox, 1 << 20)? else {
            bail!("incomplete frame");
        };
        take_header(&mut frame)?;
        let request = ProduceRequest::decode(frame, VERSION)?;
        let topic = request.topics.first().context("a topic")?;
        ensure!(topic.partitions.len() == 4);
        Ok(())
    }))
}

pub(super) fn validate() -> Result<Iteration> {
    validate_batch(batch(100))
}

pub(super) fn validate_compressed(codec: Codec) -> Result<Iteration> {
    let mut builder = BatchBuilder::new(NOW.0).codec(codec);
    for n in 1..=10_u64 {
        let id = n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let value = format!(
            r#"{{"order":"{id:016x}","customer":"{id:020}","status":"confirmed","currency":"EUR"}}"#
        );
        builder.push(NOW.0, None, Some(value.as_bytes()), &[]);
    }
    validate_batch(builder.build())
}

fn validate_batch(mut batch: BytesMut) -> Result<Iteration> {
    let rules = ProduceRules {
        max_message_bytes: 1 << 20,
        timestamp_type: TimestampType::CreateTime,
        timestamp_before_max_ms: None,
        timestamp_after_max_ms: Some(3_600_000),
        now: NOW,
        zstd_allowed: true,
        compacted: false,
        allow_control: false,
        max_decompressed_message_bytes: usize::MAX,
    };
    Ok(Box::new(move || {
        let mut unpacked = DecompressionBudget::inline();
        admit_client_batch_in_place(&mut batch, &rules, Compression::Producer, &mut unpacked)?;
        Ok(())
    }))
}

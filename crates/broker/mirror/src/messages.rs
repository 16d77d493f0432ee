//! Conversions between the calls of `protocol.rs` and the messages of `proto/peer.proto`.

use std::{fmt::Display, time::Duration};

use ottla_coordinator::transaction::{ImportProducer, Producer};
use ottla_rpc::{
    convert::{self, Malformed},
    peer::{self as proto, mirror_call, mirror_reply, progress, skipped_import},
};
use ottla_types::{LeaderEpoch, PartitionIndex, WallClockMs};

use crate::protocol::{
    Call, Fault, GroupImport, MirrorStatus, Progress, Reply, Skipped, SourceOffset, TopicLag,
};

impl From<Call> for proto::MirrorCall {
    fn from(call: Call) -> Self {
        let kind = match call {
            Call::Progress(mirror) => mirror_call::Kind::Progress(mirror),
            Call::Read(id, start, end) => mirror_call::Kind::Read(proto::OffsetRange {
                partition: Some(id.into()),
                start: start.get(),
                end: end.get(),
            }),
            Call::Import {
                mirror,
                version,
                groups,
                producers,
            } => mirror_call::Kind::Import(proto::MirrorImport {
                mirror,
                version,
                groups: groups.into_iter().map(encode_group).collect(),
                producers: producers.into_iter().map(encode_producer).collect(),
            }),
            Call::Rewind(mirror) => mirror_call::Kind::Rewind(mirror),
            Call::Status => mirror_call::Kind::Status(proto::Empty {}),
        };
        proto::MirrorCall { kind: Some(kind) }
    }
}

impl TryFrom<proto::MirrorCall> for Call {
    type Error = Malformed;

    fn try_from(call: proto::MirrorCall) -> Result<Self, Malformed> {
        Ok(match convert::required(call.kind, "kind")? {
            mirror_call::Kind::Progress(mirror) => Call::Progress(mirror),
            mirror_call::Kind::Read(range) => Call::Read(
                convert::partition(range.partition)?,
                convert::offset(range.start)?,
                convert::offset(range.end)?,
            ),
            mirror_call::Kind::Import(import) => Call::Import {
                mirror: import.mirror,
                version: import.version,
                groups: convert::each(import.groups, decode_group)?,
                producers: convert::each(import.producers, decode_producer)?,
            },
            mirror_call::Kind::Rewind(mirror) => Call::Rewind(mirror),
            mirror_call::Kind::Status(_) => Call::Status,
        })
    }
}

pub(crate) fn encode_reply(reply: Result<Reply, impl Display>) -> proto::MirrorReply {
    let kind = match reply {
        Ok(Reply::Progress(all)) => mirror_reply::Kind::Progress(proto::MirrorProgress {
            partitions: all.into_iter().map(encode_progress).collect(),
        }),
        Ok(Reply::Batches(batches)) => mirror_reply::Kind::Batches(batches),
        Ok(Reply::Imported(all)) => {
            let skipped = all.into_iter().map(|(id, why)| encode_skipped(id, why));
            mirror_reply::Kind::Imported(proto::SkippedImports {
                skipped: skipped.collect(),
            })
        }
        Ok(Reply::Status(all)) => {
            let mirrors = all
                .into_iter()
                .map(|(name, status)| encode_status(name, status));
            mirror_reply::Kind::Status(proto::MirrorStatuses {
                mirrors: mirrors.collect(),
            })
        }
        Err(error) => mirror_reply::Kind::Failure(error.to_string()),
    };
    proto::MirrorReply { kind: Some(kind) }
}

pub(crate) fn decode_reply(
    reply: proto::MirrorReply,
) -> Result<Result<Reply, convert::PeerFailure>, Malformed> {
    Ok(Ok(match convert::required(reply.kind, "kind")? {
        mirror_reply::Kind::Progress(all) => {
            Reply::Progress(convert::each(all.partitions, decode_progress)?)
        }
        mirror_reply::Kind::Batches(batches) => Reply::Batches(batches),
        mirror_reply::Kind::Imported(all) => {
            Reply::Imported(convert::each(all.skipped, decode_skipped)?)
        }
        mirror_reply::Kind::Status(all) => {
            Reply::Status(convert::each(all.mirrors, decode_status)?)
        }
        mirror_reply::Kind::Failure(reason) => return Ok(Err(convert::PeerFailure { reason })),
    }))
}

fn encode_group(group: GroupImport) -> proto::GroupImport {
    let offsets = group
        .offsets
        .into_iter()
        .map(|(topic, partition, offset)| proto::OffsetImport {
            topic,
            partition: partition.get(),
            offset: offset.map(encode_offset),
        });
    let shares = group
        .shares
        .into_iter()
        .map(|(id, state)| proto::ShareImport {
            partition: Some(id.into()),
            state: state.map(|(start, runs)| proto::SourceShare {
                start_offset: start.get(),
                runs,
            }),
        });
    proto::GroupImport {
        group_id: group.group_id,
        offsets: offsets.collect(),
        shares: shares.collect(),
    }
}

fn decode_group(group: proto::GroupImport) -> Result<GroupImport, Malformed> {
    let offsets = convert::each(group.offsets, |import| {
        let offset = import.offset.map(decode_offset).transpose()?;
        Ok((import.topic, PartitionIndex(import.partition), offset))
    })?;
    let shares = convert::each(group.shares, |import| {
        let state = match import.state {
            // Copy the bytes: a slice would keep the whole request in memory for as long as the
            // share state exists.
            Some(state) => Some((
                convert::offset(state.start_offset)?,
                state.runs.to_vec().into(),
            )),
            None => None,
        };
        Ok((convert::partition(import.partition)?, state))
    })?;
    Ok(GroupImport {
        group_id: group.group_id,
        offsets,
        shares,
    })
}

fn encode_offset(offset: SourceOffset) -> proto::SourceOffset {
    proto::SourceOffset {
        offset: offset.offset,
        leader_epoch: offset.leader_epoch.map(LeaderEpoch::get),
        metadata: offset.metadata,
    }
}

fn decode_offset(offset: proto::SourceOffset) -> Result<SourceOffset, Malformed> {
    Ok(SourceOffset {
        offset: offset.offset,
        leader_epoch: offset.leader_epoch.map(convert::leader_epoch).transpose()?,
        metadata: offset.metadata,
    })
}

fn encode_producer(import: ImportProducer) -> proto::ImportProducer {
    proto::ImportProducer {
        transactional_id: import.transactional_id,
        producer_id: import.producer.id.get(),
        producer_epoch: import.producer.epoch.get().into(),
        timeout_ms: import.timeout_ms,
        updated_at_ms: import.updated_at.0,
    }
}

fn decode_producer(import: proto::ImportProducer) -> Result<ImportProducer, Malformed> {
    let epoch = i16::try_from(import.producer_epoch).ok();
    let producer = epoch.and_then(|epoch| Producer::new(import.producer_id, epoch));
    Ok(ImportProducer {
        transactional_id: import.transactional_id,
        producer: producer.ok_or(Malformed("producer"))?,
        timeout_ms: import.timeout_ms,
        updated_at: WallClockMs(import.updated_at_ms),
    })
}

fn encode_progress(own: Progress) -> proto::Progress {
    let nanoseconds = |age: Duration| u64::try_from(age.as_nanos()).unwrap_or(u64::MAX);
    proto::Progress {
        partition: Some(own.id.into()),
        leader_epoch: own.leader_epoch.get(),
        high_watermark: own.high_watermark.get(),
        log_end_offset: own.log_end_offset.get(),
        touched: own.touched.get(),
        matched_ago_ns: own.matched_ago.map(nanoseconds),
        fault: own.fault.map(|fault| match fault {
            Fault::OutOfRange => progress::Fault::OutOfRange(proto::Empty {}),
            Fault::Broken(reason) => progress::Fault::Broken(reason),
            Fault::Failing(reason) => progress::Fault::Failing(reason),
        }),
    }
}

fn decode_progress(message: proto::Progress) -> Result<Progress, Malformed> {
    Ok(Progress {
        id: convert::partition(message.partition)?,
        leader_epoch: convert::leader_epoch(message.leader_epoch)?,
        high_watermark: convert::offset(message.high_watermark)?,
        log_end_offset: convert::offset(message.log_end_offset)?,
        touched: convert::offset(message.touched)?,
        matched_ago: message.matched_ago_ns.map(Duration::from_nanos),
        fault: message.fault.map(|fault| match fault {
            progress::Fault::OutOfRange(_) => Fault::OutOfRange,
            progress::Fault::Broken(reason) => Fault::Broken(reason),
            progress::Fault::Failing(reason) => Fault::Failing(reason),
        }),
    })
}

fn encode_skipped(id: String, skipped: Skipped) -> proto::SkippedImport {
    let reason = match skipped {
        Skipped::InUse => skipped_import::Reason::InUse(proto::Empty {}),
        Skipped::Refused(message) => skipped_import::Reason::Refused(message),
    };
    proto::SkippedImport {
        id,
        reason: Some(reason),
    }
}

fn decode_skipped(import: proto::SkippedImport) -> Result<(String, Skipped), Malformed> {
    let skipped = match convert::required(import.reason, "reason")? {
        skipped_import::Reason::InUse(_) => Skipped::InUse,
        skipped_import::Reason::Refused(message) => Skipped::Refused(message),
    };
    Ok((import.id, skipped))
}

fn encode_status(name: String, status: MirrorStatus) -> proto::MirrorStatus {
    let topics = status.topics.into_iter().map(|topic| proto::TopicLag {
        name: topic.name,
        partitions: topic.partitions as u64,
        records: topic.records,
    });
    proto::MirrorStatus {
        name,
        topics: topics.collect(),
        cut_time_ms: status.cut_time.map(|time| time.0),
        waiting_for: status.waiting_for,
        problems: status.problems,
        notices: status.notices,
    }
}

fn decode_status(message: proto::MirrorStatus) -> Result<(String, MirrorStatus), Malformed> {
    let topics = convert::each(message.topics, |topic| {
        Ok(TopicLag {
            name: topic.name,
            partitions: convert::count(topic.partitions)?,
            records: topic.records,
        })
    })?;
    let status = MirrorStatus {
        topics,
        cut_time: message.cut_time_ms.map(WallClockMs),
        waiting_for: message.waiting_for,
        problems: message.problems,
        notices: message.notices,
    };
    Ok((message.name, status))
}

#[cfg(test)]
mod tests {
    use ottla_types::Offset;

    use super::*;

    #[test]
    fn an_import_keeps_deletions_apart_from_empty_values() {
        let id = convert::partition_id(&[1; 16], 2).unwrap();
        let offset = SourceOffset {
            offset: 0,
            leader_epoch: Some(LeaderEpoch::ZERO),
            metadata: String::new(),
        };
        let call = Call::Import {
            mirror: "m".to_owned(),
            version: 3,
            groups: vec![GroupImport {
                group_id: "g".to_owned(),
                offsets: vec![
                    ("t".to_owned(), PartitionIndex(0), Some(offset)),
                    ("t".to_owned(), PartitionIndex(1), None),
                ],
                shares: vec![(id, Some(Default::default())), (id, None)],
            }],
            producers: vec![ImportProducer {
                transactional_id: "x".to_owned(),
                producer: Producer::new(4, 5).unwrap(),
                timeout_ms: 6,
                updated_at: WallClockMs(7),
            }],
        };
        let decoded = Call::try_from(proto::MirrorCall::from(call.clone())).unwrap();
        assert_eq!(format!("{decoded:?}"), format!("{call:?}"));
    }

    #[test]
    fn a_partition_that_was_never_fetched_has_not_matched_recently() {
        let sent = Progress {
            id: convert::partition_id(&[1; 16], 2).unwrap(),
            leader_epoch: LeaderEpoch::saturating(3),
            high_watermark: Offset::saturating(4),
            log_end_offset: Offset::saturating(5),
            touched: Offset::saturating(6),
            matched_ago: Some(Duration::MAX),
            fault: Some(Fault::OutOfRange),
        };
        let decoded = decode_progress(encode_progress(sent.clone())).unwrap();
        let matched_ago = Some(Duration::from_nanos(u64::MAX));
        assert_eq!(
            format!("{decoded:?}"),
            format!(
                "{:?}",
                Progress {
                    matched_ago,
                    ..sent
                }
            )
        );
    }
}

//! The calls of a backup round, and their conversions to and from the messages of
//! `proto/peer.proto`.

use std::fmt::Display;

use ottla_bucket::{DataRef, Part, PartitionPoint};
use ottla_coordinator::cut::Step;
use ottla_metadata::{ObjectId, RemoteLog};
use ottla_rpc::{
    convert::{self, Malformed},
    peer::{self as proto, BackupStep, backup_call, backup_reply},
};
use ottla_types::{PartitionId, WallClockMs};

use crate::context::BackupStatus;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Call {
    Cut {
        number: u64,
        step: Step,
    },
    /// Asks the broker to upload the records below the consistent cut with this `number`.
    Upload {
        number: u64,
    },
    Published(BackupStatus),
}

/// The reply to every backup call. It is empty except for [`Call::Upload`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    pub(super) part: Part,
    /// The partitions that have a log on the broker, but could not be included.
    pub(super) unknown: Vec<PartitionId>,
}

impl From<Call> for proto::BackupCall {
    fn from(call: Call) -> Self {
        let kind = match call {
            Call::Cut { number, step } => {
                let step = match step {
                    Step::Transactions => BackupStep::Transactions,
                    Step::Offsets => BackupStep::Offsets,
                    Step::Records => BackupStep::Records,
                    Step::Schemas => BackupStep::Schemas,
                };
                backup_call::Kind::Cut(proto::BackupCut {
                    number,
                    step: step.into(),
                })
            }
            Call::Upload { number } => backup_call::Kind::Upload(number),
            Call::Published(status) => backup_call::Kind::Published(proto::BackupStatus {
                newest_ms: status.newest.map(|time| time.0),
                incomplete_partitions: status.incomplete_partitions as u64,
                erasure_conflicts: status.erasure_conflicts as u64,
            }),
        };
        proto::BackupCall { kind: Some(kind) }
    }
}

impl TryFrom<proto::BackupCall> for Call {
    type Error = Malformed;

    fn try_from(call: proto::BackupCall) -> Result<Self, Malformed> {
        Ok(match convert::required(call.kind, "kind")? {
            backup_call::Kind::Cut(cut) => Call::Cut {
                number: cut.number,
                step: match cut.step() {
                    BackupStep::Transactions => Step::Transactions,
                    BackupStep::Offsets => Step::Offsets,
                    BackupStep::Records => Step::Records,
                    BackupStep::Schemas => Step::Schemas,
                    BackupStep::Unspecified => return Err(Malformed("step")),
                },
            },
            backup_call::Kind::Upload(number) => Call::Upload { number },
            backup_call::Kind::Published(status) => Call::Published(BackupStatus {
                newest: status.newest_ms.map(WallClockMs),
                incomplete_partitions: convert::count(status.incomplete_partitions)?,
                erasure_conflicts: convert::count(status.erasure_conflicts)?,
            }),
        })
    }
}

pub(crate) fn encode_reply(reply: Result<Report, impl Display>) -> proto::BackupReply {
    let kind = match reply {
        Ok(Report { part, unknown }) => backup_reply::Kind::Report(proto::BackupReport {
            tails: part.tails.into_iter().map(encode_tail).collect(),
            partitions: part.partitions.into_iter().map(encode_point).collect(),
            unknown: unknown.into_iter().map(Into::into).collect(),
        }),
        Err(error) => backup_reply::Kind::Failure(error.to_string()),
    };
    proto::BackupReply { kind: Some(kind) }
}

pub(super) fn decode_reply(
    reply: proto::BackupReply,
) -> Result<Result<Report, convert::PeerFailure>, Malformed> {
    Ok(match convert::required(reply.kind, "kind")? {
        backup_reply::Kind::Report(report) => Ok(Report {
            part: Part {
                tails: convert::each(report.tails, decode_tail)?,
                partitions: convert::each(report.partitions, decode_point)?,
            },
            unknown: convert::each(report.unknown, TryInto::try_into)?,
        }),
        backup_reply::Kind::Failure(reason) => Err(convert::PeerFailure { reason }),
    })
}

fn encode_tail(tail: DataRef) -> proto::DataRef {
    proto::DataRef {
        id: Some(encode_object(tail.id)),
        batch_bytes: tail.batch_bytes,
        index_bytes: tail.index_bytes,
    }
}

fn decode_tail(tail: proto::DataRef) -> Result<DataRef, Malformed> {
    Ok(DataRef {
        id: decode_object(convert::required(tail.id, "id")?)?,
        batch_bytes: tail.batch_bytes,
        index_bytes: tail.index_bytes,
    })
}

fn encode_point(point: PartitionPoint) -> proto::PartitionPoint {
    proto::PartitionPoint {
        partition: Some(point.id.into()),
        leader_epoch: point.leader_epoch.get(),
        remote: Some(encode_log(point.remote)),
        end: point.end.get(),
        touched: point.touched.get(),
        first_tail: point.first_tail as u64,
    }
}

fn decode_point(point: proto::PartitionPoint) -> Result<PartitionPoint, Malformed> {
    Ok(PartitionPoint {
        id: convert::partition(point.partition)?,
        leader_epoch: convert::leader_epoch(point.leader_epoch)?,
        remote: decode_log(convert::required(point.remote, "remote")?)?,
        end: convert::offset(point.end)?,
        touched: convert::offset(point.touched)?,
        first_tail: convert::count(point.first_tail)?,
    })
}

fn encode_log(log: RemoteLog) -> proto::RemoteLog {
    proto::RemoteLog {
        start: log.start.get(),
        end: log.end.get(),
        version: log.version,
        leader_epoch: log.leader_epoch.get(),
        manifest: log.manifest.map(encode_object),
        size_bytes: log.size_bytes,
        segments: log.segments,
        clean: log.clean.get(),
        touched: log.touched.get(),
        is_tiered: log.is_tiered,
    }
}

fn decode_log(log: proto::RemoteLog) -> Result<RemoteLog, Malformed> {
    Ok(RemoteLog {
        start: convert::offset(log.start)?,
        end: convert::offset(log.end)?,
        version: log.version,
        leader_epoch: convert::leader_epoch(log.leader_epoch)?,
        manifest: log.manifest.map(decode_object).transpose()?,
        size_bytes: log.size_bytes,
        segments: log.segments,
        clean: convert::offset(log.clean)?,
        touched: convert::offset(log.touched)?,
        is_tiered: log.is_tiered,
        // A restore point only includes remote logs that their leader has verified.
        may_be_outdated: false,
    })
}

fn encode_object(id: ObjectId) -> proto::ObjectId {
    proto::ObjectId {
        version: id.version,
        unique: convert::uuid_bytes(id.unique),
    }
}

fn decode_object(id: proto::ObjectId) -> Result<ObjectId, Malformed> {
    Ok(ObjectId {
        version: id.version,
        unique: convert::uuid(&id.unique, "unique")?,
    })
}

#[cfg(test)]
mod tests {
    use ottla_types::{LeaderEpoch, Offset};

    use super::*;

    #[test]
    fn every_step_survives_the_conversion_and_an_unknown_one_is_malformed() {
        for step in Step::ALL {
            let call = Call::try_from(proto::BackupCall::from(Call::Cut { number: 7, step }));
            assert!(matches!(call, Ok(Call::Cut { number: 7, step: decoded }) if decoded == step));
        }
        let kind = Some(backup_call::Kind::Cut(proto::BackupCut {
            number: 7,
            step: 99,
        }));
        assert!(Call::try_from(proto::BackupCall { kind }).is_err());
    }

    #[test]
    fn a_report_survives_the_conversion() {
        let id = convert::partition_id(&[1; 16], 2).unwrap();
        let object = ObjectId {
            version: 3,
            unique: uuid::Uuid::from_u128(4),
        };
        let remote = RemoteLog {
            start: Offset::saturating(5),
            end: Offset::saturating(6),
            version: 7,
            leader_epoch: LeaderEpoch::saturating(8),
            manifest: Some(object),
            size_bytes: 9,
            segments: 10,
            clean: Offset::saturating(11),
            touched: Offset::saturating(12),
            is_tiered: true,
            may_be_outdated: false,
        };
        let part = Part {
            tails: vec![DataRef {
                id: object,
                batch_bytes: 13,
                index_bytes: 14,
            }],
            partitions: vec![PartitionPoint {
                id,
                leader_epoch: LeaderEpoch::saturating(15),
                remote,
                end: Offset::saturating(16),
                touched: Offset::saturating(17),
                first_tail: 1,
            }],
        };
        let report = Report {
            part: part.clone(),
            unknown: vec![id],
        };
        let decoded = decode_reply(encode_reply(Ok::<_, &str>(report)))
            .unwrap()
            .unwrap();
        assert_eq!((decoded.part, decoded.unknown), (part, vec![id]));
    }
}

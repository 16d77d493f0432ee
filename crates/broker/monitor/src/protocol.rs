//! The queries and reports that brokers exchange, and their messages in `proto/monitor.proto`.

pub(crate) mod connections;

use std::{collections::BTreeMap, error::Error};

use bytes::Bytes;
use prost::Message as _;

use ottla_rpc::{
    convert::{Malformed, partition_id, uuid_bytes},
    monitor::{self as proto, query::Kind},
};
use ottla_stats::{
    Diagnosis, GroupLag, Lag, LagSample, PartitionLag, Rates, RecordLocation, TopicStats,
};
use ottla_types::{Offset, PartitionId, Reported};

use self::connections::ClientFilter;

/// The `committed` field of a partition without a commit, as in OffsetFetch.
const NO_OFFSET: i64 = -1;

pub(crate) type Position = (PartitionId, Offset);

/// Why a broker sent no report. The reason is only logged.
pub(crate) type QueryError = Box<dyn Error + Send + Sync>;

/// A request for one broker's share of the statistics.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Query {
    /// The high watermark and the timestamp of the first unread batch, for each committed offset.
    Backlogs(Vec<Position>),
    /// The throughput samples after this time in Unix milliseconds.
    Throughput(i64),
    /// The statistics of the named topics, or of all topics.
    Topics(Option<Vec<String>>),
    /// The last sample of every group, without partitions.
    Groups,
    /// A new measurement of these groups, with their history.
    GroupDetails(Vec<String>),
    /// The watermarks, and the last sample of every group with partitions.
    Offsets,
    /// The records of some clients' connections.
    Clients(ClientFilter),
}

/// The response to a [`Query`]. Only the requested fields are filled.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Report {
    /// One entry per position; `None` if the broker does not lead it or could not read it in time.
    pub(crate) backlogs: Vec<Option<Backlog>>,
    pub(crate) throughput: Vec<(i64, Rates)>,
    pub(crate) topics: Vec<(String, TopicStats)>,
    pub(crate) groups: Vec<(String, GroupLag)>,
    pub(crate) watermarks: Vec<(PartitionId, (Offset, Offset))>,
    /// Still encoded, because their times are converted when they are decoded.
    pub(crate) connections: Option<proto::Connections>,
}

/// The records from a position to the end of its partition.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Backlog {
    pub(crate) log_start_offset: Offset,
    pub(crate) last_stable_offset: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) log_end_offset: Offset,
    /// The timestamp of the first batch with records, or `None` if there is none.
    pub(crate) timestamp: Option<i64>,
}

impl Backlog {
    /// Returns the age of the first batch, or 0 if there is none.
    pub(crate) fn age_seconds(&self, now_ms: i64) -> f64 {
        // A negative timestamp means that the producer set none.
        let timestamp = self.timestamp.filter(|at| (0..now_ms).contains(at));
        timestamp.map_or(0.0, |at| (now_ms - at) as f64 / 1000.0)
    }
}

/// The offsets of partitions and groups, of one broker or of all.
#[derive(Debug, Default)]
pub struct Offsets {
    /// The log start offset and the high watermark on each partition's leader.
    pub watermarks: BTreeMap<PartitionId, (Offset, Offset)>,
    pub groups: BTreeMap<String, GroupLag>,
}

impl Query {
    pub(crate) fn encode(self) -> Bytes {
        let kind = Some(match self {
            Query::Backlogs(positions) => Kind::Backlogs(proto::Positions {
                positions: map(positions, |(id, offset)| proto::Position {
                    topic_id: uuid_bytes(id.topic_id.uuid()),
                    partition: id.partition.get(),
                    offset: offset.get(),
                }),
            }),
            Query::Throughput(after_ms) => Kind::ThroughputAfterMs(after_ms),
            Query::Topics(Some(names)) => Kind::Topics(proto::Names { names }),
            Query::Topics(None) => Kind::AllTopics(proto::Everything {}),
            Query::Groups => Kind::Groups(proto::Everything {}),
            Query::GroupDetails(names) => Kind::GroupDetails(proto::Names { names }),
            Query::Offsets => Kind::Offsets(proto::Everything {}),
            Query::Clients(filter) => Kind::Clients(filter.encode()),
        });
        proto::Query { kind }.encode_to_vec().into()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Query, QueryError> {
        let position = |position: proto::Position| -> Result<Position, Malformed> {
            Ok((
                partition_id(&position.topic_id, position.partition)?,
                Offset::saturating(position.offset),
            ))
        };
        let kind = proto::Query::decode(bytes)?.kind;
        Ok(match kind.ok_or(Malformed("kind"))? {
            Kind::Backlogs(proto::Positions { positions }) => {
                let positions = positions.into_iter().map(position);
                Query::Backlogs(positions.collect::<Result<_, _>>()?)
            }
            Kind::ThroughputAfterMs(after_ms) => Query::Throughput(after_ms),
            Kind::Topics(topics) => Query::Topics(Some(topics.names)),
            Kind::AllTopics(_) => Query::Topics(None),
            Kind::Groups(_) => Query::Groups,
            Kind::GroupDetails(groups) => Query::GroupDetails(groups.names),
            Kind::Offsets(_) => Query::Offsets,
            Kind::Clients(filter) => Query::Clients(ClientFilter::decode(filter)),
        })
    }
}

impl Report {
    pub(crate) fn encode(self) -> Bytes {
        let rates = |rates: Rates| proto::Rates {
            records_in: rates.records_in,
            bytes_in: rates.bytes_in,
            bytes_out: rates.bytes_out,
            follower_bytes_out: rates.follower_bytes_out,
        };
        let report = proto::Report {
            backlogs: map(self.backlogs, |backlog| proto::Backlog {
                high_watermark: backlog.map(|known| known.high_watermark.get()),
                timestamp: backlog.and_then(|known| known.timestamp),
                log_start_offset: backlog.map(|known| known.log_start_offset.get()),
                last_stable_offset: backlog.map(|known| known.last_stable_offset.get()),
                log_end_offset: backlog.map(|known| known.log_end_offset.get()),
            }),
            throughput: map(self.throughput, |(time_ms, sample)| proto::Throughput {
                time_ms,
                rates: Some(rates(sample)),
            }),
            topics: map(self.topics, |(name, stats)| proto::Topic {
                name,
                records: stats.records,
                size_bytes: stats.size_bytes,
                rates: Some(rates(stats.rates)),
            }),
            groups: map(self.groups, encode_group),
            watermarks: map(self.watermarks, |(id, (start, end))| proto::Watermarks {
                topic_id: uuid_bytes(id.topic_id.uuid()),
                partition: id.partition.get(),
                log_start_offset: start.get(),
                high_watermark: end.get(),
            }),
            connections: self.connections,
        };
        report.encode_to_vec().into()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Report, QueryError> {
        let report = proto::Report::decode(bytes)?;
        let rates = |encoded: Option<proto::Rates>| {
            encoded.map_or_else(Rates::default, |rates| Rates {
                records_in: rates.records_in,
                bytes_in: rates.bytes_in,
                bytes_out: rates.bytes_out,
                follower_bytes_out: rates.follower_bytes_out,
            })
        };
        let watermarks = report.watermarks.into_iter().map(|watermarks| {
            let offsets = (
                Offset::saturating(watermarks.log_start_offset),
                Offset::saturating(watermarks.high_watermark),
            );
            partition_id(&watermarks.topic_id, watermarks.partition).map(|id| (id, offsets))
        });
        Ok(Report {
            backlogs: map(report.backlogs, |backlog| {
                let offset = |offset: Option<i64>| offset.map(Offset::saturating);
                Some(Backlog {
                    log_start_offset: offset(backlog.log_start_offset)?,
                    last_stable_offset: offset(backlog.last_stable_offset)?,
                    high_watermark: offset(backlog.high_watermark)?,
                    log_end_offset: offset(backlog.log_end_offset)?,
                    timestamp: backlog.timestamp,
                })
            }),
            throughput: map(report.throughput, |sample| {
                (sample.time_ms, rates(sample.rates))
            }),
            topics: map(report.topics, |topic| {
                let stats = TopicStats {
                    records: topic.records,
                    size_bytes: topic.size_bytes,
                    rates: rates(topic.rates),
                };
                (topic.name, stats)
            }),
            groups: map(report.groups, decode_group),
            watermarks: watermarks.collect::<Result<_, _>>()?,
            connections: report.connections,
        })
    }
}

fn encode_group((id, group): (String, GroupLag)) -> proto::Group {
    let lag = |Lag { records, seconds }| proto::Lag { records, seconds };
    let rows = group.partitions.into_iter().map(|row| proto::PartitionLag {
        topic: row.topic.as_ref().into(),
        partition: row.partition,
        committed: row.committed.unwrap_or(NO_OFFSET),
        high_watermark: row.high_watermark,
        lag: row.lag.map(lag),
        uncommitted_seconds: row.uncommitted_seconds,
    });
    let (uncommitted, partitions) = rows.partition(|row| row.committed == NO_OFFSET);
    proto::Group {
        id,
        kind: group.kind.to_string(),
        state: group.state.to_string(),
        members: group.members as u64,
        topics: map(group.topics, |topic| topic.as_ref().into()),
        lag: Some(lag(group.lag)),
        unknown_partitions: group.unknown_partitions as u64,
        partitions,
        uncommitted,
        history: map(group.history, |sample| proto::LagSample {
            time_ms: sample.time_ms,
            lag: Some(lag(sample.lag)),
        }),
        diagnosis: Some(encode_diagnosis(group.diagnosis)),
    }
}

fn encode_diagnosis(diagnosis: Diagnosis) -> proto::Diagnosis {
    proto::Diagnosis {
        status: diagnosis.status.to_string(),
        cause: diagnosis.cause.map(|cause| cause.to_string()),
        summary: diagnosis.summary,
        advice: diagnosis.advice,
        records: map(diagnosis.records, |record| proto::RecordLocation {
            topic: record.topic.as_ref().into(),
            partition: record.partition,
            offset: record.offset,
        }),
        other_topics: map(diagnosis.other_topics, |topic| topic.as_ref().into()),
        denied_principal: diagnosis.denied_principal,
    }
}

fn decode_diagnosis(diagnosis: proto::Diagnosis) -> Diagnosis {
    Diagnosis {
        status: Reported::from_name(&diagnosis.status),
        cause: diagnosis.cause.as_deref().map(Reported::from_name),
        summary: diagnosis.summary,
        advice: diagnosis.advice,
        records: map(diagnosis.records, |record| RecordLocation {
            topic: record.topic.into(),
            partition: record.partition,
            offset: record.offset,
        }),
        other_topics: map(diagnosis.other_topics, Into::into),
        denied_principal: diagnosis.denied_principal,
    }
}

fn decode_group(mut group: proto::Group) -> (String, GroupLag) {
    group.partitions.append(&mut group.uncommitted);
    group
        .partitions
        .sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    let lag = |proto::Lag { records, seconds }| Lag { records, seconds };
    let decoded = GroupLag {
        kind: Reported::from_name(&group.kind),
        state: Reported::from_name(&group.state),
        members: group.members.try_into().unwrap_or(usize::MAX),
        topics: map(group.topics, Into::into),
        lag: lag(group.lag.unwrap_or_default()),
        unknown_partitions: group.unknown_partitions.try_into().unwrap_or(usize::MAX),
        partitions: map(group.partitions, |row| PartitionLag {
            topic: row.topic.into(),
            partition: row.partition,
            committed: (row.committed != NO_OFFSET).then_some(row.committed),
            high_watermark: row.high_watermark,
            lag: row.lag.map(lag),
            uncommitted_seconds: row.uncommitted_seconds,
        }),
        history: map(group.history, |sample| LagSample {
            time_ms: sample.time_ms,
            lag: lag(sample.lag.unwrap_or_default()),
        }),
        diagnosis: group.diagnosis.map(decode_diagnosis).unwrap_or_default(),
    };
    (group.id, decoded)
}

fn map<A, B>(items: Vec<A>, convert: impl FnMut(A) -> B) -> Vec<B> {
    items.into_iter().map(convert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_and_reports_survive_encoding() {
        let id = partition_id(&[7; 16], 3).unwrap();
        for query in [
            Query::Backlogs(vec![(id, Offset::saturating(5))]),
            Query::Throughput(0),
            Query::Topics(None),
            Query::Topics(Some(Vec::new())),
            Query::Groups,
            Query::GroupDetails(vec!["g".into()]),
            Query::Offsets,
            Query::Clients(ClientFilter {
                groups: ["g".into()].into(),
                clients: [("User:a".into(), "app".into())].into(),
            }),
        ] {
            assert_eq!(Query::decode(query.clone().encode()).unwrap(), query);
        }
        let records = 1;
        let seconds = 2.0;
        let lag = Lag { records, seconds };
        let rates = Rates {
            records_in: 3.0,
            bytes_in: 4.0,
            bytes_out: 5.0,
            follower_bytes_out: 6.0,
        };
        // An unknown value must not turn into zero, nor zero into unknown.
        let partition = |known: bool| PartitionLag {
            topic: "t".into(),
            partition: 6,
            committed: known.then_some(0),
            high_watermark: known.then_some(0),
            lag: known.then(Lag::default),
            uncommitted_seconds: if known { 0.0 } else { 1.5 },
        };
        let backlog = |timestamp| Backlog {
            log_start_offset: Offset::saturating(1),
            last_stable_offset: Offset::saturating(2),
            high_watermark: Offset::saturating(0),
            log_end_offset: Offset::saturating(3),
            timestamp,
        };
        let group = GroupLag {
            kind: Reported::from_name("share"),
            state: Reported::from_name("Stable"),
            members: 8,
            topics: vec!["t".into()],
            lag,
            unknown_partitions: 9,
            partitions: vec![partition(true), partition(false)],
            history: vec![LagSample { time_ms: 10, lag }],
            diagnosis: Diagnosis {
                cause: Some(Reported::from_name("crash-loop")),
                advice: "advice".into(),
                records: vec![RecordLocation {
                    topic: "t".into(),
                    partition: 1,
                    offset: 2,
                }],
                other_topics: vec!["u".into()],
                denied_principal: Some("User:a".into()),
                ..Diagnosis::default()
            },
        };
        let topic = TopicStats {
            records: 11,
            size_bytes: 12,
            rates,
        };
        let report = Report {
            backlogs: vec![None, Some(backlog(None)), Some(backlog(Some(0)))],
            throughput: vec![(13, rates)],
            topics: vec![("t".into(), topic)],
            groups: vec![("g".into(), group)],
            watermarks: vec![(id, (Offset::saturating(14), Offset::saturating(15)))],
            connections: None,
        };
        assert_eq!(Report::decode(report.clone().encode()).unwrap(), report);
    }
}

//! Conversions between the calls of share groups and the messages of `proto/peer.proto`.

use ottla_coordinator::share::{ShareState, StateEpoch, SyncItem, SyncResult, SyncShareState};
use ottla_rpc::{
    convert::{self, Malformed},
    peer::{self as proto, share_call, share_reply, sync_item, sync_result},
};
use ottla_types::PartitionId;

use super::host::{PeerReply, PeerRequest};

impl From<PeerRequest> for proto::ShareCall {
    fn from(request: PeerRequest) -> Self {
        let kind = match request {
            PeerRequest::Sync(SyncShareState { group_id, items }) => {
                let items = items.into_iter().map(|(id, item)| encode_item(id, item));
                share_call::Kind::Sync(proto::SyncShareState {
                    group_id,
                    items: items.collect(),
                })
            }
            PeerRequest::Bounds(ids) => share_call::Kind::Bounds(proto::Partitions {
                partitions: ids.into_iter().map(Into::into).collect(),
            }),
            PeerRequest::Append(id, batch) => share_call::Kind::Append(proto::AppendBatch {
                partition: Some(id.into()),
                batch,
            }),
        };
        proto::ShareCall { kind: Some(kind) }
    }
}

impl TryFrom<proto::ShareCall> for PeerRequest {
    type Error = Malformed;

    fn try_from(call: proto::ShareCall) -> Result<Self, Malformed> {
        Ok(match convert::required(call.kind, "kind")? {
            share_call::Kind::Sync(sync) => PeerRequest::Sync(SyncShareState {
                group_id: sync.group_id,
                items: convert::each(sync.items, decode_item)?,
            }),
            share_call::Kind::Bounds(ids) => {
                PeerRequest::Bounds(convert::each(ids.partitions, TryInto::try_into)?)
            }
            share_call::Kind::Append(append) => {
                PeerRequest::Append(convert::partition(append.partition)?, append.batch)
            }
        })
    }
}

impl From<PeerReply> for proto::ShareReply {
    fn from(reply: PeerReply) -> Self {
        let kind = match reply {
            PeerReply::Synced(results) => share_reply::Kind::Synced(proto::SyncResults {
                results: results.into_iter().map(encode_result).collect(),
            }),
            PeerReply::Bounds(bounds) => {
                let ranges = bounds.into_iter().map(|(id, offsets)| proto::OffsetRange {
                    partition: Some(id.into()),
                    start: offsets.start.get(),
                    end: offsets.end.get(),
                });
                share_reply::Kind::Bounds(proto::OffsetRanges {
                    ranges: ranges.collect(),
                })
            }
            PeerReply::Appended => share_reply::Kind::Appended(proto::Empty {}),
        };
        proto::ShareReply { kind: Some(kind) }
    }
}

impl TryFrom<proto::ShareReply> for PeerReply {
    type Error = Malformed;

    fn try_from(reply: proto::ShareReply) -> Result<Self, Malformed> {
        Ok(match convert::required(reply.kind, "kind")? {
            share_reply::Kind::Synced(synced) => {
                PeerReply::Synced(convert::each(synced.results, decode_result)?)
            }
            share_reply::Kind::Bounds(bounds) => {
                PeerReply::Bounds(convert::each(bounds.ranges, |range| {
                    let offsets = convert::offset(range.start)?..convert::offset(range.end)?;
                    Ok((convert::partition(range.partition)?, offsets))
                })?)
            }
            share_reply::Kind::Appended(_) => PeerReply::Appended,
        })
    }
}

fn encode_item(id: PartitionId, item: SyncItem) -> proto::SyncItem {
    let kind = match item {
        SyncItem::Load(leader_epoch, start_offset) => {
            sync_item::Kind::Load(proto::LoadShareState {
                leader_epoch: leader_epoch.get(),
                start_offset: start_offset.get(),
            })
        }
        SyncItem::Store(state) => sync_item::Kind::Store(encode_state(state)),
    };
    proto::SyncItem {
        partition: Some(id.into()),
        kind: Some(kind),
    }
}

fn decode_item(message: proto::SyncItem) -> Result<(PartitionId, SyncItem), Malformed> {
    let item = match convert::required(message.kind, "kind")? {
        sync_item::Kind::Load(load) => SyncItem::Load(
            convert::leader_epoch(load.leader_epoch)?,
            convert::offset(load.start_offset)?,
        ),
        sync_item::Kind::Store(state) => SyncItem::Store(decode_state(state)?),
    };
    Ok((convert::partition(message.partition)?, item))
}

fn encode_result(result: SyncResult) -> proto::SyncResult {
    let kind = match result {
        SyncResult::Loaded(state) => sync_result::Kind::Loaded(encode_state(state)),
        SyncResult::Stored => sync_result::Kind::Stored(proto::Empty {}),
        SyncResult::Fenced => sync_result::Kind::Fenced(proto::Empty {}),
    };
    proto::SyncResult { kind: Some(kind) }
}

fn decode_result(result: proto::SyncResult) -> Result<SyncResult, Malformed> {
    Ok(match convert::required(result.kind, "kind")? {
        sync_result::Kind::Loaded(state) => SyncResult::Loaded(decode_state(state)?),
        sync_result::Kind::Stored(_) => SyncResult::Stored,
        sync_result::Kind::Fenced(_) => SyncResult::Fenced,
    })
}

fn encode_state(state: ShareState) -> proto::ShareState {
    let StateEpoch(coordinator_epoch, state_number) = state.state_epoch;
    proto::ShareState {
        coordinator_epoch: coordinator_epoch.get(),
        state_number,
        leader_epoch: state.leader_epoch.get(),
        version: state.version,
        start_offset: state.start_offset.get(),
        first_partition_count: state.first_partition_count,
        runs: state.runs,
    }
}

fn decode_state(state: proto::ShareState) -> Result<ShareState, Malformed> {
    let coordinator_epoch = convert::leader_epoch(state.coordinator_epoch)?;
    Ok(ShareState {
        state_epoch: StateEpoch(coordinator_epoch, state.state_number),
        leader_epoch: convert::leader_epoch(state.leader_epoch)?,
        version: state.version,
        start_offset: convert::offset(state.start_offset)?,
        first_partition_count: state.first_partition_count,
        // Copy the bytes: a shared slice would keep the stream's whole receive buffer in memory for
        // as long as the state lives.
        runs: state.runs.to_vec().into(),
    })
}

#[cfg(test)]
mod tests {
    use ottla_types::{LeaderEpoch, Offset};

    use super::*;

    fn state() -> ShareState {
        ShareState {
            state_epoch: StateEpoch(LeaderEpoch::saturating(1), 2),
            leader_epoch: LeaderEpoch::saturating(3),
            version: 4,
            start_offset: Offset::saturating(5),
            first_partition_count: 6,
            runs: vec![7].into(),
        }
    }

    #[test]
    fn share_calls_and_replies_round_trip_through_protobuf() {
        let id = convert::partition_id(&[1; 16], 8).unwrap();
        let start = Offset::saturating(9);
        let end = Offset::saturating(10);
        let load = SyncItem::Load(LeaderEpoch::saturating(11), start);
        for request in [
            PeerRequest::Sync(SyncShareState {
                group_id: "g".to_owned(),
                items: vec![(id, load), (id, SyncItem::Store(state()))],
            }),
            PeerRequest::Bounds(vec![id]),
            PeerRequest::Append(id, vec![12].into()),
        ] {
            let expected = format!("{request:?}");
            let decoded = PeerRequest::try_from(proto::ShareCall::from(request)).unwrap();
            assert_eq!(format!("{decoded:?}"), expected);
        }
        let results = vec![
            SyncResult::Loaded(state()),
            SyncResult::Stored,
            SyncResult::Fenced,
        ];
        for reply in [
            PeerReply::Synced(results),
            PeerReply::Bounds(vec![(id, start..end)]),
            PeerReply::Appended,
        ] {
            let expected = format!("{reply:?}");
            let decoded = PeerReply::try_from(proto::ShareReply::from(reply)).unwrap();
            assert_eq!(format!("{decoded:?}"), expected);
        }
    }

    #[test]
    fn an_unknown_result_or_a_negative_offset_is_malformed() {
        assert_eq!(
            decode_result(proto::SyncResult::default()),
            Err(Malformed("kind"))
        );
        let negative = proto::ShareState {
            start_offset: -1,
            ..encode_state(state())
        };
        assert_eq!(decode_state(negative), Err(Malformed("offset")));
    }
}

//! Bodies of raft messages, encoded with the metadata crate's codec.

use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::raft::VoteRequest;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tonic::Status;

use super::types::{LogId, Snapshot, SnapshotMeta, TypeConfig, Vote};

const CHUNK_BYTES: usize = 1 << 20;
/// Largest snapshot that a follower buffers.
const SNAPSHOT_BYTES_MAX: usize = 2 << 30;

/// The first message of a snapshot stream. Raw chunks follow it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SnapshotHeader {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
    pub(super) size_bytes: usize,
}

/// A candidate's request for a vote or pre-vote.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct VoteMessage {
    pub(super) vote: Vote,
    pub(super) last_log_id: Option<LogId>,
    /// Whether the leader of the previous term has handed over to the candidate, so that the
    /// leader's lease does not apply (Raft dissertation, section 4.2.3).
    #[serde(default)]
    pub(super) leadership_transfer: bool,
}

impl From<&VoteRequest<TypeConfig>> for VoteMessage {
    fn from(request: &VoteRequest<TypeConfig>) -> VoteMessage {
        VoteMessage {
            vote: request.vote,
            last_log_id: request.last_log_id,
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

impl VoteMessage {
    /// Returns the request for a voter whose vote is `own`. A leadership transfer overrides only
    /// the lease of the leader that made the transfer, not the lease of a later leader.
    pub(super) fn for_voter(&self, own: Vote) -> VoteRequest<TypeConfig> {
        let is_successor = own.leader_id.term.checked_add(1) == Some(self.vote.leader_id.term);
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: (self.leadership_transfer && is_successor).then_some(own),
        }
    }
}

/// A follower's response to AppendEntries. A follower appends all entries or none.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum AppendEntriesResponse {
    Success,
    /// The follower lacks the entry that precedes those of the request.
    Conflict,
    HigherVote(Vote),
}

/// Decodes a message body, reporting a malformed one as INVALID_ARGUMENT.
pub(super) fn decode_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, Status> {
    ottla_metadata::codec::decode(body).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Splits a snapshot into message bodies: the header, then the chunks.
pub(super) fn split_snapshot(vote: Vote, snapshot: Snapshot) -> Vec<Bytes> {
    let data = Bytes::from(snapshot.snapshot);
    let header = SnapshotHeader {
        vote,
        meta: snapshot.meta,
        size_bytes: data.len(),
    };
    let mut bodies = vec![ottla_metadata::codec::encode(&header).into()];
    bodies.extend(data.chunks(CHUNK_BYTES).map(|chunk| data.slice_ref(chunk)));
    bodies
}

/// Returns the next item of a snapshot stream, which must arrive within `limit`.
pub(super) async fn next_part<T>(
    parts: &mut (impl Stream<Item = Result<T, Status>> + Unpin),
    limit: Duration,
) -> Result<T, Status> {
    tokio::time::timeout(limit, parts.next())
        .await
        .map_err(|_| Status::deadline_exceeded("the snapshot stream stalled"))?
        .ok_or_else(|| Status::invalid_argument("the snapshot stream ended early"))?
}

/// Collects exactly `size_bytes` from `chunks`: openraft accepts complete snapshots only.
pub(super) async fn collect_snapshot(
    size_bytes: usize,
    mut chunks: impl Stream<Item = Result<Bytes, Status>> + Unpin,
    limit: Duration,
) -> Result<Vec<u8>, Status> {
    if size_bytes > SNAPSHOT_BYTES_MAX {
        return Err(Status::invalid_argument("the snapshot exceeds 2 GiB"));
    }
    let mut data = Vec::new();
    while data.len() < size_bytes {
        data.extend_from_slice(&next_part(&mut chunks, limit).await?);
    }
    if data.len() > size_bytes {
        return Err(Status::invalid_argument(
            "the snapshot exceeds its declared size",
        ));
    }
    Ok(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An upgrade of openraft must not change what controllers send to each other.
    #[test]
    fn golden_raft_messages() {
        use crate::raft::types::log_id;
        use openraft::raft::{
            AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, VoteResponse,
        };

        let vote = Vote::new_committed(3, 1.into());
        let id = Some(log_id(3, 9));
        let append = AppendEntriesRequest::<TypeConfig> {
            vote,
            prev_log_id: id,
            entries: Vec::new(),
            leader_commit: id,
        };
        let appended = [
            AppendEntriesResponse::Success,
            AppendEntriesResponse::Conflict,
            AppendEntriesResponse::HigherVote(vote),
        ];
        let messages = (
            (append, appended),
            VoteMessage::from(&VoteRequest::new(vote, id)),
            VoteResponse::<TypeConfig>::new(vote, id, true),
            SnapshotResponse::<TypeConfig>::new(vote),
            TransferLeaderRequest::<TypeConfig>::new(vote, 2.into(), id),
        );
        let encoded = ottla_metadata::codec::encode(&messages);
        ottla_golden::check_bytes(ottla_types::Level::V1, "raft-messages", &encoded);
    }

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_previous_term() {
        let message = VoteMessage {
            vote: Vote::new(4, 2.into()),
            last_log_id: None,
            leadership_transfer: true,
        };
        let [previous, later] = [3, 4].map(|term| Vote::new_committed(term, 1.into()));
        assert_eq!(
            message.for_voter(previous).leadership_transfer_from,
            Some(previous)
        );
        assert_eq!(message.for_voter(later).leadership_transfer_from, None);
    }

    #[tokio::test]
    async fn a_snapshot_survives_the_round_trip_and_an_incomplete_one_is_rejected() {
        let data: Vec<u8> = (0..=250).cycle().take(CHUNK_BYTES + 17).collect();
        let snapshot = Snapshot {
            meta: SnapshotMeta::default(),
            snapshot: data.clone(),
        };
        let bodies = split_snapshot(Vote::new_committed(3, 1.into()), snapshot);
        let size = decode_body::<SnapshotHeader>(&bodies[0])
            .unwrap()
            .size_bytes;
        for length in 0..bodies[0].len() {
            assert!(decode_body::<SnapshotHeader>(&bodies[0][..length]).is_err());
        }
        let collect = |size, end| {
            let chunks = futures::stream::iter(bodies[1..end].iter().cloned().map(Ok));
            collect_snapshot(size, chunks, Duration::from_secs(30))
        };
        assert_eq!(collect(size, 3).await.unwrap(), data);
        assert!(collect(size, 2).await.is_err());
        assert!(collect(size - 1, 3).await.is_err());
        let stalled = collect_snapshot(size, futures::stream::pending(), Duration::ZERO);
        assert!(stalled.await.is_err());
    }
}

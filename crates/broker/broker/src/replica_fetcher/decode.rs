//! Converts protobuf replication frames into inputs for the replication state machine.

use ottla_records::batches;
use ottla_replication::{FrameHeader, FrameKind, tail::LeaderLog};
use ottla_rpc::replication::Frame;
use ottla_storage::CleanerMarks;
use ottla_types::{LeaderEpoch, Offset};

/// Extracts a frame's epoch, offsets and kind. Malformed batches count as a rejection, so that the
/// follower resubscribes. CRCs are checked later, on append.
pub(super) fn frame_header(frame: &Frame) -> Option<FrameHeader> {
    let kind = if frame.error != 0 {
        FrameKind::Rejected
    } else if frame.diverging {
        FrameKind::Diverging {
            epoch: LeaderEpoch::new(frame.diverging_epoch)?,
            end: Offset::new(frame.diverging_end_offset)?,
        }
    } else if frame.out_of_range {
        FrameKind::OutOfRange
    } else if frame.records.is_empty() {
        FrameKind::Marks
    } else {
        data_kind(frame).unwrap_or(FrameKind::Rejected)
    };
    Some(FrameHeader {
        leader_epoch: LeaderEpoch::new(frame.leader_epoch)?,
        subscription: frame.subscription,
        high_watermark: Offset::saturating(frame.high_watermark),
        log_start_offset: Offset::saturating(frame.log_start_offset),
        kind,
    })
}

/// Returns the leader's compaction offsets, which are zero unless the frame is from its compacted
/// range.
pub(super) fn cleaner_marks(frame: &Frame) -> CleanerMarks {
    let compacted = frame.compacted.unwrap_or_default();
    CleanerMarks {
        purged: Offset::saturating(compacted.purged_offset),
        clean: Offset::saturating(compacted.clean_offset),
        touched: Offset::saturating(compacted.touched_offset),
    }
}

/// Returns the description of the leader's log that comes with a divergence.
pub(super) fn leader_log(frame: &Frame) -> Option<LeaderLog> {
    let log = frame.leader_log.as_ref()?;
    Some(LeaderLog {
        last_epoch: log.last_epoch.and_then(LeaderEpoch::new),
        log_end_offset: Offset::new(log.log_end_offset)?,
        next_epoch: log.next_epoch.and_then(LeaderEpoch::new),
    })
}

fn data_kind(frame: &Frame) -> Option<FrameKind> {
    let mut first = None;
    let mut next = Offset::ZERO;
    let mut batch_epoch = LeaderEpoch::ZERO;
    for element in &frame.records {
        for batch in batches(element) {
            let (header, _) = batch.ok()?;
            first.get_or_insert(header.first_offset());
            next = header.next_offset();
            batch_epoch = batch_epoch.max(header.leader_epoch().unwrap_or_default());
        }
    }
    // A frame from a compacted range also covers the offset gap before its first batch.
    let from = frame
        .compacted
        .map(|compacted| Offset::saturating(compacted.from_offset));
    Some(FrameKind::Data {
        base_offset: first?.min(from.or(first)?),
        next_offset: next,
        batch_epoch,
    })
}

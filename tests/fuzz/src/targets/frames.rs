//! Fuzzes framing and request headers (guarantee `malformed-input-rejected`). The frames must not
//! depend on how the input is split into reads, and a length prefix alone must not cause a large
//! allocation.

use bytes::BytesMut;

use ottla_wire::{Frame, next_frame, take_header};

use crate::allocations::within;

const LIMIT_BYTES: usize = 100 << 20;
/// Memory allowed for a frame of which only the first bytes have arrived.
const PARTIAL_FRAME_BYTES: usize = 600 << 10;

/// Runs one input. The first byte selects the read size; the rest is the client's byte stream.
pub fn run(input: &[u8]) {
    let Some((&step, sent)) = input.split_first() else {
        return;
    };
    let single_read = frames(sent, sent.len().max(1));
    let split_reads = frames(sent, usize::from(step) + 1);
    assert_eq!(single_read, split_reads, "frames depend on how they arrive");
    for frame in &single_read {
        let mut body = BytesMut::from(&frame[..]);
        within(2 * frame.len() + 1024, || {
            if let Ok(header) = take_header(&mut body) {
                assert!(header.api.versions().contains(header.version));
                assert!(header.client_id.is_none_or(|id| id.len() <= 256));
                assert!(frame.ends_with(&body));
            }
        });
    }
}

fn frames(sent: &[u8], step: usize) -> Vec<Vec<u8>> {
    let mut whole = Vec::new();
    let bound = 6 * sent.len() + PARTIAL_FRAME_BYTES;
    within(bound, || {
        let mut inbox = BytesMut::new();
        let mut pieces = sent.chunks(step);
        loop {
            match next_frame(&mut inbox, LIMIT_BYTES) {
                Ok(Frame::Whole(frame)) => whole.push(frame.to_vec()),
                Ok(Frame::Partial { reserve_bytes, .. }) => {
                    let Some(piece) = pieces.next() else { break };
                    inbox.reserve(reserve_bytes);
                    inbox.extend_from_slice(piece);
                }
                Err(_) => break,
            }
        }
    });
    whole
}

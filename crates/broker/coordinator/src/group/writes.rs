//! Writes the records of a group's [`Membership`](crate::Membership) and holds the responses that
//! depend on them.
//!
//! # Invariant
//! One write is in flight at a time, and the keys of a failed write are included in the next write.
//! So by the time a member is given a partition, the previous owner's release of it is committed
//! (guarantee `one-owner-per-partition`).

use std::collections::BTreeSet;

use ottla_types::MonotonicMs;

use crate::{
    GroupError, MembershipKey, Now, OffsetsRecord, Rebalance, Reply, ReplyToken,
    outbox::{Outbox, Purpose},
};

use super::{Group, Kind};

/// Delay before a failed write is repeated, unless a request needs it earlier.
const RETRY_MS: u64 = 1_000;

#[derive(Debug, Default)]
struct Write {
    keys: BTreeSet<MembershipKey>,
    replies: Vec<(ReplyToken, Reply)>,
}

impl Write {
    fn respond(&mut self, result: &Result<(), GroupError>, out: &mut Outbox) {
        for (token, reply) in self.replies.drain(..) {
            match result {
                Ok(()) => out.reply(token, reply),
                Err(error) => out.reply(token, reply.failed(error.clone())),
            }
        }
    }
}

/// The membership records of one group that are not known to be committed.
#[derive(Debug, Default)]
pub(super) struct Writes {
    next: Write,
    in_flight: Write,
    /// The causes of the new group epochs since the last call of `flush`.
    rebalances: Vec<Rebalance>,
    pub(super) retry_at: Option<MonotonicMs>,
}

impl Writes {
    pub(super) fn add(&mut self, keys: impl IntoIterator<Item = MembershipKey>) {
        self.next.keys.extend(keys);
    }

    pub(super) fn contains(&self, key: &MembershipKey) -> bool {
        self.next.keys.contains(key) || self.in_flight.keys.contains(key)
    }

    pub(super) fn abandon(&mut self, error: &GroupError, out: &mut Outbox) {
        self.in_flight.respond(&Err(error.clone()), out);
        self.next.respond(&Err(error.clone()), out);
    }
}

impl Group {
    /// Returns the keys of the membership records that are not known to be committed.
    pub(crate) fn unwritten_keys(&self) -> impl Iterator<Item = &MembershipKey> {
        self.writes.next.keys.union(&self.writes.in_flight.keys)
    }

    pub(super) fn collect_changes(&mut self) {
        if let Kind::Managed(group) = &mut self.kind {
            self.writes.add(group.membership.take_changes());
            self.writes
                .rebalances
                .extend(std::mem::take(&mut group.membership.rebalances));
        }
    }

    /// Sends a reply once the record with this key is committed.
    pub(crate) fn reply_after(
        &mut self,
        key: MembershipKey,
        token: ReplyToken,
        reply: Reply,
        out: &mut Outbox,
    ) {
        self.collect_changes();
        if self.writes.contains(&key) {
            // Wait for the next write, not the one in flight. Only a write that starts after the
            // request proves that this broker was still the coordinator when it arrived.
            self.writes.add([key]);
            self.writes.next.replies.push((token, reply));
            self.writes.retry_at = None;
        } else {
            out.reply(token, reply);
        }
    }

    /// Starts the next write if there are changes and no write is in flight.
    pub(crate) fn flush(&mut self, has_classic_record: bool, out: &mut Outbox) {
        self.collect_changes();
        for rebalance in std::mem::take(&mut self.writes.rebalances) {
            out.rebalances.push((self.id.clone(), rebalance));
        }
        let is_dead = self.is_dead();
        let writes = &mut self.writes;
        let must_wait = !writes.in_flight.keys.is_empty() || writes.retry_at.is_some();
        if writes.next.keys.is_empty() || must_wait || is_dead {
            return;
        }
        writes.in_flight = std::mem::take(&mut writes.next);
        let keys = &self.writes.in_flight.keys;
        let has_header = keys.contains(&MembershipKey::Header);
        // The header decides the group's type. An upgrade writes it last, and a downgrade deletes
        // it before the members' records. So no member is lost if only a prefix of the write is
        // committed.
        let mut records = Vec::new();
        if has_header && let Some(classic) = self.classic() {
            records = classic.records(&self.id, true, None);
        }
        records.extend(keys.iter().map(|key| self.membership_record(key.clone())));
        if has_header && has_classic_record && self.membership().is_some() {
            records.push(OffsetsRecord::Group {
                group_id: self.id.clone(),
                value: None,
            });
        }
        out.persist(
            records,
            Purpose::Membership {
                group_id: self.id.clone(),
            },
        );
    }

    pub(crate) fn on_membership_persisted(
        &mut self,
        now: Now,
        result: &Result<(), GroupError>,
        out: &mut Outbox,
    ) {
        let mut write = std::mem::take(&mut self.writes.in_flight);
        write.respond(result, out);
        if result.is_err() {
            self.writes.add(write.keys);
            self.writes.next.respond(result, out);
            self.writes.retry_at = Some(now.monotonic.plus_ms(RETRY_MS));
        }
    }

    fn membership_record(&self, key: MembershipKey) -> OffsetsRecord {
        OffsetsRecord::Membership {
            group_id: self.id.clone(),
            value: self
                .membership()
                .and_then(|membership| membership.value(&key)),
            key,
        }
    }
}

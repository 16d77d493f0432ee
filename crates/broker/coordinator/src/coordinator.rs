//! The state machine for all groups of one offsets partition.
//!
//! On a follower it holds only the committed state. On the leader it also holds *live* groups,
//! which start from the committed state and include changes that are not committed yet. A response
//! that depends on a record waits until that record is committed. Losing the leadership discards
//! the live groups (guarantee `committed-offsets-survive`).

mod accounts;
mod admin;
mod classic;
mod expiry;
mod in_doubt;
mod members;
mod notices;
mod offsets;
mod share_state;

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{MonotonicMs, ProducerId};

use crate::{
    CommittedState, Effect, GroupError, GroupRules, Now, OffsetsRecord, PersistToken, Reply,
    StateBudget, Topics,
    group::{Group, accepted},
    outbox::{Outbox, Purpose},
    share::store::ShareWrites,
};

use self::{accounts::Accounts, in_doubt::InDoubtCommits};

/// Maximum length of a group id that fits in a record key.
const GROUP_ID_BYTES_MAX: usize = 32_767;

/// The state machine for all groups of one partition of `__consumer_offsets`. It does no I/O: the
/// caller writes the records and sends the replies that it emits.
#[derive(Debug)]
pub struct Coordinator {
    rules: GroupRules,
    committed: CommittedState,
    groups: BTreeMap<String, Group>,
    /// Each group's next timer deadline. An entry is not updated when its deadline moves later,
    /// because heartbeats extend sessions far more often than sessions expire.
    deadlines: BTreeSet<(MonotonicMs, String)>,
    scheduled: BTreeMap<String, MonotonicMs>,
    accounts: Accounts,
    in_doubt: InDoubtCommits,
    share_writes: ShareWrites,
    outbox: Outbox,
    active: bool,
    activated_at: MonotonicMs,
    /// The metadata index of the last change of topics or ACLs.
    metadata_index: u64,
}

impl Coordinator {
    /// Creates an inactive coordinator with no groups and no memory limit.
    pub fn new(rules: GroupRules) -> Coordinator {
        Coordinator::with_budget(rules, StateBudget::default())
    }

    /// Like [`Coordinator::new`], but charges the groups to `budget`.
    pub fn with_budget(rules: GroupRules, budget: StateBudget) -> Coordinator {
        Coordinator {
            rules,
            committed: CommittedState::default(),
            groups: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            scheduled: BTreeMap::new(),
            accounts: Accounts::new(budget),
            in_doubt: InDoubtCommits::default(),
            share_writes: ShareWrites::default(),
            outbox: Outbox::default(),
            active: false,
            activated_at: MonotonicMs(0),
            metadata_index: 0,
        }
    }

    pub fn committed(&self) -> &CommittedState {
        &self.committed
    }

    /// Applies a committed record. The caller passes records in log order.
    pub fn apply(&mut self, now: Now, record: OffsetsRecord) {
        self.recreate_group(now, &record);
        let group_id = record.group_id().to_owned();
        self.committed.apply(now.monotonic, record);
        self.update_charge(&group_id);
    }

    /// Recreates a live group if an offset or owner record for it is committed after the group was
    /// dropped from memory.
    fn recreate_group(&mut self, now: Now, record: &OffsetsRecord) {
        if self.active
            && let OffsetsRecord::Offset {
                group_id,
                value: Some(_),
                ..
            }
            | OffsetsRecord::Owner {
                group_id,
                value: Some(_),
            } = record
            && !self.groups.contains_key(group_id)
        {
            self.groups
                .insert(group_id.clone(), Group::new(group_id, now));
        }
    }

    /// Buffers a replicated record of a transaction that is still open (guarantee
    /// `atomic-transactions`).
    pub fn apply_transactional(
        &mut self,
        now: Now,
        producer_id: ProducerId,
        record: OffsetsRecord,
    ) {
        self.recreate_group(now, &record);
        let group_id = record.group_id().to_owned();
        self.committed.apply_transactional(producer_id, record);
        self.update_charge(&group_id);
    }

    pub fn end_transaction(&mut self, now: Now, producer_id: ProducerId, commit: bool) {
        let group_ids = self.committed.pending.groups_of(producer_id);
        self.committed
            .end_transaction(now.monotonic, producer_id, commit);
        for group_id in group_ids {
            self.update_charge(&group_id);
        }
    }

    /// Starts serving by loading live groups from the committed state. Call this on the leader
    /// after the whole log has been applied.
    pub fn activate(&mut self, now: Now) {
        self.forget_groups();
        self.active = true;
        self.activated_at = now.monotonic;
        for (group_id, stored) in self.committed.groups() {
            let group = Group::restore(group_id, now, &self.rules, stored);
            self.groups.insert(group_id.clone(), group);
        }
        for group_id in self.committed.pending.group_ids() {
            self.groups
                .entry(group_id.clone())
                .or_insert_with(|| Group::new(group_id, now));
        }
        let ids: Vec<String> = self.groups.keys().cloned().collect();
        for group_id in ids {
            self.schedule(&group_id);
        }
    }

    /// Stops serving: fails all waiting requests with `NotCoordinator` and discards uncommitted
    /// state.
    pub fn deactivate(&mut self) {
        self.active = false;
        let error = GroupError::NotCoordinator;
        for group in self.groups.values_mut() {
            group.abandon(&error, &mut self.outbox);
        }
        for purpose in self.outbox.drop_pending() {
            fail_waiter(purpose, &error, &mut self.outbox);
        }
        self.forget_groups();
        self.update_all_charges();
    }

    fn forget_groups(&mut self) {
        self.groups.clear();
        self.deadlines.clear();
        self.scheduled.clear();
        self.in_doubt = InDoubtCommits::default();
    }

    /// Removes and returns the effects emitted since the last call, in order.
    pub fn take_effects(&mut self) -> Vec<Effect<OffsetsRecord, Reply>> {
        self.outbox.take_effects()
    }

    /// Returns when [`Coordinator::on_time`] must be called next.
    pub fn next_deadline(&self) -> Option<MonotonicMs> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Fires all due timers. Each group runs at most once per call, even if it sets a timer that is
    /// already due.
    pub fn on_time(&mut self, now: Now) {
        let first_later = (now.monotonic.plus_ms(1), String::new());
        let later = self.deadlines.split_off(&first_later);
        for (_, group_id) in std::mem::replace(&mut self.deadlines, later) {
            self.scheduled.remove(&group_id);
            if let Some(group) = self.groups.get_mut(&group_id) {
                group.on_time(now, &self.rules, &mut self.outbox);
            }
            self.reschedule_or_remove(&group_id);
        }
    }

    /// Extends every member's session by `ms` milliseconds, after a process stall during which no
    /// heartbeat could be received.
    pub fn extend_sessions(&mut self, ms: u64) {
        for group in self.groups.values_mut() {
            group.extend_sessions(ms);
        }
    }

    /// Handles the result of an [`Effect::Persist`]. On success the records must already have been
    /// passed to [`Coordinator::apply`]. After a failure they may still be committed later.
    pub fn on_persisted(&mut self, now: Now, token: PersistToken, result: Result<(), GroupError>) {
        let Some(purpose) = self.outbox.take_pending(token) else {
            return;
        };
        if result.is_ok() {
            self.in_doubt.resolve_before(token);
        }
        self.release(token);
        let reset = self.outbox.resets.remove(&token);
        self.outbox.notices.extend(reset.filter(|_| result.is_ok()));
        let persisted = token;
        let out = &mut self.outbox;
        match purpose {
            Purpose::Generation {
                group_id,
                generation,
            } => {
                if let Some((group, mut step)) = self.classic_step(now, &group_id) {
                    group.on_generation_persisted(&mut step, generation, &result);
                }
                self.reschedule_or_remove(&group_id);
            }
            Purpose::Assignment {
                group_id,
                generation,
            } => {
                if let Some((group, mut step)) = self.classic_step(now, &group_id) {
                    group.on_assignment_persisted(&mut step, generation, &result);
                }
                self.reschedule_or_remove(&group_id);
            }
            Purpose::Membership { group_id } => {
                if let Some(group) = self.groups.get_mut(&group_id) {
                    group.on_membership_persisted(now, &result, out);
                }
                self.schedule(&group_id);
            }
            Purpose::Shares {
                group_id,
                write,
                reply,
            } => {
                if result.is_ok() {
                    self.share_writes.on_committed(&group_id, write);
                }
                if let Some((token, reply)) = reply {
                    out.reply(
                        token,
                        result
                            .err()
                            .map(|error| reply.failed(error))
                            .unwrap_or(reply),
                    );
                }
            }
            Purpose::StaticMember { token, joined } => {
                out.join(token, result.map(|()| joined));
            }
            Purpose::Commit {
                group_id,
                token,
                response,
            } => {
                if let Some(group) = self.groups.get_mut(&group_id) {
                    group.remove_pending_offsets(&response);
                }
                if result.is_err() {
                    self.in_doubt.add(persisted, &group_id, accepted(&response));
                }
                out.reply(token, Reply::Commit(result.map(|()| response)));
                self.reschedule_or_remove(&group_id);
            }
            Purpose::DeleteGroup { group_id, token } => {
                self.on_group_deleted(now, &group_id, token, result);
            }
            Purpose::DeleteOffsets { token, response } => {
                out.reply(token, Reply::DeleteOffsets(result.map(|()| response)));
            }
            Purpose::Owner { group_id } => {
                self.on_owner_persisted(&group_id);
                if result.is_ok() {
                    self.store_owner(&group_id);
                }
            }
            Purpose::EmptyGeneration | Purpose::Housekeeping => {}
        }
    }

    /// Removes the group if it has no state worth keeping, and reschedules its timer.
    fn reschedule_or_remove(&mut self, group_id: &str) {
        let is_unused = |group: &Group| group.is_idle() && !group.had_generation();
        let removable = self.groups.get(group_id).is_some_and(is_unused)
            && self.committed.group(group_id).is_none()
            && !self.committed.has_open_transaction(group_id);
        if removable {
            // This group was never stored. A group that has had a generation is kept instead: its
            // record may still be in flight, and the generation id must not be reused (guarantee
            // `one-owner-per-partition`).
            self.groups.remove(group_id);
        }
        self.schedule(group_id);
    }

    /// Finishes any change of a group: writes its changed members and owner, and updates its memory
    /// charge and its timer.
    fn schedule(&mut self, group_id: &str) {
        if let Some(group) = self.groups.get_mut(group_id) {
            let stored = self.committed.group(group_id);
            group.flush(
                stored.is_some_and(|stored| stored.metadata.is_some()),
                &mut self.outbox,
            );
        }
        self.update_charge_with_members(group_id);
        self.store_owner(group_id);
        let wanted = self.groups.get(group_id).and_then(Group::next_deadline);
        let scheduled = self.scheduled.get(group_id).copied();
        match (wanted, scheduled) {
            (Some(wanted), Some(scheduled)) if wanted >= scheduled => {}
            (wanted, scheduled) => {
                if let Some(at) = scheduled {
                    self.deadlines.remove(&(at, group_id.to_owned()));
                    self.scheduled.remove(group_id);
                }
                if let Some(at) = wanted {
                    self.deadlines.insert((at, group_id.to_owned()));
                    self.scheduled.insert(group_id.to_owned(), at);
                }
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn live_group(&self, group_id: &str) -> Option<&Group> {
        self.groups.get(group_id)
    }
}

/// Fails with `InvalidGroupId` if a group id is empty or too long for a record key.
pub fn check_group_id(group_id: &str) -> Result<(), GroupError> {
    if group_id.is_empty() || group_id.len() > GROUP_ID_BYTES_MAX {
        return Err(GroupError::InvalidGroupId);
    }
    Ok(())
}

fn fail_waiter(purpose: Purpose, error: &GroupError, out: &mut Outbox) {
    let error = error.clone();
    match purpose {
        Purpose::Shares {
            reply: Some((token, reply)),
            ..
        } => out.reply(token, reply.failed(error)),
        Purpose::StaticMember { token, .. } => out.join(token, Err(error)),
        Purpose::Commit { token, .. } => out.reply(token, Reply::Commit(Err(error))),
        Purpose::DeleteGroup {
            token: Some(token), ..
        } => {
            out.reply(token, Reply::DeleteGroup(Err(error)));
        }
        Purpose::DeleteOffsets { token, .. } => {
            out.reply(token, Reply::DeleteOffsets(Err(error)));
        }
        // These writes have no waiting request, or the group's members hold the reply tokens.
        Purpose::Generation { .. }
        | Purpose::Assignment { .. }
        | Purpose::Membership { .. }
        | Purpose::Shares { reply: None, .. }
        | Purpose::DeleteGroup { token: None, .. }
        | Purpose::Owner { .. }
        | Purpose::EmptyGeneration
        | Purpose::Housekeeping => {}
    }
}

//! The committed state of a partition's transactional ids.
//!
//! Flink uses a new transactional id for each checkpoint, and every replica holds it for a week. So
//! an id and its state are packed into one small allocation, which takes less than half the memory
//! of a [`TxnMetadata`].

use std::{
    borrow::{Borrow, Cow},
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use ottla_ledger::Tenant;
use ottla_records::{read_varlong, write_varlong};
use ottla_types::{ProducerId, TxnState, WallClockMs};

use super::metadata::{Producer, TxnMetadata};

#[derive(Default)]
pub(super) struct CommittedIds {
    /// All ids, without their partitions.
    packed: BTreeSet<PackedId>,
    /// The full state of the ids that have an open transaction or partitions.
    unfinished: BTreeMap<String, TxnMetadata>,
    /// The tenants that `packed` refers to.
    tenants: BTreeSet<Arc<Tenant>>,
}

impl CommittedIds {
    pub(super) fn len(&self) -> usize {
        self.packed.len()
    }

    pub(super) fn get(&self, id: &str) -> Option<Cow<'_, TxnMetadata>> {
        let unfinished = self.unfinished.get(id).map(Cow::Borrowed);
        unfinished.or_else(|| Some(Cow::Owned(self.packed.get(id.as_bytes())?.unpack())))
    }

    /// Returns the ids after `after`, or all, in order.
    pub(super) fn after<'a>(
        &'a self,
        after: Option<&str>,
    ) -> impl Iterator<Item = (&'a str, Cow<'a, TxnMetadata>)> + use<'a> {
        let start = after.map_or(Bound::Unbounded, |id| Bound::Excluded(id.as_bytes()));
        let range = self.packed.range::<[u8], _>((start, Bound::Unbounded));
        range.map(|packed| {
            let id = str::from_utf8(packed.parts().0).expect("the id was packed from a string");
            let unfinished = self.unfinished.get(id).map(Cow::Borrowed);
            (
                id,
                unfinished.unwrap_or_else(|| Cow::Owned(packed.unpack())),
            )
        })
    }

    /// Returns the ids that have an open transaction, in order.
    pub(super) fn open_ids(&self) -> Vec<String> {
        let open = self
            .unfinished
            .iter()
            .filter(|(_, txn)| txn.state.is_open());
        open.map(|(id, _)| id.clone()).collect()
    }

    /// Replaces the state of an id, or removes the id.
    pub(super) fn set(&mut self, id: String, txn: Option<TxnMetadata>) {
        let old = match &txn {
            Some(txn) => {
                let tenant = txn.tenant.as_ref().map(|tenant| self.intern(tenant));
                self.packed.replace(PackedId::new(&id, txn, tenant))
            }
            None => self.packed.take(id.as_bytes()),
        };
        // Drop an interned tenant after its last use. A count of 2 means that only the old state
        // and `tenants` refer to it.
        if let Some(tenant) = old.and_then(|old| old.tenant)
            && Arc::strong_count(&tenant) == 2
        {
            self.tenants.remove(&tenant);
        }
        match txn.filter(|txn| txn.state.is_open() || !txn.partitions.is_empty()) {
            Some(txn) => self.unfinished.insert(id, txn),
            None => self.unfinished.remove(&id),
        };
    }

    fn intern(&mut self, tenant: &Tenant) -> Arc<Tenant> {
        self.tenants.get(tenant).cloned().unwrap_or_else(|| {
            let shared = Arc::new(tenant.clone());
            self.tenants.insert(Arc::clone(&shared));
            shared
        })
    }
}

/// A transactional id with its state, ordered by the id.
struct PackedId {
    /// The id, then the state's numeric fields as varints, then one byte with the varints' length.
    bytes: Box<[u8]>,
    /// The owner. An `Arc<Tenant>` is half as large as a `Tenant`.
    tenant: Option<Arc<Tenant>>,
}

impl PackedId {
    fn new(id: &str, txn: &TxnMetadata, tenant: Option<Arc<Tenant>>) -> PackedId {
        let numbers: [i64; 10] = [
            txn.producer.id.get(),
            txn.producer.epoch.get().into(),
            txn.previous.map_or(-1, |previous| previous.id.get()),
            txn.previous
                .map_or(-1, |previous| previous.epoch.get().into()),
            txn.next_producer_id.map_or(-1, ProducerId::get),
            txn.timeout_ms.into(),
            txn.state as i64,
            txn.started_at.map_or(-1, |time| time.0),
            txn.updated_at.0,
            txn.client_version.into(),
        ];
        let mut varints = Vec::with_capacity(10 * numbers.len());
        for number in numbers {
            write_varlong(&mut varints, number);
        }
        let len = u8::try_from(varints.len()).expect("ten varints take at most 100 bytes");
        let bytes = [id.as_bytes(), &varints, &[len]].concat().into();
        PackedId { bytes, tenant }
    }

    /// Returns the id and the varints.
    fn parts(&self) -> (&[u8], &[u8]) {
        let end = self.bytes.len() - 1;
        self.bytes[..end].split_at(end - usize::from(self.bytes[end]))
    }

    fn unpack(&self) -> TxnMetadata {
        self.try_unpack()
            .expect("the numbers were packed from these types")
    }

    fn try_unpack(&self) -> Option<TxnMetadata> {
        let mut varints = self.parts().1;
        let mut next = || read_varlong(&mut varints);
        Some(TxnMetadata {
            producer: Producer::new(next()?, next()?.try_into().ok()?)?,
            previous: Producer::new(next()?, next()?.try_into().ok()?),
            next_producer_id: ProducerId::new(next()?),
            timeout_ms: next()?.try_into().ok()?,
            state: next().and_then(|code| TxnState::from_code(code.try_into().ok()?))?,
            partitions: BTreeMap::new(),
            started_at: Some(WallClockMs(next()?)).filter(|time| time.0 != -1),
            updated_at: WallClockMs(next()?),
            client_version: next()?.try_into().ok()?,
            tenant: self.tenant.as_deref().cloned(),
        })
    }
}

impl Borrow<[u8]> for PackedId {
    fn borrow(&self) -> &[u8] {
        self.parts().0
    }
}

impl Ord for PackedId {
    fn cmp(&self, other: &PackedId) -> Ordering {
        self.parts().0.cmp(other.parts().0)
    }
}

impl PartialOrd for PackedId {
    fn partial_cmp(&self, other: &PackedId) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for PackedId {
    fn eq(&self, other: &PackedId) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for PackedId {}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*, sample::select};

    use ottla_types::PartitionIndex;

    use crate::memory::{entry, heap};

    use super::*;

    fn producer() -> impl Strategy<Value = Producer> {
        let id = prop_oneof![0..300i64, Just(i64::MAX), 0..i64::MAX];
        (id, 0..=i16::MAX).prop_map(|(id, epoch)| Producer::new(id, epoch).unwrap())
    }

    prop_compose! {
        fn metadata()(
            (previous, next) in (option::of(producer()), option::of(producer())),
            producer in producer(),
            (timeout_ms, updated_at, client_version) in any::<(i32, i64, i16)>(),
            state in select(TxnState::ALL.to_vec()),
            topic in option::of("[tu]"),
            started_at in option::of(0..i64::MAX),
            tenant in option::of("[abc]"),
        ) -> TxnMetadata {
            TxnMetadata {
                producer,
                previous,
                next_producer_id: next.map(|next| next.id),
                timeout_ms,
                state,
                partitions: BTreeMap::from_iter(topic.map(|topic| (topic, [PartitionIndex(1)].into()))),
                started_at: started_at.map(WallClockMs),
                updated_at: WallClockMs(updated_at),
                client_version,
                tenant: tenant.as_deref().map(Tenant::named),
            }
        }
    }

    proptest! {
        #[test]
        fn packed_transactional_ids_behave_like_a_map(writes in vec(("[aé]{0,2}", option::of(metadata())), 0..20)) {
            let mut ids = CommittedIds::default();
            let mut map = BTreeMap::new();
            for (id, txn) in writes {
                ids.set(id.clone(), txn.clone());
                match txn {
                    Some(txn) => map.insert(id.clone(), txn),
                    None => map.remove(&id),
                };
                assert_eq!(ids.len(), map.len());
                assert_eq!(ids.get(&id).as_deref(), map.get(&id));
                let all = || map.iter().map(|(id, txn)| (id.as_str(), Cow::Borrowed(txn)));
                assert!(ids.after(None).eq(all()));
                assert!(ids.after(Some(&id)).eq(all().filter(|(other, _)| **other > *id)));
                let open = all().filter(|(_, txn)| txn.state.is_open());
                assert_eq!(ids.open_ids(), Vec::from_iter(open.map(|(id, _)| id)));
                let tenants = BTreeSet::from_iter(map.values().flat_map(|txn| &txn.tenant));
                assert!(ids.tenants.iter().map(Arc::as_ref).eq(tenants));
            }
        }
    }

    #[test]
    fn a_finished_transactional_id_of_50_characters_takes_at_most_144_bytes() {
        let txn = TxnMetadata {
            producer: Producer::new(100_000_000, 1).unwrap(),
            previous: Producer::new(100_000_000, 0),
            next_producer_id: None,
            timeout_ms: 3_600_000,
            state: TxnState::CompleteCommit,
            partitions: BTreeMap::new(),
            started_at: Some(WallClockMs(1_800_000_000_000)),
            updated_at: WallClockMs(1_800_000_010_000),
            client_version: 2,
            tenant: Some(Tenant::named("User:flink")),
        };
        let mut ids = CommittedIds::default();
        ids.set("x".repeat(50), Some(txn));
        assert!(ids.unfinished.is_empty());
        let bytes = entry::<PackedId>() + heap(ids.packed.first().unwrap().bytes.len());
        assert!(bytes <= 144, "{bytes}");
    }
}

//! Interning: assigns sequential ids to distinct values, so that states can be stored and compared
//! as ids.

use std::hash::{Hash, Hasher};

use hashbrown::HashTable;

/// A two-way mapping between distinct values and sequential ids.
pub(crate) struct Interner<T> {
    members: Vec<T>,
    ids: HashTable<u32>,
}

impl<T> Default for Interner<T> {
    fn default() -> Interner<T> {
        Interner {
            members: Vec::new(),
            ids: HashTable::new(),
        }
    }
}

impl<T: Eq + Hash> Interner<T> {
    pub(crate) fn intern(&mut self, member: T) -> (u32, bool) {
        let members = &self.members;
        let at = |id: &u32| &members[*id as usize];
        let hash = hash_of(&member);
        if let Some(id) = self.ids.find(hash, |id| *at(id) == member) {
            return (*id, false);
        }
        let id = u32::try_from(members.len()).expect("2^32 states cannot fit in memory");
        self.ids.insert_unique(hash, id, |id| hash_of(at(id)));
        self.members.push(member);
        (id, true)
    }

    pub(crate) fn get(&self, number: u32) -> &T {
        &self.members[number as usize]
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }
}

/// An interner that also caches a summary of each value.
pub(crate) struct SummaryInterner<T, F> {
    members: Interner<T>,
    facts: Vec<F>,
}

impl<T, F> Default for SummaryInterner<T, F> {
    fn default() -> SummaryInterner<T, F> {
        SummaryInterner {
            members: Interner::default(),
            facts: Vec::new(),
        }
    }
}

impl<T: Eq + Hash, F: for<'a> From<&'a T>> SummaryInterner<T, F> {
    pub(crate) fn intern(&mut self, member: T) -> u32 {
        let (number, is_new) = self.members.intern(member);
        if is_new {
            self.facts.push(F::from(self.members.get(number)));
        }
        number
    }

    pub(crate) fn get(&self, number: u32) -> &T {
        self.members.get(number)
    }

    pub(crate) fn facts(&self, number: u32) -> &F {
        &self.facts[number as usize]
    }

    pub(crate) fn len(&self) -> usize {
        self.facts.len()
    }
}

fn hash_of(value: &impl Hash) -> u64 {
    let mut mix = FastHasher::default();
    value.hash(&mut mix);
    mix.finish()
}

/// A fast non-cryptographic hasher for the small integers that make up a state.
#[derive(Clone, Default)]
pub(crate) struct FastHasher(u64);

impl FastHasher {
    fn add(&mut self, word: u64) {
        self.0 = (self.0.rotate_left(5) ^ word).wrapping_mul(0xf135_7aea_2e62_a9c5);
    }
}

impl Hasher for FastHasher {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.add(u64::from_le_bytes(word));
        }
    }

    fn write_u8(&mut self, number: u8) {
        self.add(number.into());
    }

    fn write_u32(&mut self, number: u32) {
        self.add(number.into());
    }

    fn write_u64(&mut self, number: u64) {
        self.add(number);
    }

    fn finish(&self) -> u64 {
        // The hash table uses the highest and lowest bits, so rotate the well-mixed middle bits
        // there.
        (self.0 ^ (self.0 >> 32))
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(26)
    }
}

//! Interning: assigns sequential ids to distinct values, so that states can be stored and compared
//! as ids.

use std::hash::{Hash, Hasher};

use hashbrown::HashTable;

/// A two-way mapping between distinct values and sequential ids.
pub(crate) struct Numbered<T> {
    members: Vec<T>,
    places: HashTable<u32>,
}

impl<T> Default for Numbered<T> {
    fn default() -> Numbered<T> {
        Numbered {
            members: Vec::new(),
            places: HashTable::new(),
        }
    }
}

impl<T: Eq + Hash> Numbered<T> {
    /// Interns a value. Returns its id and whether it is new.
    pub(crate) fn number(&mut self, member: T) -> (u32, bool) {
        let members = &self.members;
        let at = |place: &u32| &members[*place as usize];
        let hash = hash_of(&member);
        if let Some(place) = self.places.find(hash, |place| *at(place) == member) {
            return (*place, false);
        }
        let place = u32::try_from(members.len()).expect("2^32 states cannot fit in memory");
        self.places
            .insert_unique(hash, place, |place| hash_of(at(place)));
        self.members.push(member);
        (place, true)
    }

    pub(crate) fn get(&self, number: u32) -> &T {
        &self.members[number as usize]
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }
}

/// An interner that also caches a summary of each value.
pub(crate) struct Described<T, F> {
    members: Numbered<T>,
    facts: Vec<F>,
}

impl<T, F> Default for Described<T, F> {
    fn default() -> Described<T, F> {
        Described {
            members: Numbered::default(),
            facts: Vec::new(),
        }
    }
}

impl<T: Eq + Hash, F: for<'a> From<&'a T>> Described<T, F> {
    pub(crate) fn number(&mut self, member: T) -> u32 {
        let (number, is_new) = self.members.number(member);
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
    let mut mix = Mix::default();
    value.hash(&mut mix);
    mix.finish()
}

/// A fast non-cryptographic hasher for the small integers that make up a state.
#[derive(Clone, Default)]
pub(crate) struct Mix(u64);

impl Mix {
    fn add(&mut self, word: u64) {
        self.0 = (self.0.rotate_left(5) ^ word).wrapping_mul(0xf135_7aea_2e62_a9c5);
    }
}

impl Hasher for Mix {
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

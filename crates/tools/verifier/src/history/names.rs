//! A string interner.

use std::hash::{BuildHasher, RandomState};

use hashbrown::HashTable;

/// Assigns consecutive ids to distinct strings and stores all of them in one buffer.
#[derive(Debug, Default)]
pub(crate) struct Interner {
    text: String,
    /// The end position of each interned string in `text`.
    ends: Vec<usize>,
    numbers: HashTable<u32>,
    hasher: RandomState,
}

impl Interner {
    /// Returns the string's id, assigning one if it is new. Returns `None` if the ids are
    /// exhausted.
    pub(crate) fn intern(&mut self, name: &str) -> Option<u32> {
        let hash = self.hasher.hash_one(name);
        let text = &self.text;
        let ends = &self.ends;
        if let Some(number) = self
            .numbers
            .find(hash, |number| get(text, ends, *number) == name)
        {
            return Some(*number);
        }
        let number = u32::try_from(self.ends.len())
            .ok()
            .filter(|number| *number < u32::MAX)?;
        self.text.push_str(name);
        self.ends.push(self.text.len());
        let text = &self.text;
        let ends = &self.ends;
        let hasher = &self.hasher;
        self.numbers.insert_unique(hash, number, |number| {
            hasher.hash_one(get(text, ends, *number))
        });
        Some(number)
    }

    /// Returns the id of a string that is already interned.
    pub(crate) fn find(&self, name: &str) -> Option<u32> {
        let hash = self.hasher.hash_one(name);
        let found = self
            .numbers
            .find(hash, |number| get(&self.text, &self.ends, *number) == name);
        found.copied()
    }

    /// Returns the interned string with the given id.
    pub(crate) fn get(&self, number: u32) -> &str {
        get(&self.text, &self.ends, number)
    }

    /// Returns the number of distinct strings.
    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }
}

fn get<'a>(text: &'a str, ends: &[usize], number: u32) -> &'a str {
    let number = number as usize;
    let start = number.checked_sub(1).map_or(0, |before| ends[before]);
    &text[start..ends[number]]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_strings_get_the_same_id() {
        let mut names = Interner::default();
        let numbers: Vec<_> = ["a", "", "b", "a", ""]
            .map(|name| names.intern(name))
            .into();
        assert_eq!(numbers, [0, 1, 2, 0, 1].map(Some));
        assert_eq!([0, 1, 2].map(|number| names.get(number)), ["a", "", "b"]);
        assert_eq!(names.find("c"), None);
    }
}

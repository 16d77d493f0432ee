//! Hash tables for the data path, where searching a B-tree for each batch would be the largest
//! cost.
//!
//! Their iteration order depends only on the insertions and removals, so a simulation can still be
//! replayed. They use foldhash's `quality` hasher, because with some seeds its `fast` hasher gives
//! many collisions among the partitions of a topic.

/// A hash map that iterates in the order of insertion.
pub type IndexMap<K, V> = indexmap::IndexMap<K, V, foldhash::quality::RandomState>;

/// A hash set that iterates in the order of insertion.
pub type IndexSet<T> = indexmap::IndexSet<T, foldhash::quality::RandomState>;

/// The capacity that a reused table is shrunk to. Clearing a table takes time in proportion to its
/// capacity.
pub const KEPT_CAPACITY: usize = 256;

//! The set of all ACLs, indexed by resource pattern and then by principal.
//!
//! The index has no empty maps, so a pattern is present exactly if it has an ACL.

use std::{
    collections::BTreeMap,
    ops::Bound::{Included, Unbounded},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{
    acl::{Acl, PatternType, Resource, ResourceType, WILDCARD},
    filter::{AclFilter, PatternFilter},
};

/// The ACLs of one resource pattern by principal. Each list is sorted.
pub(crate) type ByPrincipal = BTreeMap<String, Vec<Acl>>;
type ByName = BTreeMap<Arc<str>, Arc<ByPrincipal>>;

/// All ACLs of a cluster. Cheap to clone: the index is copied on write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Acl>", into = "Vec<Acl>")]
pub struct Acls {
    index: BTreeMap<(ResourceType, PatternType), Arc<ByName>>,
    len: usize,
}

impl Acls {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Iterates over all ACLs, grouped by resource pattern.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        let patterns = self.index.values().flat_map(|names| names.values());
        patterns.flat_map(|pattern| pattern.values().flatten())
    }

    /// Iterates over the ACLs that a filter selects, in the order of [`Acls::iter`].
    pub fn select<'a>(&'a self, filter: &'a AclFilter) -> impl Iterator<Item = &'a Acl> {
        let range = match filter.resource_name.as_deref() {
            Some(name) if filter.pattern != PatternFilter::Match => {
                (Included(name), Included(name))
            }
            _ => (Unbounded, Unbounded),
        };
        self.index
            .values()
            .flat_map(move |names| names.range::<str, _>(range))
            .flat_map(|(_, pattern)| pattern.values().flatten())
            .filter(|acl| filter.matches(acl))
    }

    pub fn contains(&self, acl: &Acl) -> bool {
        let names = self.index.get(&(acl.resource_type, acl.pattern_type));
        let pattern = names.and_then(|by_name| by_name.get(acl.resource_name.as_str()));
        pattern
            .and_then(|by_principal| by_principal.get(&acl.principal))
            .is_some_and(|acls| acls.contains(acl))
    }

    /// Adds an ACL, unless it is already present.
    pub fn insert(&mut self, acl: Acl) {
        let names = self
            .index
            .entry((acl.resource_type, acl.pattern_type))
            .or_default();
        let pattern = Arc::make_mut(names)
            .entry(acl.resource_name.as_str().into())
            .or_default();
        let list = Arc::make_mut(pattern)
            .entry(acl.principal.clone())
            .or_default();
        if let Err(position) = list.binary_search(&acl) {
            list.insert(position, acl);
            self.len += 1;
        }
    }

    /// Removes an ACL and returns it, if it is present.
    pub fn remove(&mut self, acl: &Acl) -> Option<Acl> {
        let key = (acl.resource_type, acl.pattern_type);
        let names = Arc::make_mut(self.index.get_mut(&key)?);
        let pattern = Arc::make_mut(names.get_mut(acl.resource_name.as_str())?);
        let list = pattern.get_mut(&acl.principal)?;
        let removed = list.remove(list.binary_search(acl).ok()?);
        self.len -= 1;
        if list.is_empty() {
            pattern.remove(&acl.principal);
        }
        if pattern.is_empty() {
            names.remove(acl.resource_name.as_str());
        }
        if names.is_empty() {
            self.index.remove(&key);
        }
        Some(removed)
    }

    /// Iterates over the patterns that cover a resource, the most specific first.
    pub(crate) fn covering<'a>(
        &'a self,
        resource: Resource<'_>,
    ) -> impl Iterator<Item = &'a ByPrincipal> {
        let literals = self.index.get(&(resource.kind, PatternType::Literal));
        let literal = |name: &str| Some(&**literals?.get(name)?);
        let prefixes = self.index.get(&(resource.kind, PatternType::Prefixed));
        let mut rest = resource.name;
        let prefixed = std::iter::from_fn(move || next_prefix(prefixes?, &mut rest));
        literal(resource.name)
            .into_iter()
            .chain(prefixed)
            .chain(literal(WILDCARD))
    }
}

/// Returns the ACLs of the longest prefixed pattern that matches `name`. Shortens `name`, so that
/// the next call finds the next shorter prefix.
fn next_prefix<'a>(prefixes: &'a ByName, name: &mut &str) -> Option<&'a ByPrincipal> {
    while !name.is_empty() {
        // Find the last key that sorts at or before `name`. Every stored prefix of `name` is also a
        // prefix of that key, so the search can continue with the part that the two have in common.
        let (key, pattern) = prefixes
            .range::<str, _>((Unbounded, Included(*name)))
            .next_back()?;
        let pairs = key.bytes().zip(name.bytes());
        let common = pairs.take_while(|(a, b)| a == b).count();
        let is_prefix = common == key.len();
        let end = name.floor_char_boundary(common.saturating_sub(usize::from(is_prefix)));
        *name = &name[..end];
        if is_prefix {
            return Some(pattern);
        }
    }
    None
}

impl FromIterator<Acl> for Acls {
    fn from_iter<I: IntoIterator<Item = Acl>>(list: I) -> Acls {
        let mut acls = Acls::default();
        list.into_iter().for_each(|acl| acls.insert(acl));
        acls
    }
}

impl From<Vec<Acl>> for Acls {
    fn from(list: Vec<Acl>) -> Acls {
        list.into_iter().collect()
    }
}

impl From<Acls> for Vec<Acl> {
    fn from(acls: Acls) -> Vec<Acl> {
        acls.iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::acl::{Operation, Permission};

    const NAMES: [&str; 10] = ["*", "a", "aa", "aab", "ab", "abc", "aè", "aé", "aéb", "b"];

    /// Returns a literal and a prefixed ACL for each name that `mask` selects.
    fn subset(mask: usize) -> Vec<Acl> {
        let names = NAMES
            .iter()
            .enumerate()
            .filter(|(bit, _)| (mask >> bit) & 1 == 1);
        let pairs = names.flat_map(|(_, name)| {
            PatternType::ALL.iter().map(|&pattern_type| Acl {
                resource_type: ResourceType::Topic,
                resource_name: (*name).to_owned(),
                pattern_type,
                principal: "User:a".to_owned(),
                host: "*".to_owned(),
                operation: Operation::Read,
                permission: Permission::Allow,
            })
        });
        pairs.collect()
    }

    #[test]
    fn the_index_finds_the_same_acls_as_a_scan() {
        for mask in 0..1 << NAMES.len() {
            let acls = Acls::from(subset(mask));
            for name in NAMES.into_iter().chain(["", "ac", "aê", "abcd", "c"]) {
                let indexed = acls.covering(Resource::topic(name));
                let indexed =
                    BTreeSet::from_iter(indexed.flat_map(|pattern| pattern.values().flatten()));
                assert_eq!(
                    indexed,
                    acls.iter().filter(|acl| acl.covers(name)).collect()
                );
                assert_eq!(acls.covering(Resource::group(name)).count(), 0);
            }
        }
    }

    #[test]
    fn removing_acls_leaves_no_trace_and_does_not_change_clones() {
        let all = Acls::from([subset(0b111), subset(0b111)].concat());
        let mut acls = all.clone();
        for acl in all.iter() {
            assert_eq!(acls.remove(acl).as_ref(), Some(acl));
            assert_eq!(acls.remove(acl), None);
        }
        assert_eq!(acls, Acls::default());
        assert_eq!((all.len(), all.iter().count()), (6, 6));
    }
}

//! A map for the few replicas of one partition.
//!
//! A `BTreeMap` allocates space for eleven entries, which would be most of an idle leader's memory.

use ottla_types::BrokerId;

/// Values by broker id, in ascending order of the ids. It allocates no spare capacity.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BrokerMap<V>(Vec<(BrokerId, V)>);

impl<V> Default for BrokerMap<V> {
    fn default() -> Self {
        BrokerMap(Vec::new())
    }
}

impl<V> BrokerMap<V> {
    fn position(&self, broker: BrokerId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&broker, |(id, _)| *id)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, broker: &BrokerId) -> Option<&V> {
        let entry = self.0.iter().find(|(id, _)| id == broker);
        entry.map(|(_, value)| value)
    }

    pub fn get_mut(&mut self, broker: &BrokerId) -> Option<&mut V> {
        let entry = self.0.iter_mut().find(|(id, _)| id == broker);
        entry.map(|(_, value)| value)
    }

    /// Adds the broker's value, or replaces it.
    pub fn insert(&mut self, broker: BrokerId, value: V) {
        match self.position(broker) {
            Ok(at) => self.0[at].1 = value,
            Err(at) => {
                self.0.reserve_exact(1);
                self.0.insert(at, (broker, value));
            }
        }
    }

    /// Returns the broker's value, after adding the default if it has none.
    pub fn get_or_default(&mut self, broker: BrokerId) -> &mut V
    where
        V: Default,
    {
        let at = self.position(broker).unwrap_or_else(|at| {
            self.insert(broker, V::default());
            at
        });
        &mut self.0[at].1
    }

    pub fn remove(&mut self, broker: &BrokerId) -> Option<V> {
        Some(self.0.remove(self.position(*broker).ok()?).1)
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&BrokerId, &V) -> bool) {
        self.0.retain(|(broker, value)| keep(broker, value));
    }

    /// Removes all values and frees the memory.
    pub fn clear(&mut self) {
        self.0 = Vec::new();
    }

    pub fn iter(&self) -> impl Iterator<Item = (&BrokerId, &V)> {
        self.0.iter().map(|(broker, value)| (broker, value))
    }

    pub fn keys(&self) -> impl Iterator<Item = &BrokerId> {
        self.0.iter().map(|(broker, _)| broker)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.0.iter_mut().map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_broker_map_behaves_like_a_btree_map(steps in prop::collection::vec((0..3, 0..6, any::<u8>()), 0..30)) {
            let mut map = BrokerMap::default();
            let mut model = BTreeMap::new();
            for (step, broker, value) in steps {
                let broker = BrokerId(broker);
                match step {
                    0 => {
                        map.insert(broker, value);
                        model.insert(broker, value);
                    }
                    1 => prop_assert_eq!(map.remove(&broker), model.remove(&broker)),
                    _ => prop_assert_eq!(map.get_or_default(broker), model.entry(broker).or_default()),
                }
                prop_assert_eq!(map.get(&broker), model.get(&broker));
                prop_assert!(map.iter().eq(&model));
            }
        }
    }
}

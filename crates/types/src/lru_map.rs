//! [`LruMap`]: a map of bounded size that drops the entries that were not used for the longest time.
//!
//! Always: it holds the entries that were used last, as many as it is made for, and at most as many again. Use is tracked by two
//! generations: a recent entry is found without a change to the map, and the older generation is dropped as a whole.
//!
//! Hashes are seeded, so that clients cannot prepare names that collide. Foldhash does not resist those who measure hashes for long, as SipHash
//! does, but takes a tenth of the time; and the map's size bounds what a lookup among colliding names can cost.

use std::borrow::Borrow;
use std::hash::Hash;

use foldhash::{HashMap, HashMapExt as _};

/// A map of bounded size. Values are returned as copies, so they should be cheap to clone.
pub struct LruMap<K, V> {
    entries_max: usize,
    young: HashMap<K, V>,
    old: HashMap<K, V>,
}

impl<K: Eq + Hash, V: Clone> LruMap<K, V> {
    /// Creates an empty map that keeps the `entries_max` entries used last, and at most as many again.
    pub fn new(entries_max: usize) -> LruMap<K, V> {
        LruMap { entries_max, young: HashMap::new(), old: HashMap::new() }
    }

    /// Returns the value of a key, which counts as a use.
    pub fn find<Q: Eq + Hash + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        if let Some(value) = self.young.get(key) {
            return Some(value.clone());
        }
        let (key, value) = self.old.remove_entry(key)?;
        self.insert(key, value.clone());
        Some(value)
    }

    /// Returns the value of a key for a change, which does not count as a use.
    pub fn get_mut<Q: Eq + Hash + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        self.young.get_mut(key).or_else(|| self.old.get_mut(key))
    }

    /// Sets the value of a key, which counts as a use.
    pub fn insert(&mut self, key: K, value: V) {
        if self.young.len() >= self.entries_max {
            // The emptied map keeps its room, so it need not grow again.
            self.old.clear();
            std::mem::swap(&mut self.old, &mut self.young);
        }
        self.young.insert(key, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRIES_MAX: usize = 8;

    #[test]
    fn used_entries_stay_and_the_size_is_bounded() {
        let mut map = LruMap::new(ENTRIES_MAX);
        map.insert("used".to_owned(), 0);
        for number in 1..100 {
            map.insert(number.to_string(), number);
            assert_eq!(map.find("used"), Some(0), "after {number} others");
            assert!(map.young.len() <= ENTRIES_MAX && map.old.len() <= ENTRIES_MAX);
        }
        assert_eq!(map.find("1"), None);
    }

    #[test]
    fn a_replaced_or_changed_value_does_not_come_back() {
        for others in 0..3 * ENTRIES_MAX {
            let mut map = LruMap::new(ENTRIES_MAX);
            let fill = |map: &mut LruMap<String, usize>| (0..others).for_each(|number| map.insert(number.to_string(), number));
            map.insert("key".to_owned(), 1000);
            fill(&mut map);
            map.insert("key".to_owned(), 1001);
            *map.get_mut("key").unwrap() += 1;
            fill(&mut map);
            assert!(map.find("key").is_none_or(|value| value == 1002), "{others} others");
        }
    }
}

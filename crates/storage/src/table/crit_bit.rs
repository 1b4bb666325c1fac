//! [`CritBitTree`]: the order of a set of keys, as a binary trie without one-way branches (Morrison, "PATRICIA", JACM 15(4), 1968).
//!
//! A lookup in this tree reads one stored key. A binary search reads a dozen, each from another place in memory, and the keys of a folder differ only
//! in their last bytes.
//!
//! Always: a branch names the first bit in which the keys below it differ, so bits rise on the way down. Keys are only added.
//! The caller stores the keys. The tree numbers them from 0 in insertion order, and reads them through a `key_of` function.

use std::ops::Bound;

use crate::codec::common_prefix_bytes;

/// Orders keys by their bytes. Takes 12 bytes for each.
#[derive(Default)]
pub(super) struct CritBitTree {
    root: Option<Link>,
    /// One fewer than there are keys.
    branches: Vec<Branch>,
}

struct Branch {
    bit: Bit,
    /// The keys in which the bit is 0, and those in which it is 1.
    children: [Link; 2],
}

/// A subtree: the number of a key or of a branch, and in the lowest bit which of them it is.
#[derive(Clone, Copy)]
struct Link(u32);

impl Link {
    fn to_key(number: usize) -> Link {
        Link(u32::try_from(2 * number).expect("a tree has fewer than 2^31 keys"))
    }

    fn to_branch(number: usize) -> Link {
        Link(Link::to_key(number).0 | 1)
    }

    fn number(self) -> usize {
        self.0 as usize / 2
    }

    fn is_branch(self) -> bool {
        self.0 & 1 == 1
    }
}

/// The position of a bit in a key. Each byte counts as 16 bits, one of which says that the key has this byte. So a key precedes its extensions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Bit(u32);

impl Bit {
    /// `None`: the keys are equal.
    fn first_difference(one: &[u8], other: &[u8]) -> Option<Bit> {
        let byte = common_prefix_bytes(one, other);
        let difference = symbol(one, byte) ^ symbol(other, byte);
        let first = u32::try_from(byte * 16).expect("a key is shorter than 256 MiB");
        (difference != 0).then(|| Bit(first + difference.leading_zeros()))
    }

    /// The value of this bit in `key`: 0 or 1.
    fn of(self, key: &[u8]) -> usize {
        usize::from(symbol(key, self.0 as usize / 16) << (self.0 % 16) >> 15)
    }
}

fn symbol(key: &[u8], byte: usize) -> u16 {
    key.get(byte).map_or(0, |byte| 0x100 | u16::from(*byte))
}

impl CritBitTree {
    /// An empty tree that takes this many keys without growing.
    pub(super) fn with_capacity(keys: usize) -> CritBitTree {
        CritBitTree { root: None, branches: Vec::with_capacity(keys) }
    }

    /// How many keys it has.
    pub(super) fn len(&self) -> usize {
        self.branches.len() + usize::from(self.root.is_some())
    }

    /// Adds a key, which gets the next number. `key_of` returns the key of an earlier number.
    ///
    /// # Panics
    /// If the tree has this key already.
    pub(super) fn push<'k>(&mut self, key: &[u8], key_of: impl Fn(usize) -> &'k [u8]) {
        let Some(root) = self.root else {
            self.root = Some(Link::to_key(0));
            return;
        };
        let bit = Bit::first_difference(key, key_of(self.most_similar(root, key))).expect("a key is added once");
        let (mut parent, mut link) = (None, root);
        while let Some(branch) = self.branch(link).filter(|branch| branch.bit < bit) {
            let side = branch.bit.of(key);
            (parent, link) = (Some((link.number(), side)), branch.children[side]);
        }
        let added = Link::to_branch(self.branches.len());
        let mut children = [link; 2];
        children[bit.of(key)] = Link::to_key(self.branches.len() + 1);
        self.branches.push(Branch { bit, children });
        match parent {
            Some((number, side)) => self.branches[number].children[side] = added,
            None => self.root = Some(added),
        }
    }

    /// The numbers of the keys from `start` on, in the order of the keys.
    pub(super) fn iter_from<'k>(&self, start: Bound<&[u8]>, key_of: impl Fn(usize) -> &'k [u8]) -> impl Iterator<Item = usize> {
        let mut subtrees = Vec::new();
        self.subtrees_from(start, key_of, |subtree| subtrees.push(subtree));
        std::iter::from_fn(move || Some(self.smallest(subtrees.pop()?, |subtree| subtrees.push(subtree))))
    }

    /// The number of the smallest key above `key`. Allocates nothing.
    pub(super) fn first_above<'k>(&self, key: &[u8], key_of: impl Fn(usize) -> &'k [u8]) -> Option<usize> {
        let mut nearest = None;
        self.subtrees_from(Bound::Excluded(key), key_of, |subtree| nearest = Some(subtree));
        Some(self.smallest(nearest?, drop))
    }

    /// Reports the subtrees that together hold all keys from `start` on, the one with the greatest keys first.
    fn subtrees_from<'k>(&self, start: Bound<&[u8]>, key_of: impl Fn(usize) -> &'k [u8], mut report: impl FnMut(Link)) {
        let Some(mut link) = self.root else { return };
        let (Bound::Included(key) | Bound::Excluded(key)) = start else { return report(link) };
        let difference = Bit::first_difference(key, key_of(self.most_similar(link, key)));
        while let Some(branch) = self.branch(link).filter(|branch| difference.is_none_or(|bit| branch.bit < bit)) {
            let side = branch.bit.of(key);
            if side == 0 {
                report(branch.children[1]);
            }
            link = branch.children[side];
        }
        // What is left is the key itself, or keys that all differ from it in the same bit.
        if difference.map_or(matches!(start, Bound::Included(_)), |bit| bit.of(key) == 0) {
            report(link);
        }
    }

    /// The number of the smallest key of a subtree. Reports the rest of the subtree, greatest keys first.
    fn smallest(&self, mut link: Link, mut report: impl FnMut(Link)) -> usize {
        while let Some(branch) = self.branch(link) {
            report(branch.children[1]);
            link = branch.children[0];
        }
        link.number()
    }

    /// The number of a key of the subtree that has the longest prefix in common with `key`.
    fn most_similar(&self, mut link: Link, key: &[u8]) -> usize {
        while let Some(branch) = self.branch(link) {
            link = branch.children[branch.bit.of(key)];
        }
        link.number()
    }

    fn branch(&self, link: Link) -> Option<&Branch> {
        link.is_branch().then(|| &self.branches[link.number()])
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::disk::Dice;

    /// Often a prefix of another key, empty, or made of zeros.
    fn random_key(dice: &mut Dice) -> Vec<u8> {
        let mut key = vec![7; [0, 7, 16][dice.below(3) as usize]];
        for _ in 0..dice.below(4) {
            key.push([0, 1, 7, 128, 255][dice.below(5) as usize]);
        }
        key
    }

    #[test]
    fn keys_are_ordered_as_in_a_sorted_map() {
        for seed in 0..20 {
            let mut dice = Dice::new(seed);
            let (mut tree, mut keys, mut sorted) = (CritBitTree::default(), Vec::<Vec<u8>>::new(), BTreeMap::new());
            for _ in 0..300 {
                let key = random_key(&mut dice);
                let key_of = |number: usize| &keys[number][..];
                let want = |start| sorted.range::<[u8], _>((start, Bound::Unbounded)).map(|(_, number)| *number);
                for start in [Bound::Included(&key[..]), Bound::Excluded(&key[..]), Bound::Unbounded] {
                    assert!(tree.iter_from(start, key_of).eq(want(start)), "seed {seed}, from {start:?}");
                }
                assert_eq!(tree.first_above(&key, key_of), want(Bound::Excluded(&key)).next(), "seed {seed}, above {key:?}");
                if !sorted.contains_key(&key) {
                    tree.push(&key, key_of);
                    sorted.insert(key.clone(), keys.len());
                    keys.push(key);
                }
            }
        }
    }
}

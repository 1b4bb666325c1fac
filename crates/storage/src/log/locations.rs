//! [`Locations`]: the term of each written entry of the log, and where its frame is.
//!
//! Always: an entry takes about eight bytes of memory, which are freed once its whole segment is purged. A log may hold millions of
//! entries, so no operation copies more than the locations in one segment.

use std::collections::VecDeque;

use types::Term;

/// Where a frame is in the log's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Location {
    /// The number of the segment.
    pub(super) segment: u32,
    /// Bytes before the frame in that segment.
    pub(super) offset: u32,
    pub(super) frame_bytes: u32,
}

/// A list of entries, oldest first.
#[derive(Default)]
pub(super) struct Locations {
    /// None is empty, and each starts where the one before ends.
    groups: VecDeque<Group>,
}

/// Consecutive entries of one term in one segment.
struct Group {
    /// The number of its first entry. Only differences between such numbers mean something.
    start: u64,
    term: Term,
    segment: u32,
    /// Offset and length of each entry's frame.
    frames: VecDeque<(u32, u32)>,
}

impl Group {
    fn end(&self) -> u64 {
        self.start + self.frames.len() as u64
    }

    fn location(&self, (offset, frame_bytes): (u32, u32)) -> Location {
        Location { segment: self.segment, offset, frame_bytes }
    }
}

impl Locations {
    fn start(&self) -> u64 {
        self.groups.front().map_or(0, |group| group.start)
    }

    fn end(&self) -> u64 {
        self.groups.back().map_or(0, Group::end)
    }

    pub(super) fn len(&self) -> usize {
        (self.end() - self.start()) as usize
    }

    /// The entry that has `at` others before it.
    pub(super) fn get(&self, at: usize) -> Option<(Term, Location)> {
        let number = self.start() + at as u64;
        let group = self.groups.get(self.groups.partition_point(|group| group.end() <= number))?;
        Some((group.term, group.location(group.frames[(number - group.start) as usize])))
    }

    pub(super) fn newest_first(&self) -> impl Iterator<Item = Location> {
        self.groups.iter().rev().flat_map(|group| group.frames.iter().rev().map(|frame| group.location(*frame)))
    }

    /// Adds the newest entry.
    pub(super) fn push(&mut self, term: Term, Location { segment, offset, frame_bytes }: Location) {
        if let Some(last) = self.groups.back_mut() {
            if (last.term, last.segment) == (term, segment) {
                return last.frames.push_back((offset, frame_bytes));
            }
            last.frames.shrink_to_fit();
        }
        self.groups.push_back(Group { start: self.end(), term, segment, frames: VecDeque::from([(offset, frame_bytes)]) });
    }

    /// Keeps the oldest `count` entries, or all if there are fewer.
    pub(super) fn truncate(&mut self, count: usize) {
        let end = self.start() + count as u64;
        self.groups.truncate(self.groups.partition_point(|group| group.start < end));
        if let Some(last) = self.groups.back_mut() {
            last.frames.truncate((end - last.start) as usize);
        }
    }

    /// Removes the oldest `count` entries, or all if there are fewer.
    pub(super) fn remove_oldest(&mut self, count: usize) {
        let start = self.start() + count as u64;
        self.groups.drain(..self.groups.partition_point(|group| group.end() <= start));
        if let Some(first) = self.groups.front_mut() {
            first.frames.drain(..(start - first.start) as usize);
            first.start = start;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::Dice;

    fn memory_bytes(locations: &Locations) -> usize {
        let frames: usize = locations.groups.iter().map(|group| group.frames.capacity()).sum();
        frames * size_of::<(u32, u32)>() + locations.groups.capacity() * size_of::<Group>()
    }

    #[test]
    fn locations_behave_like_a_plain_list() {
        let mut dice = Dice::new(1);
        let (mut locations, mut list) = (Locations::default(), Vec::new());
        let (mut term, mut segment) = (Term(1), 1);
        for offset in 0..20_000 {
            let count = dice.below(list.len() as u64 + 3) as usize;
            match dice.below(20) {
                0 => {
                    locations.truncate(count);
                    list.truncate(count);
                }
                1 => {
                    locations.remove_oldest(count);
                    list.drain(..count.min(list.len()));
                }
                2 | 3 => term.0 += 1,
                4 | 5 => segment += 1,
                _ => {
                    let location = Location { segment, offset, frame_bytes: offset + 7 };
                    locations.push(term, location);
                    list.push((term, location));
                }
            }
            assert_eq!(locations.len(), list.len());
            assert!((0..list.len() + 2).all(|at| locations.get(at) == list.get(at).copied()), "after step {offset}");
            assert!(locations.newest_first().eq(list.iter().rev().map(|(_, location)| *location)), "after step {offset}");
        }
    }

    #[test]
    fn a_long_log_takes_eight_bytes_an_entry_and_a_purge_frees_them() {
        const ENTRIES: u32 = 600_000;
        let mut locations = Locations::default();
        for entry in 0..ENTRIES {
            locations.push(Term(1), Location { segment: entry / 5000, offset: entry % 5000, frame_bytes: 1 });
        }
        assert!(memory_bytes(&locations) < ENTRIES as usize * 9, "{} bytes", memory_bytes(&locations));
        locations.remove_oldest(ENTRIES as usize - 10_000);
        assert!(memory_bytes(&locations) < 128 << 10, "{} bytes", memory_bytes(&locations));
    }
}

//! [`Chunks`]: a list that grows without moving its items.
//!
//! Always: it takes at most one chunk more memory than its items. A `Vec` takes up to three times as much while it grows, and all of that
//! becomes resident, because the heap wipes what is freed.

/// The size of a chunk, in bytes.
const CHUNK_BYTES: usize = 16 << 10;

/// Items in the order in which they were added.
pub(super) struct Chunks<T>(Vec<Vec<T>>);

impl<T> Default for Chunks<T> {
    fn default() -> Chunks<T> {
        Chunks(Vec::new())
    }
}

impl<T: Copy> Chunks<T> {
    const CHUNK_ITEMS: usize = CHUNK_BYTES / size_of::<T>();

    pub(super) fn len(&self) -> usize {
        self.0.last().map_or(0, |last| (self.0.len() - 1) * Self::CHUNK_ITEMS + last.len())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn push(&mut self, item: T) {
        match self.0.last_mut() {
            Some(last) if last.len() < Self::CHUNK_ITEMS => last.push(item),
            _ => {
                let mut chunk = Vec::with_capacity(Self::CHUNK_ITEMS);
                chunk.push(item);
                self.0.push(chunk);
            }
        }
    }

    /// Hands out the chunks in order, so that each can be freed as soon as it was used.
    pub(super) fn into_chunks(self) -> impl Iterator<Item = Vec<T>> {
        self.0.into_iter()
    }
}

impl<T: Copy> Extend<T> for Chunks<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, items: I) {
        items.into_iter().for_each(|item| self.push(item));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_keep_their_order_and_at_most_one_chunk_is_unused() {
        let full = Chunks::<u32>::CHUNK_ITEMS;
        for count in [0, 1, full - 1, full, full + 1, 4 * full + 1] {
            let mut chunks = Chunks::default();
            chunks.extend(0..count as u32);
            assert_eq!((chunks.len(), chunks.is_empty()), (count, count == 0));
            assert!(chunks.0.iter().map(Vec::capacity).sum::<usize>() < count + full, "{count} items");
            assert!(chunks.into_chunks().flatten().eq(0..count as u32), "{count} items");
        }
    }
}

//! A cache of freed blocks for each busy thread. The block that was freed last is allocated first, while it is still in the processor's cache.
//!
//! mimalloc hands out all other free blocks of a page first, and each of them is a cache miss (ADR 57).
//!
//! Always: a small block has the size of its [`SizeClass`], whichever thread allocates it, so any thread can reuse it. A thread keeps at most
//! [`LIST_BYTES_MAX`] of each class, and returns all when it ends. Nothing here allocates or panics.
//! Knows nothing of wiping: blocks arrive wiped.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr::NonNull;

use super::Below;

/// The alignment of all small blocks, and the size of the smallest.
const ALIGN: usize = 16;
/// The largest block that is cached.
const BLOCK_BYTES_MAX: usize = 16 << 10;
/// Bytes of one class that a thread keeps.
const LIST_BYTES_MAX: usize = 32 << 10;
const CLASSES: usize = SizeClass::of_bytes(BLOCK_BYTES_MAX).0 + 1;

thread_local! {
    /// Has no destructor, so the allocator can use it during the whole life of a thread.
    static LISTS: [FreeList; CLASSES] = const { [const { FreeList { head: Cell::new(None), spare_bytes: Cell::new(0) } }; CLASSES] };
    static ENABLED: Enabled = Enabled::new();
}

/// Gives the calling thread a cache, unless it has one or is ending.
pub(super) fn enable() {
    _ = ENABLED.try_with(|_| ());
}

/// As [`GlobalAlloc::alloc`].
///
/// # Safety
/// `layout` is not empty.
#[inline]
pub(super) unsafe fn allocate(layout: Layout) -> *mut u8 {
    match SizeClass::of(layout).and_then(|class| LISTS.with(|lists| lists[class.0].pop(class))) {
        Some(block) => block.as_ptr(),
        // SAFETY: the caller's promise.
        None => unsafe { Below.alloc(padded(layout)) },
    }
}

/// As [`GlobalAlloc::alloc_zeroed`].
///
/// # Safety
/// `layout` is not empty.
#[inline]
pub(super) unsafe fn allocate_zeroed(layout: Layout) -> *mut u8 {
    if SizeClass::of(layout).is_none() {
        // SAFETY: the caller's promise. Fresh pages are zero already, which only `Below` knows.
        return unsafe { Below.alloc_zeroed(layout) };
    }
    // SAFETY: the caller's promise.
    let block = unsafe { allocate(layout) };
    if !block.is_null() {
        // SAFETY: the block has at least that many bytes.
        unsafe { block.write_bytes(0, layout.size()) };
    }
    block
}

/// As [`GlobalAlloc::dealloc`].
///
/// # Safety
/// This module has allocated `block` for `layout`, and the caller gives it up.
#[inline]
pub(super) unsafe fn free(block: *mut u8, layout: Layout) {
    // SAFETY: the block was allocated with the layout of its class, and is not used any more.
    let is_kept = SizeClass::of(layout).is_some_and(|class| LISTS.with(|lists| unsafe { lists[class.0].push(class, block) }));
    if !is_kept {
        // SAFETY: `Below` has allocated it with this layout.
        unsafe { Below.dealloc(block, padded(layout)) }
    }
}

/// The layout with which a block is requested from `Below`.
fn padded(layout: Layout) -> Layout {
    SizeClass::of(layout).map_or(layout, SizeClass::layout)
}

/// Multiples of 16 bytes up to 128, then four sizes for each doubling. mimalloc rounds up to the same sizes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SizeClass(usize);

impl SizeClass {
    /// `None`: such blocks are not cached.
    fn of(layout: Layout) -> Option<SizeClass> {
        (layout.size() <= BLOCK_BYTES_MAX && layout.align() <= ALIGN).then(|| SizeClass::of_bytes(layout.size()))
    }

    const fn of_bytes(bytes: usize) -> SizeClass {
        let units = bytes.saturating_sub(1) / ALIGN;
        let doublings = (units | 4).ilog2() as usize - 2;
        SizeClass(4 * doublings + (units >> doublings))
    }

    fn bytes(self) -> usize {
        let doublings = (self.0 / 4).saturating_sub(1);
        ((self.0 - 4 * doublings + 1) << doublings) * ALIGN
    }

    fn layout(self) -> Layout {
        // SAFETY: the alignment is a power of two, and the size is small.
        unsafe { Layout::from_size_align_unchecked(self.bytes(), ALIGN) }
    }
}

/// The first word of a cached block: the block that was freed before it.
type Link = Option<NonNull<u8>>;

/// The cached blocks of one class, newest first.
struct FreeList {
    head: Cell<Link>,
    /// How much more it may keep. 0 in a thread without a cache.
    spare_bytes: Cell<usize>,
}

impl FreeList {
    fn pop(&self, class: SizeClass) -> Link {
        let block = self.head.get()?;
        // SAFETY: the list owns the block, and `push` has written a link to it.
        self.head.set(unsafe { block.cast::<Link>().read() });
        // The next block may have left the processor's cache. Other architectures have no stable intrinsic for this.
        #[cfg(target_arch = "x86_64")]
        if let Some(next) = self.head.get() {
            use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
            // SAFETY: every x86-64 processor has SSE, and a prefetch changes no memory.
            unsafe { _mm_prefetch::<_MM_HINT_T0>(next.as_ptr().cast()) };
        }
        self.spare_bytes.set(self.spare_bytes.get() + class.bytes());
        Some(block)
    }

    /// Returns whether the list has taken the block.
    ///
    /// # Safety
    /// `block` has the layout of `class`, and is not used any more.
    unsafe fn push(&self, class: SizeClass, block: *mut u8) -> bool {
        let Some(spare_bytes) = self.spare_bytes.get().checked_sub(class.bytes()) else { return false };
        self.spare_bytes.set(spare_bytes);
        // SAFETY: every class is large enough for a link, and aligned for it.
        unsafe { block.cast::<Link>().write(self.head.replace(NonNull::new(block))) };
        true
    }
}

/// While it lives, its thread caches blocks.
struct Enabled;

impl Enabled {
    fn new() -> Enabled {
        LISTS.with(|lists| lists.iter().for_each(|list| list.spare_bytes.set(LIST_BYTES_MAX)));
        Enabled
    }
}

impl Drop for Enabled {
    fn drop(&mut self) {
        LISTS.with(|lists| {
            for (list, class) in lists.iter().zip((0..).map(SizeClass)) {
                while let Some(block) = list.pop(class) {
                    // SAFETY: `Below` has allocated it with this layout.
                    unsafe { Below.dealloc(block.as_ptr(), class.layout()) }
                }
                list.spare_bytes.set(0);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::WipingAllocator;

    #[test]
    fn each_size_gets_the_smallest_class_that_holds_it() {
        for bytes in 1..=BLOCK_BYTES_MAX {
            let class = SizeClass::of_bytes(bytes);
            assert!(class.0 < CLASSES && class.bytes() >= bytes, "{bytes}");
            assert!(class.0 == 0 || SizeClass(class.0 - 1).bytes() < bytes, "{bytes}");
        }
        for (bytes, align) in [(BLOCK_BYTES_MAX + 1, 1), (64, 32)] {
            assert_eq!(SizeClass::of(Layout::from_size_align(bytes, align).unwrap()), None);
        }
    }

    #[test]
    fn a_freed_block_is_wiped_and_is_the_next_of_its_class() {
        let _enabled = Enabled::new();
        let (first, second) = (Layout::new::<[u8; 160]>(), Layout::new::<[u128; 9]>());
        // SAFETY: blocks are used within their sizes, after they were written, and freed once.
        unsafe {
            let (other, block) = (WipingAllocator.alloc(first), WipingAllocator.alloc(first));
            block.write_bytes(0xff, first.size());
            WipingAllocator.dealloc(other, first);
            WipingAllocator.dealloc(block, first);
            assert_eq!(allocate(first), block);
            assert_eq!(std::slice::from_raw_parts(block.add(8), 152), [0; 152]);
            free(block, first);
            assert_eq!(allocate_zeroed(second), block);
            assert_eq!(std::slice::from_raw_parts(block, 144), [0; 144]);
            free(block, second);
        }
    }

    #[test]
    fn a_thread_keeps_a_bounded_number_of_blocks_and_only_while_its_cache_is_enabled() {
        let class = SizeClass::of_bytes(4096);
        // SAFETY: each block is freed once, and a cached one begins with a link.
        let kept_of_100 = || unsafe {
            [(); 100].map(|()| allocate(class.layout())).into_iter().for_each(|block| free(block, class.layout()));
            std::iter::successors(LISTS.with(|lists| lists[class.0].head.get()), |block| block.cast::<Link>().read()).count()
        };
        assert_eq!(kept_of_100(), 0);
        let enabled = Enabled::new();
        assert_eq!(kept_of_100(), LIST_BYTES_MAX / 4096);
        drop(enabled);
        assert_eq!(kept_of_100(), 0);
    }
}

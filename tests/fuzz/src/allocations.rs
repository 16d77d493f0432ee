//! A counting allocator that measures a thread's peak heap usage.
//!
//! It sees only Rust allocations. C decoders such as zstd enforce their own limits.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
};

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

thread_local! {
    static HELD: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
}

fn count(bytes: isize) {
    HELD.set(HELD.get() + bytes);
    PEAK.set(PEAK.get().max(HELD.get()));
}

// SAFETY: every call is forwarded unchanged to the system allocator. Counting never allocates,
// because both thread-locals are const-initialized and have no destructor.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        // SAFETY: `pointer` was returned by the system allocator.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size as isize - layout.size() as isize);
        // SAFETY: `pointer` came from the system allocator, and the caller upholds the contract of
        // `realloc`.
        unsafe { System.realloc(pointer, layout, size) }
    }
}

/// Runs `body` and returns its result and the thread's peak additional heap usage in bytes.
pub fn measure_peak<T>(body: impl FnOnce() -> T) -> (T, usize) {
    let before = HELD.get();
    PEAK.set(before);
    let value = body();
    let peak = PEAK.get() - before;
    (value, usize::try_from(peak).unwrap_or(0))
}

/// Runs `body` and checks its peak heap usage.
///
/// # Panics
/// Panics if `body` holds more than `bytes_max` bytes at any time.
pub fn within<T>(bytes_max: usize, body: impl FnOnce() -> T) -> T {
    let (value, peak) = measure_peak(body);
    assert!(
        peak <= bytes_max,
        "{peak} bytes were allocated, {bytes_max} are allowed"
    );
    value
}

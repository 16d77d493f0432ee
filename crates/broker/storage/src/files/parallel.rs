//! Spreads calls that mostly wait for the disk over threads.

use std::panic::resume_unwind;

/// The minimum number of items that are worth a thread. The simulator always has fewer items, so it
/// stays single-threaded and deterministic.
const ITEMS_PER_THREAD_MIN: usize = 512;
const THREADS_MAX: usize = 8;

/// Returns the results of `read` in the order of `items`.
pub(crate) fn map<T: Sync, R: Send>(items: &[T], read: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let size = items.len().div_ceil(THREADS_MAX).max(ITEMS_PER_THREAD_MIN);
    let read_all = |chunk: &[T]| Vec::from_iter(chunk.iter().map(&read));
    let mut chunks = items.chunks(size);
    let first = chunks.next().unwrap_or_default();
    std::thread::scope(|scope| {
        let others = Vec::from_iter(chunks.map(|chunk| scope.spawn(|| read_all(chunk))));
        let mut results = read_all(first);
        for thread in others {
            results.extend(thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
        }
        results
    })
}

/// Calls `call` for each item on a thread of its own, as far as threads can be started. Returns the
/// first error, once all calls have ended.
pub(crate) fn try_each<T: Sync, E: Send>(
    items: &[T],
    call: impl Fn(&T) -> Result<(), E> + Sync,
) -> Result<(), E> {
    let call = &call;
    std::thread::scope(|scope| {
        let spawn = |item| std::thread::Builder::new().spawn_scoped(scope, move || call(item));
        let threads = Vec::from_iter(items.iter().map(spawn));
        let results = threads
            .into_iter()
            .zip(items)
            .map(|(thread, item)| match thread {
                Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
                Err(_) => call(item),
            });
        results.collect()
    })
}

/// Runs `first` on another thread, if one can be started, and `second` on this one.
pub(crate) fn join<R: Send>(first: impl Fn() -> R + Sync, second: impl FnOnce() -> R) -> (R, R) {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, &first);
        let second = second();
        match thread {
            Ok(thread) => (
                thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
                second,
            ),
            Err(_) => (first(), second),
        }
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_item_is_read_once_and_in_order() {
        for count in [0, 1, 512, 513, 10_001] {
            let items = Vec::from_iter(0..count);
            assert_eq!(super::map(&items, |item| *item), items);
        }
    }
}

//! The prefetch threads, which keep many disk reads in flight.
//!
//! A read batch is served by one thread, and a group's entries are executed by one thread, key
//! after key. The latency of the disk would then limit their throughput. So their rows are first
//! loaded into the block cache in parallel (see `store/read/prefetch.rs`).
//!
//! The threads mostly wait, so their number does not depend on the cores. They are started on
//! demand, and only while reads are slow: one thread is enough for data in the kernel's page cache.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::health::Health;
use crate::store::RowLookup;

const THREAD_NAME: &str = "eraft-prefetch";
const THREADS_MAX: usize = 32;
/// A read that takes this long has waited for the disk.
const SLOW_READ: Duration = Duration::from_micros(100);
/// Further threads are woken until this many reads in a row have been fast.
const FAST_READS_MIN: u32 = 8;
/// The most bytes that are loaded for one request.
const REQUEST_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The rows of at least this many requests must fit into the cache together.
const REQUESTS_PER_CACHE_MIN: usize = 4;

pub(crate) struct PrefetchPool {
    state: Mutex<State>,
    wake: Condvar,
    /// Loading more than this for one request would evict its first rows before they are used.
    request_bytes_max: usize,
    /// False in the simulator's stepped mode, which has no threads.
    is_enabled: bool,
}

#[derive(Default)]
struct State {
    /// Served round-robin, one row at a time, so that a large request delays no small one for long.
    requests: VecDeque<(std::vec::IntoIter<RowLookup>, Arc<Request>)>,
    /// The threads that have been started, in addition to the first.
    added_threads: usize,
    /// The threads that are not sleeping.
    active_threads: usize,
    /// Zero once `FAST_READS_MIN` reads in a row have been fast.
    slow_countdown: u32,
}

/// Calls `on_loaded` when it is dropped, which is after the last of its rows.
struct Request {
    loaded_bytes: AtomicUsize,
    on_loaded: Option<Box<dyn FnOnce() + Send + Sync>>,
}

impl Drop for Request {
    fn drop(&mut self) {
        if let Some(on_loaded) = self.on_loaded.take() {
            on_loaded();
        }
    }
}

impl PrefetchPool {
    pub fn new(cache_bytes: usize, is_enabled: bool) -> Self {
        PrefetchPool {
            state: Mutex::new(State {
                active_threads: 1,
                ..State::default()
            }),
            wake: Condvar::new(),
            request_bytes_max: REQUEST_BYTES_MAX.min(cache_bytes / REQUESTS_PER_CACHE_MIN),
            is_enabled,
        }
    }

    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Loads `rows` in the background, and then calls `on_loaded` on any thread.
    pub fn submit(&self, rows: Vec<RowLookup>, on_loaded: impl FnOnce() + Send + Sync + 'static) {
        if rows.is_empty() || !self.is_enabled {
            return on_loaded();
        }
        let request = Arc::new(Request {
            loaded_bytes: AtomicUsize::new(0),
            on_loaded: Some(Box::new(on_loaded)),
        });
        let mut state = self.state.lock();
        state.requests.push_back((rows.into_iter(), request));
        if state.active_threads == 0 || state.slow_countdown > 0 {
            state.active_threads += usize::from(self.wake.notify_one());
        }
    }

    /// Wakes all threads, so that they notice that the engine has stopped.
    pub fn wake_all(&self) {
        let mut state = self.state.lock();
        state.active_threads += self.wake.notify_all();
    }

    /// Ends all requests without loading their rows.
    pub fn clear(&self) {
        let requests = std::mem::take(&mut self.state.lock().requests);
        drop(requests); // calls each `on_loaded`, so the lock must not be held
    }

    /// Body of the first thread, which also owns the others. Returns when the engine stops.
    pub fn run(&self, health: &Health) {
        thread::scope(|scope| {
            // The scope would pass a panic on only after the other threads have ended.
            _ = health.catch_panic(THREAD_NAME, || self.work(scope, health));
        });
    }

    fn work<'s>(&'s self, scope: &'s Scope<'s, '_>, health: &'s Health) {
        while let Some((row, request)) = self.next_row(health) {
            let bytes = row.find_cached().unwrap_or_else(|| {
                self.add_thread_if_slow(scope, health);
                let started = Instant::now();
                let bytes = row.load();
                let is_slow = started.elapsed() >= SLOW_READ;
                let mut state = self.state.lock();
                state.slow_countdown = match is_slow {
                    true => FAST_READS_MIN,
                    false => state.slow_countdown.saturating_sub(1),
                };
                bytes
            });
            request.loaded_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Waits for a row. Returns `None` when the engine stops.
    fn next_row(&self, health: &Health) -> Option<(RowLookup, Arc<Request>)> {
        let mut state = self.state.lock();
        while !health.stopped() {
            // The threads that slow reads have woken would now only compete for the cores.
            let is_surplus = state.slow_countdown == 0 && state.active_threads > 1;
            let next = (!is_surplus).then(|| state.requests.pop_front()).flatten();
            let Some((mut rows, request)) = next else {
                state.active_threads -= 1;
                self.wake.wait(&mut state); // the thread that wakes this one counts it as active
                continue;
            };
            let is_within_limit =
                request.loaded_bytes.load(Ordering::Relaxed) < self.request_bytes_max;
            let Some(row) = rows.next().filter(|_| is_within_limit) else {
                // Dropping the request may call its `on_loaded`.
                MutexGuard::unlocked(&mut state, || drop((rows, request)));
                continue;
            };
            if rows.len() > 0 {
                state.requests.push_back((rows, request.clone()));
            }
            return Some((row, request));
        }
        None
    }

    /// Called before a disk read. Makes sure that another thread takes the next row meanwhile.
    fn add_thread_if_slow<'s>(&'s self, scope: &'s Scope<'s, '_>, health: &'s Health) {
        let mut state = self.state.lock();
        if state.slow_countdown == 0 {
            return;
        }
        let has_sleeping_thread = state.active_threads <= state.added_threads;
        if has_sleeping_thread && !state.requests.is_empty() {
            state.active_threads += usize::from(self.wake.notify_one());
        } else if !has_sleeping_thread && 1 + state.added_threads < THREADS_MAX {
            // Started even if no row is waiting, because `submit` can only wake a thread.
            let work = || _ = health.catch_panic(THREAD_NAME, || self.work(scope, health));
            let builder = thread::Builder::new().name(THREAD_NAME.to_owned());
            if builder.spawn_scoped(scope, work).is_ok() {
                state.added_threads += 1;
                state.active_threads += 1;
            }
        }
    }
}

//! What JavaScript cannot ask of the scheduler.

use std::thread;

use napi_derive::napi;

/// Lets another thread have this processor, if one waits for it.
#[napi(catch_unwind)]
pub fn give_way() {
    thread::yield_now();
}

/// Whether this process may keep a processor busy at no cost to itself: it has several, and no quota that is less than all of them.
#[napi(catch_unwind)]
pub fn has_processors_to_spare() -> bool {
    let usable = thread::available_parallelism().map_or(1, usize::from); // knows the quota of the control group
    usable > 1 && usable >= allowed()
}

/// Those that it may run on.
#[cfg(target_os = "linux")]
fn allowed() -> usize {
    // SAFETY: a `cpu_set_t` is an array of integers, for which zeros are valid; the kernel writes no more than the size it is told.
    unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        libc::sched_getaffinity(0, size_of_val(&set), &raw mut set);
        libc::CPU_COUNT(&set) as usize
    }
}

#[cfg(not(target_os = "linux"))]
fn allowed() -> usize {
    0
}

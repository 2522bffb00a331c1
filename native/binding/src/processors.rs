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
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("Cpus_allowed:"));
    let digits = mask
        .unwrap_or_default()
        .chars()
        .filter_map(|digit| digit.to_digit(16));
    digits.map(|digit| digit.count_ones() as usize).sum()
}

#[cfg(not(target_os = "linux"))]
fn allowed() -> usize {
    0
}

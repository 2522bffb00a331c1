//! The storage engine's source of time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// The real or simulated clock. It times read leases, background work and the expiry of read
/// snapshots, and measures durations such as fsync latency. It is unrelated to log time.
#[derive(Clone)]
pub(crate) enum Clock {
    Real(Instant),
    Simulated(Arc<AtomicU64>),
}

impl Clock {
    pub fn micros(&self) -> u64 {
        match self {
            Clock::Real(start) => start.elapsed().as_micros() as u64,
            Clock::Simulated(micros) => micros.load(Ordering::Relaxed),
        }
    }

    pub fn ms(&self) -> u64 {
        self.micros() / 1_000
    }

    /// Returns the time by which read leases expire. Unlike `ms`, it advances while the machine is
    /// suspended.
    pub fn lease_ms(&self) -> f64 {
        match self {
            Clock::Real(_) => ms_since_boot(),
            Clock::Simulated(_) => self.ms() as f64,
        }
    }

    pub fn set_ms(&self, ms: u64) {
        if let Clock::Simulated(micros) = self {
            micros.store(ms.saturating_mul(1_000), Ordering::Relaxed);
        }
    }
}

fn ms_since_boot() -> f64 {
    #[cfg(target_os = "linux")]
    const CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;
    // This is `mach_continuous_time`, which advances during sleep.
    #[cfg(target_os = "macos")]
    const CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC_RAW;
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: `time` is valid for writing during the call.
    let status = unsafe { libc::clock_gettime(CLOCK, &mut time) };
    assert_eq!(status, 0, "the clock for read leases is not available");
    time.tv_sec as f64 * 1e3 + time.tv_nsec as f64 / 1e6
}

//! The storage engine's source of time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// The real or simulated clock. It measures fsync latency, and how long the RocksDB snapshots of
/// paged scans have been idle.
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

    pub fn set_ms(&self, ms: u64) {
        if let Clock::Simulated(micros) = self {
            micros.store(ms.saturating_mul(1_000), Ordering::Relaxed);
        }
    }
}

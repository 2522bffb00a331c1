//! The replicated clocks of a group, by which keys and locks expire.
//!
//! *Log time* is in the header of each record. Leaders advance it with monotonic clocks, so it
//! misses the time in which no replica was running. That *downtime* is measured with wall clocks: a
//! no-op record states the earliest and the latest Unix time that the clocks of a quorum allow
//! (ts/multiraft/peers/wall-clocks.ts). Keys expire by *TTL time*, which is log time plus downtime.
//! Locks and their queues expire by log time alone.
//!
//! SAFETY: downtime is credited once, and only if a quorum's clocks agree that it has passed.
//! Claim:   while the wall clocks of a quorum are right, TTL time does not outrun real time.
//! Why:     `unix_time` is an upper bound of real time, and advances with log time. A no-op record
//!          credits only the amount by which its lower bound exceeds `unix_time`, and then resets
//!          `unix_time` to its upper bound. So no interval is counted twice, and a wrong clock can
//!          only reduce the credit.
//! Assumes: when log time has fallen behind real time, as after a suspend, so that `unix_time` is
//!          too low by more than the clock tolerance, the leader appends a no-op record before any
//!          other command (ts/multiraft/log/proposer.ts).
//! Tested:  tests/store/downtime.rs; test/sim/scenarios/downtime.test.ts

use crate::bytes::{nonzero, split_u64};
use crate::command::NUMBER_MAX;
use crate::record::{KIND_NOOP, RecordView};

/// The limit of each clock, such that it remains a safe JavaScript integer after an increment.
const TIME_MAX: u64 = NUMBER_MAX as u64 - 1;

/// When a key expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) enum Expiry {
    Never,
    /// At this TTL time.
    Ttl(u64),
    /// At this log time. The key is a distributed lock.
    Lock(u64),
}

impl Expiry {
    #[inline]
    pub fn from_ttl_time(time: Option<u64>) -> Expiry {
        time.map_or(Expiry::Never, Expiry::Ttl)
    }

    /// Returns the time without its clock, for an encoding that states the clock separately.
    #[inline]
    pub fn time(self) -> Option<u64> {
        match self {
            Expiry::Never => None,
            Expiry::Ttl(time) | Expiry::Lock(time) => Some(time),
        }
    }

    #[inline]
    pub fn is_lock(self) -> bool {
        matches!(self, Expiry::Lock(_))
    }
}

/// The relation between a group's log time and real time, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RealTime {
    /// The total real time that log time has missed.
    pub downtime: u64,
    /// An upper bound of the Unix time at the last record, if one is known.
    pub unix_time: Option<u64>,
}

/// Returns the log time and the `RealTime` at `record`, given those at the previous record.
pub(in crate::store) fn time_at(
    previous_time: u64,
    mut real_time: RealTime,
    record: &RecordView<'_>,
) -> (u64, RealTime) {
    let header = record.header();
    // Log time never goes backwards, even if `header.time` does, so expired keys cannot
    // reappear.
    let time = header.time.min(TIME_MAX).max(previous_time);
    let advance = |unix_time: u64| TIME_MAX.min(unix_time + (time - previous_time));
    real_time.unix_time = real_time.unix_time.map(advance);
    if header.kind == KIND_NOOP
        && let Some([earliest, latest]) = unix_time_bounds(record.payload())
    {
        if let (Some(earliest), Some(unix_time)) = (earliest, real_time.unix_time) {
            let missed = earliest.saturating_sub(unix_time);
            real_time.downtime = TIME_MAX.min(real_time.downtime + missed);
        }
        real_time.unix_time = latest;
    }
    (time, real_time)
}

/// Reads the payload of a no-op record: `| cluster id, 16 bytes | earliest u64 | latest u64 |`.
/// A bound of zero is unknown.
fn unix_time_bounds(payload: &[u8]) -> Option<[Option<u64>; 2]> {
    let (_cluster_id, bounds) = payload.split_first_chunk::<16>()?;
    let (earliest, rest) = split_u64(bounds)?;
    let (latest, _) = split_u64(rest)?;
    Some([earliest, latest].map(|time| nonzero(time.min(TIME_MAX))))
}

/// The readings of a group's clocks at one record.
#[derive(Clone, Copy, Default)]
pub(in crate::store) struct ExpiryClock {
    pub log_time: u64,
    pub downtime: u64,
}

impl ExpiryClock {
    /// Returns the readings at another log time, if no downtime is added until then.
    #[inline]
    pub fn at_log_time(self, log_time: u64) -> ExpiryClock {
        ExpiryClock {
            log_time: log_time.min(TIME_MAX),
            ..self
        }
    }

    #[inline]
    pub fn ttl_time(self) -> u64 {
        self.log_time + self.downtime
    }

    /// Converts an expiry to TTL time. A lock's deadline is postponed by all downtime, so downtime
    /// does not shorten the lock.
    #[inline]
    pub fn deadline(self, expiry: Expiry) -> Option<u64> {
        match expiry {
            Expiry::Never => None,
            Expiry::Ttl(ttl_time) => Some(ttl_time),
            Expiry::Lock(log_time) => Some(log_time.saturating_add(self.downtime)),
        }
    }

    /// Converts an expiry to log time, as a safe JavaScript integer. Reads return this, because
    /// only the caller knows how far log time has advanced since the last record
    /// (ts/proto/response-log-time.ts).
    #[inline]
    pub fn to_log_time(self, expiry: Expiry) -> Option<u64> {
        Some(TIME_MAX.min(self.deadline(expiry)?.saturating_sub(self.downtime)))
    }

    /// Returns the remaining TTL of a live key, unless it is permanent.
    pub fn remaining_ms(self, expiry: Expiry) -> Option<u64> {
        Some(TIME_MAX.min(self.deadline(expiry)?.saturating_sub(self.ttl_time())))
    }

    #[inline]
    pub fn has_passed(self, expiry: Expiry) -> bool {
        self.deadline(expiry)
            .is_some_and(|deadline| deadline <= self.ttl_time())
    }
}
